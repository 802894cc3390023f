"""The user's own CAs in the file of `--tlscacert`, and their revocation lists in the same file.

OpenSSL's own check of these lists would refuse every client of a CA without a list, or with an outdated one.
"""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from pathlib import Path

from cryptography import x509

from base import pem


class Authorities:
    def __init__(self, path: Path) -> None:
        """Raises OSError, ValueError naming the file."""
        self._trusted = {ssl.PEM_cert_to_DER_cert(block.decode()) for block in pem.each_block(path, pem.CERTIFICATE)}
        self._revoked: set[tuple[x509.Name, int]] = set()
        for block in pem.each_block(path, pem.REVOCATION_LIST):
            try:
                revocations = x509.load_pem_x509_crl(block)
            except ValueError as error:
                raise ValueError(f"{path}: a revocation list is damaged: {error}") from None
            self._revoked |= {(revocations.issuer, entry.serial_number) for entry in revocations}

    def refusal(self, chain: Sequence[bytes]) -> str:
        """A `tls.Refusal`."""
        if not chain or chain[-1] not in self._trusted:
            return "the CA of the client certificate is no longer trusted"
        if not self._revoked:
            return ""
        try:
            certificates = [x509.load_der_x509_certificate(der) for der in chain]
            identifiers = {(certificate.issuer, certificate.serial_number) for certificate in certificates}
        except (ValueError, x509.InvalidVersion):
            return "the client certificate cannot be checked against the revocation list"
        return "the client certificate has been revoked" if identifiers & self._revoked else ""
