"""Which authorities our TLS contexts know."""

import os
import ssl

import pytest

from base.tlsclient import without_authorities


@pytest.mark.parametrize("set_before", ["", "/etc/own.pem"])
def test_tls_contexts_created_in_the_block_load_no_authorities(
    monkeypatch: pytest.MonkeyPatch, set_before: str
) -> None:
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    if set_before:
        monkeypatch.setenv("SSL_CERT_FILE", set_before)
    with without_authorities():
        assert ssl.create_default_context().cert_store_stats()["x509_ca"] == 0
    assert os.environ.get("SSL_CERT_FILE", "") == set_before
