"""Keys and certificates of web sites: reads those of users and ACME servers, and issues those of the internal CA."""

import base64
import datetime
from collections.abc import Iterable
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from base.clock import NS, timestamp

BUNDLE_BYTES_MAX: Final = 14_000
"""HAProxy's runtime API takes a certificate in one buffer of 16 KiB."""
CA_LIFETIME: Final = datetime.timedelta(days=20 * 365)
LIFETIME: Final = datetime.timedelta(days=90)
BACKDATE: Final = datetime.timedelta(hours=1)
"""For clients whose clocks are behind."""
_PEM: Final = serialization.Encoding.PEM
_CURVES: Final = ("secp256r1", "secp384r1", "secp521r1")


class Bundle(NamedTuple):
    """A certificate with its chain and its private key."""

    pem: bytes
    names: tuple[str, ...]
    not_before: int
    not_after: int

    def covers(self, host: str) -> bool:
        return host in self.names or f"*.{host.partition('.')[2]}" in self.names

    def invalid_because(self, now_ns: int) -> str:
        """Empty between its dates."""
        if now_ns < self.not_before:
            return f"its certificate is not valid before {timestamp(self.not_before)}"
        return f"its certificate expired on {timestamp(self.not_after)}" if now_ns >= self.not_after else ""

    def __repr__(self) -> str:
        return f"Bundle(names={self.names!r})"


def read_bundle(data: bytes) -> Bundle:
    """The result is re-encoded, so it has nothing but the PEM blocks. Raises ValueError, without any of the data."""
    try:
        chain = x509.load_pem_x509_certificates(data)
        public_keys = [certificate.public_key() for certificate in chain]
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        raise ValueError("it has no readable certificate in PEM format") from None
    try:
        key = serialization.load_pem_private_key(
            data, None, unsafe_skip_rsa_key_validation=True
        )  # it signs nothing here
    except ValueError, TypeError, UnsupportedAlgorithm:
        raise ValueError("it has no private key in PEM format without a passphrase") from None
    strong_rsa = isinstance(key, rsa.RSAPrivateKey) and key.key_size >= 2048
    if not strong_rsa and not (isinstance(key, ec.EllipticCurvePrivateKey) and key.curve.name in _CURVES):
        raise ValueError("its key must be RSA with at least 2048 bits, or ECDSA with P-256, P-384 or P-521")
    if public_keys[0] != key.public_key():
        raise ValueError("the private key does not belong to the first certificate")
    pem = b"".join(certificate.public_bytes(_PEM) for certificate in chain) + _key_pem(key)
    if len(pem) > BUNDLE_BYTES_MAX:
        raise ValueError(f"the chain and the key have {len(pem)} bytes, and the limit is {BUNDLE_BYTES_MAX}")
    return Bundle(
        pem, _dns_names_of(chain[0]), to_ns(chain[0].not_valid_before_utc), to_ns(chain[0].not_valid_after_utc)
    )


def to_ns(time: datetime.datetime) -> int:
    """The nearest time that the store can hold: from 1970 to 2262. Certificates have dates up to the year 9999."""
    return min(max(int(time.timestamp()), 1), (2**63 - 1) // NS) * NS


def read_roots(data: bytes) -> bytes:
    """The certificates in `data`, re-encoded. Raises ValueError."""
    try:
        return b"".join(certificate.public_bytes(_PEM) for certificate in x509.load_pem_x509_certificates(data))
    except x509.InvalidVersion as error:
        raise ValueError(error) from None


def new_key() -> bytes:
    return _key_pem(ec.generate_private_key(ec.SECP256R1()))


def load_key(key_pem: bytes) -> ec.EllipticCurvePrivateKey:
    """A key from `new_key`."""
    key = serialization.load_pem_private_key(key_pem, None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    return key


def signing_request(hosts: Iterable[str], key_pem: bytes) -> bytes:
    request = x509.CertificateSigningRequestBuilder(x509.Name([]))
    request = request.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, hosts)), critical=False)
    return request.sign(load_key(key_pem), hashes.SHA256()).public_bytes(_PEM)


def renewal_id(pem: bytes) -> str:
    """Of the first certificate (RFC 9773, 4.1); empty if it does not name its issuer's key."""
    certificate = x509.load_pem_x509_certificates(pem)[0]
    try:
        key_id = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
    except x509.ExtensionNotFound:
        return ""
    serial = certificate.serial_number.to_bytes(certificate.serial_number.bit_length() // 8 + 1, signed=True)
    return ".".join(base64.urlsafe_b64encode(part).decode().rstrip("=") for part in (key_id, serial)) if key_id else ""


def new_ca(cluster_id: str, now_ns: int) -> tuple[bytes, bytes]:
    """(certificate, key)"""
    key_pem = new_key()
    key, name = load_key(key_pem), _make_x509_name(f"Shoal internal HTTPS CA {cluster_id}")
    builder = _make_certificate_builder(name, name, key, now_ns, CA_LIFETIME, ca=True)
    return builder.sign(key, hashes.SHA256()).public_bytes(_PEM), key_pem


def issue(host: str, ca_certificate_pem: bytes, ca_key_pem: bytes, now_ns: int) -> Bundle:
    key_pem, ca_key = new_key(), load_key(ca_key_pem)
    issuer = x509.load_pem_x509_certificate(ca_certificate_pem).subject
    certificate = (
        _make_certificate_builder(_make_x509_name(host), issuer, load_key(key_pem), now_ns, LIFETIME, ca=False)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(host)]), critical=False)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key()), critical=False)
        .sign(ca_key, hashes.SHA256())
    )
    return read_bundle(certificate.public_bytes(_PEM) + key_pem)


def _make_certificate_builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    now_ns: int,
    lifetime: datetime.timedelta,
    *,
    ca: bool,
) -> x509.CertificateBuilder:
    now = datetime.datetime.fromtimestamp(now_ns // NS, datetime.UTC)
    usage = x509.KeyUsage(
        digital_signature=not ca,
        key_cert_sign=ca,
        crl_sign=ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATE)
        .not_valid_after(now + lifetime)
        .add_extension(x509.BasicConstraints(ca=ca, path_length=0 if ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _make_x509_name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name[:64])])


def _dns_names_of(certificate: x509.Certificate) -> tuple[str, ...]:
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return ()
    except ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        raise ValueError("the extensions of its first certificate are not readable") from None
    return tuple(name.lower() for name in extension.value.get_values_for_type(x509.DNSName))


def _key_pem(key: PrivateKeyTypes) -> bytes:
    return key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
