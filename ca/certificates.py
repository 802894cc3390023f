"""Making certificates: the root, node leaves, join authorities and their leaves. Pure but for fresh keys.

Shape of a leaf: CN is the node id, OU the role (`swarm-worker`, `swarm-manager`), O the cluster id; CN and OU are also
its DNS names, so a client that asks for the name `swarm-manager` talks to no worker. A join authority's leaves can sign
nothing (path length 0). Below a root there may be a single authority, the next root (ca/rotation.py).

Joining is mutual TLS as well. gRPC's server demands a client certificate or none at all, so a joiner brings a
certificate from the *join authority*: a key pair derived from the token's secret, by the token's holder and by the
managers alike.
"""

import datetime
import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from api.errors import InvalidArgument
from api.types.ca import RootCA
from base import pem as pem_files
from base.clock import NS
from base.logsetup import Secret

WORKER, MANAGER = "worker", "manager"
ROLES = (WORKER, MANAGER)
ROLE_PREFIX, JOIN_PREFIX = "swarm-", "swarm-join-"
RENEW_UNIT = "swarm-renew"

HOUR_NS = 3600 * NS
DAY_NS = 24 * HOUR_NS
BACKDATE_NS = 2 * HOUR_NS
"""Certificates are valid from two hours ago: clocks of nodes may differ by an hour."""
ROOT_LIFE_NS = 20 * 365 * DAY_NS
LEAF_LIFE_NS = 90 * DAY_NS
"""Docker's default of `NodeCertExpiry`."""
LEAF_LIFE_MIN_NS = HOUR_NS
JOIN_LEAF_LIFE_NS = 2 * HOUR_NS
RENEWAL_LIFE_NS = 5 * 365 * DAY_NS
"""How long a node may have been off and still come back by itself."""
assert LEAF_LIFE_MIN_NS < LEAF_LIFE_NS < RENEWAL_LIFE_NS < ROOT_LIFE_NS

_P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551


@dataclass(frozen=True)
class KeyPair:
    """A certificate with its private key, both PEM."""

    certificate_pem: bytes
    key_pem: bytes = field(repr=False)


def create_root(now_ns: int) -> RootCA:
    """A new self-signed P-256 root for a cluster."""
    key = ec.generate_private_key(ec.SECP256R1())
    certificate = _issue_authority("swarm-ca", key, now_ns, path_length=1)
    return RootCA(certificate_pem=certificate.public_bytes(Encoding.PEM), key_pem=key_pem(key))


def read_root(path: Path) -> RootCA:
    """The operator's root: certificate and P-256 key in a PEM file. Raises InvalidArgument."""
    try:
        content = path.read_bytes()
        certificate, key = (
            pem_files.extract_blocks(content, kind) for kind in (pem_files.CERTIFICATE, pem_files.PRIVATE_KEY)
        )
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"{path}: no self-signed certificate with its key: {error}") from None
    return load_external_root(certificate, key, str(path))


def load_external_root(certificate_pem: bytes, private_pem: bytes, where: str) -> RootCA:
    """A root from outside. Raises InvalidArgument naming its source `where`."""
    try:
        certificate = x509.load_pem_x509_certificate(certificate_pem)
        certificate.verify_directly_issued_by(certificate)
    except (ValueError, TypeError, InvalidSignature) as error:
        raise InvalidArgument(f"{where}: no self-signed certificate: {error}") from None
    pem, key = certificate.public_bytes(Encoding.PEM), load_key(private_pem)
    if not matches_key(pem, key_pem(key)):
        raise InvalidArgument(f"{where}: the key does not match the certificate")
    return RootCA(certificate_pem=pem, key_pem=key_pem(key))


def cross_signed(old: RootCA, new: RootCA, now_ns: int) -> bytes:
    """The new root's name and key, certified by the old root, PEM. Raises InvalidArgument if the old root can't do
    so."""
    above = x509.load_pem_x509_certificate(old.certificate_pem)
    if above.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length == 0:
        raise InvalidArgument("cannot rotate the root CA: it allows no intermediate CA (path length 0)")
    below = x509.load_pem_x509_certificate(new.certificate_pem)
    signer = load_key(old.key_pem)
    builder = _make_certificate_builder(
        below.subject, above.subject, load_key(new.key_pem).public_key(), now_ns, ROOT_LIFE_NS
    )
    authority = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    builder = builder.add_extension(authority, critical=False).add_extension(_make_key_usage(signs=True), critical=True)
    return builder.sign(signer, hashes.SHA256()).public_bytes(Encoding.PEM)


