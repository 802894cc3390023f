"""A client's key, and the file that `docker context import` reads."""

import io
import tarfile

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from api.rules.network.managerlist import METADATA_KEY, ManagerList
from api.types.access import IssuedCertificate


def new_key() -> tuple[bytes, str]:
    """A private key, and the signing request for it."""
    key = ec.generate_private_key(ec.SECP256R1())
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, hashes.SHA256())
    key_pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return key_pem, request.public_bytes(Encoding.PEM).decode()


def build_archive(name: str, description: str, known: ManagerList, issued: IssuedCertificate, key_pem: bytes) -> bytes:
    """As `docker context export` writes it. The context names the first of the managers."""
    meta = {
        "Name": name,
        "Metadata": {"Description": description, METADATA_KEY: known},
        "Endpoints": {"docker": {"Host": known.managers[0].host, "SkipTLSVerify": False}},
    }
    files = {
        "meta.json": msgspec.json.encode(meta),
        "tls/docker/ca.pem": issued.ca_certificate.encode(),
        "tls/docker/cert.pem": issued.certificate.encode(),
        "tls/docker/key.pem": key_pem,
    }
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT) as tar:
        for path, content in files.items():
            member = tarfile.TarInfo(path)
            member.size, member.mode = len(content), 0o600
            tar.addfile(member, io.BytesIO(content))
    return buffer.getvalue()
