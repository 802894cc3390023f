"""Bootstraps a new swarm: its root CA, its join tokens, and its first manager."""

import msgspec
from msgspec.structs import replace

from api.types.ca import JoinTokens, RootCA
from api.types.objects import Certificate, Cluster, ManagerStatus, Node, Wire
from api.types.swarm import NodeSpec, SwarmSpec
from base.clock import Clock
from base.ids import swarm_id
from ca import rotation
from ca.autolock import new_unlock_key
from ca.certificates import create_root, issue, issue_renewal, key_pem, new_key
from ca.identity import Identity
from ca.tokens import new_tokens
from manager.controlapi import validate
from manager.controlapi.defaults import with_defaults
from manager.controlapi.rootca import check_external, requested_root
from manager.spec.versionkey import initial_key


class Bootstrap(msgspec.Struct, frozen=True):
    """The content for an empty store, and the first manager's own identity."""

    cluster: Cluster
    node: Node
    identity: Identity


def init_cluster(
    spec: SwarmSpec,
    addr: str,
    clock: Clock,
    root: RootCA | None = None,
    wire: Wire | None = None,
    availability: str = "active",
) -> Bootstrap:
    """A new swarm whose first manager is at `addr` (host:port), with the spec's root, a given root or a new one.

    Raises InvalidArgument or NotSupported for a wrong spec; nothing is written anywhere.
    """
    if spec.ca_config.signing_ca_cert:
        root = requested_root(spec.ca_config)
    spec = with_defaults(spec)
    validate.swarm_spec(spec)
    now = clock.now_ns()
    root = root or create_root(now)
    check_external(spec, root.certificate_pem)
    tokens = new_tokens(root.certificate_pem)
    tokens = JoinTokens(worker=str(tokens.worker), manager=str(tokens.manager))  # the codec takes plain text only
    cluster = Cluster(
        id=swarm_id(),
        spec=spec,
        root_ca=root,
        join_tokens=tokens,
        wire=wire or Wire(),
        unlock_key=new_unlock_key() if spec.encryption_config.auto_lock_managers else "",
    )
    cluster = replace(cluster, version_key=initial_key(cluster))
    identity = own_identity(cluster, swarm_id(), now)
    node = Node(
        id=identity.node_id,
        spec=NodeSpec(role="manager", availability=availability),
        role="manager",
        manager_status=ManagerStatus(addr=addr),
        certificate=Certificate(role="manager", certificate_pem=identity.certificate_pem, state="issued"),
    )
    return Bootstrap(cluster, node, identity)


def own_identity(cluster: Cluster, node_id: str, now_ns: int) -> Identity:
    """A manager's identity, made by the holder of the root key for itself."""
    root, key = rotation.current_signer(cluster), new_key()
    certificate = issue(
        root,
        key.public_key(),
        node_id=node_id,
        role="manager",
        cluster_id=cluster.id,
        now_ns=now_ns,
        life_ns=cluster.spec.ca_config.node_cert_expiry,
    )
    renewal = issue_renewal(root, key.public_key(), node_id=node_id, cluster_id=cluster.id, now_ns=now_ns)
    return Identity.from_pem(
        certificate, key_pem(key), rotation.trusted_roots_pem(cluster), renewal, rotation.intermediates_pem(cluster)
    )
