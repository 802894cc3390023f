"""The rights of signers: the root vouches for nodes, each join authority for joiners of its own role, and no other
signer counts.

The handshake accepts a chain to any trusted authority. This check binds the certificate's OU to the real signer: it
separates holders of a worker's token from managers.
"""

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from api.errors import Unauthorized
from api.rpc.codes import NodeRemoved
from api.rpc.server import subject_of
from api.types.objects import Cluster
from base.clock import NS
from ca import rotation
from ca.certificates import (
    JOIN_PREFIX,
    MANAGER,
    RENEW_UNIT,
    ROLE_PREFIX,
    ROLES,
    WORKER,
    is_authority,
    join_authority,
)
from ca.tokens import parse_token

_BELOW_ROOT = frozenset({RENEW_UNIT, *(ROLE_PREFIX + role for role in ROLES)})
INTERMEDIATES_MAX = 4
VERIFIED_MAX = 10_000
"""Certificates remembered as verified; more and the memory starts again."""


class Authorities:
    """A manager's trusted authorities at a moment. Replaced as a whole when the cluster changes."""

    def __init__(
        self, cluster_id: str, root_pem: bytes, joins: dict[str, x509.Certificate], removed: frozenset[str]
    ) -> None:
        self.cluster_id = cluster_id
        self.removed = removed
        self._joins = joins
        self._root_pem = root_pem
        self._roots = x509.load_pem_x509_certificates(root_pem)
        self._signers = {JOIN_PREFIX + role: [certificate] for role, certificate in joins.items()}
        self._signers |= dict.fromkeys(_BELOW_ROOT, self._roots)
        self._verified: set[x509.Certificate] = set()

    @classmethod
    def of(cls, cluster: Cluster, now_ns: int) -> Authorities:
        """From the cluster object: root, both tokens' join authorities, removed nodes."""
        tokens = {WORKER: cluster.join_tokens.worker, MANAGER: cluster.join_tokens.manager}
        joins = {}
        for role, text in tokens.items():
            if text:
                token = parse_token(text)
                joins[role] = join_authority(token.secret, token.digest, role, now_ns)
        return cls(cluster.id, rotation.trusted_roots_pem(cluster), joins, frozenset(cluster.removed_nodes))

    @classmethod
    def root_only(cls, cluster_id: str, root_pem: bytes) -> Authorities:
        """For a manager that has not read the cluster yet: the root vouches for nodes (or two roots, during a
        replacement), and nobody can join."""
        return cls(cluster_id, root_pem, {}, frozenset())

    def bundle(self) -> bytes:
        """All authorities in PEM: the trust anchors of the handshake."""
        return self._root_pem + b"".join(join.public_bytes(Encoding.PEM) for join in self._joins.values())

    def check(self, certificate: x509.Certificate, now_ns: int, chain_pem: bytes = b"") -> None:
        """Believe a caller's certificate or raise. `chain_pem`: the rest of the caller's chain.

        Raises:
            Unauthorized: the signer is unknown or may not give this role, or the certificate has expired.
            Forbidden: the node was removed from the swarm.
        """
        subject = subject_of(certificate)
        role = subject.role
        if not _is_valid_at(certificate, now_ns):
            raise Unauthorized("the certificate is not valid at this time")
        if role.startswith(ROLE_PREFIX) and not role.startswith(JOIN_PREFIX):
            if subject.cluster_id != self.cluster_id:
                raise Unauthorized("the certificate belongs to another swarm")
            if subject.node_id in self.removed:
                raise NodeRemoved(subject.node_id)
        self._check_signer(certificate, role, chain_pem)

    def _check_signer(self, certificate: x509.Certificate, role: str, chain_pem: bytes) -> None:
        # The role is part of the signed bytes, so a certificate stands for a single (role, signer) pair.
        if certificate in self._verified:
            return
        signers = self._signers.get(role)
        if signers is None:
            raise Unauthorized(f"no authority of this swarm issues the role {role!r}")
        if role in _BELOW_ROOT:
            signers = [*signers, *self._next_roots(chain_pem)]
        if not any(rotation.is_issued_by(certificate, signer) for signer in signers):
            raise Unauthorized(f"the certificate's signer may not issue the role {role!r}")
        if len(self._verified) >= VERIFIED_MAX:
            self._verified.clear()
        self._verified.add(certificate)

    def _next_roots(self, chain_pem: bytes) -> list[x509.Certificate]:
        """The authorities in a chain certified by our root itself: the next root, still unknown to this manager. A
        caller with a certificate of the next root may be the bringer of the news."""
        try:
            chain = x509.load_pem_x509_certificates(chain_pem)[: INTERMEDIATES_MAX + 1] if chain_pem else []
        except ValueError:
            return []
        return [
            certificate
            for certificate in chain
            if is_authority(certificate) and any(rotation.is_issued_by(certificate, r) for r in self._roots)
        ]


def _is_valid_at(certificate: x509.Certificate, now_ns: int) -> bool:
    now = now_ns / NS
    return certificate.not_valid_before_utc.timestamp() <= now <= certificate.not_valid_after_utc.timestamp()