def issue(
    root: RootCA, public_key: ec.EllipticCurvePublicKey, *, node_id: str, role: str, cluster_id: str, now_ns: int,
    life_ns: int = LEAF_LIFE_NS,
) -> bytes:  # fmt: skip
    """A node's certificate, PEM.

    Args:
        role: `worker` or `manager`.
        life_ns: from now on; 0 means the default, less than an hour is refused.
    """
    assert role in ROLES, role
    if life_ns and life_ns < LEAF_LIFE_MIN_NS:
        raise InvalidArgument("minimum certificate expiry is 1h0m0s")
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
    if role == MANAGER:
        usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
    leaf = _issue_leaf(
        signer=load_key(root.key_pem),
        issuer=x509.load_pem_x509_certificate(root.certificate_pem).subject,
        public_key=public_key,
        name=node_id,
        unit=ROLE_PREFIX + role,
        organization=cluster_id,
        usages=usages,
        now_ns=now_ns,
        life_ns=life_ns or LEAF_LIFE_NS,
    )
    return leaf.public_bytes(Encoding.PEM)


def issue_renewal(
    root: RootCA, public_key: ec.EllipticCurvePublicKey, *, node_id: str, cluster_id: str, now_ns: int
) -> bytes:
    """A node's credential after the expiry of its certificate, PEM. Only the CA accepts it, and still checks the node's
    membership."""
    leaf = _issue_leaf(
        signer=load_key(root.key_pem),
        issuer=x509.load_pem_x509_certificate(root.certificate_pem).subject,
        public_key=public_key,
        name=node_id,
        unit=RENEW_UNIT,
        organization=cluster_id,
        usages=[ExtendedKeyUsageOID.CLIENT_AUTH],
        now_ns=now_ns,
        life_ns=RENEWAL_LIFE_NS,
    )
    return leaf.public_bytes(Encoding.PEM)


# --- join authorities --------------------------------------------------------------------------------------------


def join_authority_key(secret: Secret, digest: str, role: str) -> ec.EllipticCurvePrivateKey:
    """The key pair behind a token's secret: HKDF-SHA256 of the secret, bound to cluster and role.

    48 bytes reduced modulo the group order leave a bias below 2^-128.
    """
    assert role in ROLES, role
    hkdf = HKDF(hashes.SHA256(), length=48, salt=digest.encode(), info=f"shoal join authority 1 {role}".encode())
    scalar = int.from_bytes(hkdf.derive(secret.encode()), "big") % (_P256_ORDER - 1) + 1
    return ec.derive_private_key(scalar, ec.SECP256R1())


def join_authority(secret: Secret, digest: str, role: str, now_ns: int) -> x509.Certificate:
    """The join authority's own certificate. Managers trust it beside the root."""
    return _issue_authority(_join_name(role), join_authority_key(secret, digest, role), now_ns)


def join_leaf(secret: Secret, digest: str, role: str, now_ns: int) -> KeyPair:
    """A joiner's certificate: short-lived, and possible only for a holder of the token."""
    key = ec.generate_private_key(ec.SECP256R1())
    leaf = _issue_leaf(
        signer=join_authority_key(secret, digest, role),
        issuer=_make_x509_name(_join_name(role)),
        public_key=key.public_key(),
        name=f"join-{role}",
        unit=JOIN_PREFIX + role,
        organization="",
        usages=[ExtendedKeyUsageOID.CLIENT_AUTH],
        now_ns=now_ns,
        life_ns=JOIN_LEAF_LIFE_NS,
    )
    return KeyPair(leaf.public_bytes(Encoding.PEM), key_pem(key))


def _join_name(role: str) -> str:
    return f"shoal join {role}"


# --- clients of the API -------------------------------------------------------------------------------------------


def create_client_root(now_ns: int) -> RootCA:
    key = new_key()
    certificate = _issue_authority("shoal-access-ca", key, now_ns)
    return RootCA(certificate_pem=certificate.public_bytes(Encoding.PEM), key_pem=key_pem(key))


def issue_for_client(root: RootCA, csr_pem: bytes, name: str, unit: str, now_ns: int, life_ns: int) -> bytes:
    """Its holder cannot pose as a manager. Raises InvalidArgument for a wrong request."""
    builder = _make_certificate_builder(
        _make_x509_name(name, unit), _subject_of(root), requested_key(csr_pem, "Request"), now_ns, life_ns
    )
    return _sign_leaf(builder, load_key(root.key_pem), ExtendedKeyUsageOID.CLIENT_AUTH).public_bytes(Encoding.PEM)


def issue_for_server(root: RootCA, hosts: Iterable[str], now_ns: int) -> KeyPair:
    """For a manager's API. `hosts`: host names and IP addresses. The key is never stored, so it needs no renewal."""
    key = new_key()
    builder = _make_certificate_builder(
        _make_x509_name("shoal-manager"), _subject_of(root), key.public_key(), now_ns, ROOT_LIFE_NS
    )
    builder = builder.add_extension(x509.SubjectAlternativeName(map(_host_name, hosts)), critical=False)
    certificate = _sign_leaf(builder, load_key(root.key_pem), ExtendedKeyUsageOID.SERVER_AUTH)
    return KeyPair(certificate.public_bytes(Encoding.PEM), key_pem(key))


