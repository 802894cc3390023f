"""Certificates and keys as people save them."""

import codecs
import ssl
from collections.abc import Callable
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from base import pem, tlsclient
from tests.unit.authority import Authority


@pytest.fixture(scope="module")
def issued(tmp_path_factory: pytest.TempPathFactory) -> tuple[bytes, bytes, bytes]:
    """An authority, a certificate of it, and its key."""
    directory = tmp_path_factory.mktemp("issued")
    authority = Authority.make()
    authority.write(directory / "ca.pem")
    authority.issue("localhost", directory / "cert.pem", directory / "key.pem")
    ca, certificate, key = ((directory / name).read_bytes() for name in ("ca.pem", "cert.pem", "key.pem"))
    return ca, certificate, key


def utf16(data: bytes) -> bytes:
    return data.decode().replace("\n", "\r\n").encode("utf-16")


FORMS: dict[str, Callable[[bytes], bytes]] = {
    "as OpenSSL writes it": bytes,
    "byte order mark": lambda data: codecs.BOM_UTF8 + data,
    "CR LF": lambda data: data.replace(b"\n", b"\r\n"),
    "lone CR": lambda data: data.replace(b"\n", b"\r"),
    "UTF-16": utf16,
    "text around": lambda data: b"Soci\xe9t\xe9: 12\n" + data + b"\nthe end",
    "indented": lambda data: data.replace(b"\n", b" \n  "),
    "no line end": lambda data: data.rstrip(),
}


@pytest.mark.parametrize("form", FORMS)
def test_all_common_encodings_of_pem_files_are_accepted(tmp_path: Path, issued: tuple[bytes, ...], form: str) -> None:
    ca, certificate, key = tmp_path / "ca", tmp_path / "cert", tmp_path / "key"
    for path, content in zip((ca, certificate, key), issued, strict=True):
        path.write_bytes(FORMS[form](content))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    pem.trust_authorities(context, ca)
    pem.show(context, certificate, key)
    assert len(context.get_ca_certs()) == 1


def test_concatenated_files_may_each_have_a_byte_order_mark(tmp_path: Path, issued: tuple[bytes, ...]) -> None:
    """`copy a+b` on Windows: the second mark stands in the middle. One file may hold the certificate and its key."""
    others = [Authority.make() for _ in range(2)]
    for number, authority in enumerate(others):
        authority.write(tmp_path / str(number))
    parts = [issued[0], *((tmp_path / str(number)).read_bytes() for number in range(2))]
    (tmp_path / "all").write_bytes(b"".join(codecs.BOM_UTF8 + part for part in parts))
    (tmp_path / "pair").write_bytes(codecs.BOM_UTF8 + issued[2] + codecs.BOM_UTF8 + issued[1])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    pem.trust_authorities(context, tmp_path / "all")
    pem.show(context, tmp_path / "pair")
    assert len(context.get_ca_certs()) == 3


def test_invalid_pem_is_reported_with_line_and_cause(tmp_path: Path, issued: tuple[bytes, ...]) -> None:
    ca, certificate, key = issued
    der = ssl.PEM_cert_to_DER_cert(ca.decode())
    for content, kind, told in (
        (b"", pem.CERTIFICATE, 'no certificate in it: no "-----BEGIN CERTIFICATE-----"'),
        (key, pem.CERTIFICATE, "no certificate in it"),
        (certificate, pem.PRIVATE_KEY, "no private key in it"),
        (der, pem.CERTIFICATE, "no certificate in it: it is in DER form, not PEM"),
        (b"one\ntwo\n" + ca[:200], pem.CERTIFICATE, 'line 3: "-----BEGIN CERTIFICATE-----" has no end'),
        (b"\n" + ca.replace(b"M", b"*", 1), pem.CERTIFICATE, "line 2: the certificate is damaged"),
    ):
        with pytest.raises(ValueError, match="^" + told.replace("(", "\\(")):
            pem.extract_blocks(content, kind)
    (tmp_path / "ca").write_bytes(der)
    with pytest.raises(ValueError, match=f"{tmp_path}/ca: no certificate in it"):
        pem.read(tmp_path / "ca", pem.CERTIFICATE)


@pytest.mark.parametrize("form", [serialization.PrivateFormat.PKCS8, serialization.PrivateFormat.TraditionalOpenSSL])
def test_an_encrypted_key_is_refused_and_nobody_asked_for_its_passphrase(form: serialization.PrivateFormat) -> None:
    locked = serialization.BestAvailableEncryption(b"secret")
    content = Authority.make().key.private_bytes(serialization.Encoding.PEM, form, locked)
    with pytest.raises(ValueError, match="line 1: the private key is encrypted"):
        pem.extract_blocks(content, pem.PRIVATE_KEY)


def test_a_key_of_another_certificate_names_both_files(tmp_path: Path, issued: tuple[bytes, ...]) -> None:
    (tmp_path / "cert").write_bytes(issued[1])
    Authority.make().issue("other", tmp_path / "other", tmp_path / "key")
    with pytest.raises(ValueError, match=r"/cert with .*/key: .*mismatch"):
        pem.show(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), tmp_path / "cert", tmp_path / "key")


def test_certificates_are_judged_as_docker_does_whatever_the_python() -> None:
    """3.13 and later would refuse those of many a private authority (test_certificates.py has one there)."""
    for context in (tlsclient.client_context(), tlsclient.system_context()):
        assert context.verify_mode == ssl.CERT_REQUIRED
        assert context.check_hostname
        assert not context.verify_flags & ssl.VERIFY_X509_STRICT
