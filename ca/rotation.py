"""Replacing the swarm's root of trust: signers and trusted roots meanwhile, and the end of the replacement. Pure.

1. `begun`: a new root, and the new root's key certified by the old root (cross-signed), are written to the cluster.
   From here on the new key signs. Nodes that trust only the old root believe the new certificates by the cross-signed
   certificate, which travels with them; no node needs to hear of the change before any other.
2. Every node hears of the second root, trusts both, and fetches a certificate of the new key (with a new renewal
   certificate). The node's description names the root of its certificate.
3. `finished`: once all nodes have the new root, the old root and the join tokens with its digest are replaced. Nodes
   forget the old root on this news.

All state is in the cluster and node objects, so a new leader goes on where the last leader was.
"""

from collections.abc import Iterable

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature

from api.errors import Conflict
from api.types.ca import JoinTokens, RootCA, RootRotation, Signer
from api.types.objects import Cluster, Node
from ca.certificates import create_root, cross_signed, name_and_key
from ca.tokens import new_tokens, root_digest


def begin_rotation(cluster: Cluster, now_ns: int, user_root: RootCA | None = None) -> Cluster:
    """Step 1, with a fresh key or a given key.

    Raises Conflict during another rotation and with external CAs; InvalidArgument if the present root allows no
    authority below.
    """
    if cluster.root_rotation is not None:
        raise Conflict("a root CA rotation is already in progress")
    if cluster.spec.ca_config.external_cas:
        raise Conflict("cannot rotate the root CA: certificates are signed by an external CA")
    fresh = user_root or create_root(now_ns)
    rotation = RootRotation(root_ca=fresh, cross_signed_pem=cross_signed(cluster.root_ca, fresh, now_ns), began=now_ns)
    return msgspec.structs.replace(cluster, root_rotation=rotation)


def current_signer(cluster: Cluster) -> RootCA:
    """The present signer of certificates."""
    return cluster.root_rotation.root_ca if cluster.root_rotation is not None else cluster.root_ca


def signers_by_digest(cluster: Cluster) -> dict[str, Signer]:
    """All possible signers of nodes' certificates, by the digest of their root; under "" the present signer."""
    present = current_signer(cluster)
    signers: dict[str, Signer] = {}
    for root in (cluster.root_ca, present):
        subject, key = name_and_key(root.certificate_pem)
        signers[root_digest(root.certificate_pem)] = signers[""] = Signer(
            trusted_pem=cluster.root_ca.certificate_pem, subject=subject, public_key=key
        )
    return signers


def intermediates_pem(cluster: Cluster) -> bytes:
    """The intermediate certificates for a chain that every node believes, PEM."""
    return cluster.root_rotation.cross_signed_pem if cluster.root_rotation is not None else b""


def trusted_roots_pem(cluster: Cluster) -> bytes:
    """The roots trusted by nodes, PEM."""
    new = cluster.root_rotation.root_ca.certificate_pem if cluster.root_rotation is not None else b""
    return cluster.root_ca.certificate_pem + new


def find_unrotated_nodes(cluster: Cluster, nodes: Iterable[Node]) -> list[Node]:
    """The nodes without a reported certificate of the new root."""
    if cluster.root_rotation is None:
        return []
    digest = root_digest(cluster.root_rotation.root_ca.certificate_pem)
    return [node for node in nodes if node.description is None or node.description.root_digest != digest]


def finish_rotation(cluster: Cluster, nodes: Iterable[Node]) -> Cluster | None:
    """Step 3, with new tokens; None before its time, or without a rotation."""
    if cluster.root_rotation is None or find_unrotated_nodes(cluster, nodes):
        return None
    root = cluster.root_rotation.root_ca
    tokens = new_tokens(root.certificate_pem)
    plain = JoinTokens(worker=str(tokens.worker), manager=str(tokens.manager))  # the codec takes plain text only
    return msgspec.structs.replace(cluster, root_ca=root, join_tokens=plain, root_rotation=None)


def issuer_among(roots_pem: bytes, certificate_pem: bytes) -> x509.Certificate | None:
    """The root of a bundle whose key signed the certificate itself."""
    leaf = x509.load_pem_x509_certificate(certificate_pem)
    return next((root for root in x509.load_pem_x509_certificates(roots_pem) if is_issued_by(leaf, root)), None)


def is_issued_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    """Whether `authority` itself signed the certificate."""
    try:
        certificate.verify_directly_issued_by(authority)
    except InvalidSignature, ValueError, TypeError:
        return False
    return True
