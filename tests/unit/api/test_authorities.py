"""Revocation lists in the file of `--tlscacert`."""

import ssl

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from api.server.access.authorities import Authorities
from tests.unit.authority import Authority


@pytest.fixture
def files(tmp_path):
    """The CA's file, a client's chain, and a list in DER form that revokes the client."""
    authority = Authority.make()
    authority.write(tmp_path / "ca.pem")
    client = tmp_path / "cert.pem"
    authority.issue("ann", client, tmp_path / "key.pem")
    chain = [ssl.PEM_cert_to_DER_cert(client.read_text()), authority.certificate.public_bytes(Encoding.DER)]
    revocations = x509.load_pem_x509_crl(authority.revocation_list(client))
    return tmp_path / "ca.pem", chain, revocations.public_bytes(Encoding.DER)


def test_a_revocation_list_in_der_form_applies(files):
    path, chain, revocations = files
    trusted = path.read_bytes() + chain[0] + "Größe: 10\n".encode()
    path.write_bytes(trusted)
    assert Authorities(path).refusal(chain) == ""
    for content in (trusted + revocations, revocations + trusted):
        path.write_bytes(content)
        assert "revoked" in Authorities(path).refusal(chain)


def test_a_truncated_list_in_der_form_is_an_error(files):
    path, _, revocations = files
    path.write_bytes(path.read_bytes() + revocations[:-20])
    with pytest.raises(ValueError, match="a revocation list is damaged"):
        Authorities(path)


def test_the_other_labels_that_openssl_knows_are_accepted(files):
    path, chain, _ = files
    usual = path.read_text()
    trusted = usual.replace("CERTIFICATE", "TRUSTED CERTIFICATE")
    for content in (usual.replace("CERTIFICATE", "X509 CERTIFICATE"), usual + trusted):
        path.write_text(content)
        assert Authorities(path).refusal(chain) == ""