def _subject_of(root: RootCA) -> x509.Name:
    return x509.load_pem_x509_certificate(root.certificate_pem).subject


def _host_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


# --- keys and requests -------------------------------------------------------------------------------------------


def new_key() -> ec.EllipticCurvePrivateKey:
    """A fresh P-256 key."""
    return ec.generate_private_key(ec.SECP256R1())


def key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def load_key(pem: bytes) -> ec.EllipticCurvePrivateKey:
    """Raises InvalidArgument for anything but an elliptic-curve private key."""
    try:
        key = load_pem_private_key(pem, None)
    except (ValueError, TypeError) as error:
        raise InvalidArgument("not a private key in PEM form") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise InvalidArgument("not an elliptic-curve private key")
    return key


def matches_key(certificate_pem: bytes, private_pem: bytes) -> bool:
    """Whether a certificate is for this private key."""
    ours = load_key(private_pem).public_key()
    theirs = x509.load_pem_x509_certificate(certificate_pem).public_key()
    return _encode_public_key(ours) == (
        _encode_public_key(theirs) if isinstance(theirs, ec.EllipticCurvePublicKey) else b""
    )


def name_and_key(certificate_pem: bytes) -> tuple[bytes, bytes]:
    """Subject and public key, both in DER."""
    certificate = x509.load_pem_x509_certificate(certificate_pem)
    key = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return certificate.subject.public_bytes(), key


def is_authority(certificate: x509.Certificate) -> bool:
    """Whether the certificate may sign certificates."""
    try:
        return bool(certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca)
    except x509.ExtensionNotFound:
        return False


def request(key: ec.EllipticCurvePrivateKey) -> bytes:
    """A signing request, PEM, without names: the CA decides on names."""
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)


def requested_key(csr_pem: bytes, field: str = "csr_pem") -> ec.EllipticCurvePublicKey:
    """The public key of a request. The request's signature proves that the asker has the private key.

    Raises: InvalidArgument naming the request's fault.
    """
    try:
        csr = x509.load_pem_x509_csr(csr_pem)
        valid, key = csr.is_signature_valid, csr.public_key()
    except Exception as error:
        raise InvalidArgument(f"{field}: not a certificate signing request") from error
    if not valid:
        raise InvalidArgument(f"{field}: the signature does not match its key")
    if not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise InvalidArgument(f"{field}: only P-256 keys are accepted")
    return key


# --- building ----------------------------------------------------------------------------------------------------


def _encode_public_key(key: ec.EllipticCurvePublicKey) -> bytes:
    return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def _to_datetime(ns: int) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(ns // NS, datetime.UTC)


def _make_x509_name(common: str, unit: str = "", organization: str = "") -> x509.Name:
    parts = [(NameOID.ORGANIZATION_NAME, organization), (NameOID.ORGANIZATIONAL_UNIT_NAME, unit)]
    attributes = [x509.NameAttribute(oid, value) for oid, value in parts if value]
    return x509.Name([*attributes, x509.NameAttribute(NameOID.COMMON_NAME, common)])


def _make_key_usage(*, signs: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs,
        crl_sign=signs,
        encipher_only=False,
        decipher_only=False,
    )


def _make_certificate_builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, now_ns: int, life_ns: int
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(_to_datetime(now_ns - BACKDATE_NS))
        .not_valid_after(_to_datetime(now_ns + life_ns))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _issue_authority(
    common: str, key: ec.EllipticCurvePrivateKey, now_ns: int, *, path_length: int = 0
) -> x509.Certificate:
    name = _make_x509_name(common)
    builder = _make_certificate_builder(name, name, key.public_key(), now_ns, ROOT_LIFE_NS)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=path_length), critical=True)
    return builder.add_extension(_make_key_usage(signs=True), critical=True).sign(key, hashes.SHA256())


def _issue_leaf(
    *, signer: ec.EllipticCurvePrivateKey, issuer: x509.Name, public_key: ec.EllipticCurvePublicKey, name: str,
    unit: str, organization: str, usages: list[x509.ObjectIdentifier], now_ns: int, life_ns: int,
) -> x509.Certificate:  # fmt: skip
    builder = _make_certificate_builder(_make_x509_name(name, unit, organization), issuer, public_key, now_ns, life_ns)
    names = x509.SubjectAlternativeName([x509.DNSName(name), x509.DNSName(unit)])
    return _sign_leaf(builder.add_extension(names, critical=False), signer, *usages)


def _sign_leaf(
    builder: x509.CertificateBuilder, signer: ec.EllipticCurvePrivateKey, *usages: x509.ObjectIdentifier
) -> x509.Certificate:
    """A leaf."""
    authority = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())
    return (
        builder.add_extension(authority, critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_make_key_usage(signs=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .sign(signer, hashes.SHA256())
    )
