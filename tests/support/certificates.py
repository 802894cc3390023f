"""Certificates of web sites, as users make them."""

from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from manager.httpproxy.x509 import load_key, new_key


def self_signed(host: str, first_year: int, last_year: int) -> bytes:
    """The certificate and its key."""
    key_pem = new_key()
    key, name = load_key(key_pem), x509.Name.from_rfc4514_string(f"CN={host}")
    begins, ends = datetime(first_year, 1, 1, tzinfo=UTC), datetime(last_year, 12, 31, tzinfo=UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number(), begins, ends)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(host)]), critical=False)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM) + key_pem
