"""The swarm's root under `docker swarm ca` and `docker swarm update`. Pure but for new keys."""

import msgspec

from api.errors import InvalidArgument, NotSupported
from api.types.ca import RootCA
from api.types.objects import Cluster
from api.types.swarm import CAConfig, SwarmSpec
from ca.certificates import load_external_root
from ca.rotation import begin_rotation
from ca.tokens import root_digest


def check_external(spec: SwarmSpec, root_pem: bytes) -> None:
    """Raises NotSupported for an external CA with another root."""
    for external in spec.ca_config.external_cas:
        if external.ca_cert and _compute_root_digest("CAConfig.ExternalCAs.CACert", external.ca_cert) != root_digest(
            root_pem
        ):
            raise NotSupported("CAConfig.ExternalCAs.CACert: an external CA must use the swarm's own root")


def apply_rotation_request(cluster: Cluster, before: CAConfig, requested: CAConfig, now_ns: int) -> Cluster:
    """`cluster` has its new spec already. The result also has the replacement of its root begun, if requested.

    Clients read the spec and send it back: an absent or unchanged counter or certificate requests nothing. Raises
    InvalidArgument, Conflict.
    """
    counted = requested.force_rotate not in (0, before.force_rotate)
    if requested.signing_ca_cert in ("", before.signing_ca_cert):
        if not counted:
            config = msgspec.structs.replace(cluster.spec.ca_config, force_rotate=before.force_rotate,
                                             signing_ca_cert=before.signing_ca_cert)  # fmt: skip
            return msgspec.structs.replace(cluster, spec=msgspec.structs.replace(cluster.spec, ca_config=config))
        if not requested.signing_ca_cert:
            return begin_rotation(cluster, now_ns)
    return begin_rotation(cluster, now_ns, requested_root(requested))


def requested_root(config: CAConfig) -> RootCA:
    """The root that a request brings along. Raises InvalidArgument."""
    if not config.signing_ca_key:
        raise InvalidArgument("CAConfig.SigningCAKey: a root certificate needs its key")
    return load_external_root(config.signing_ca_cert.encode(), config.signing_ca_key.encode(), "CAConfig.SigningCACert")


def _compute_root_digest(field: str, pem: str) -> str:
    try:
        return root_digest(pem.encode())
    except ValueError as error:
        raise InvalidArgument(f"{field}: no certificate: {error}") from None
