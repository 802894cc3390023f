"""The user's own CAs in the file of `--tlscacert`, and their revocation lists in the same file.

OpenSSL's own check of these lists would refuse every client of a CA without a list, or with an outdated one.
"""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from cryptography import x509

from base import pem

_DER_HEADER = re.compile(rb"\x30(?:\x81.|\x82..|\x83...|\x84....)(?=\x30)", re.DOTALL)
"""The tag and length of a sequence that begins with a sequence. No text in UTF-8 has these bytes."""


class Authorities:
    def __init__(self, path: Path) -> None:
        """Raises OSError, ValueError naming the file."""
        self._trusted = set(pem.read_der_blocks(path, pem.CERTIFICATE))
        blocks = pem.each_block(path, pem.REVOCATION_LIST)
        try:
            lists = [*map(x509.load_pem_x509_crl, blocks), *_lists_in_der(path.read_bytes())]
        except ValueError as error:
            raise ValueError(f"{path}: a revocation list is damaged: {error}") from None
        self._revoked = {(revocations.issuer, entry.serial_number) for revocations in lists for entry in revocations}

    def refusal(self, chain: Sequence[bytes]) -> str:
        """A `tls.Refusal`."""
        if not chain or chain[-1] not in self._trusted:
            return "the CA of the client certificate is no longer trusted"
        if not self._revoked:
            return ""
        try:
            certificates = [x509.load_der_x509_certificate(der) for der in chain]
            identifiers = {(certificate.issuer, certificate.serial_number) for certificate in certificates}
        except ValueError, x509.InvalidVersion:
            return "the client certificate cannot be checked against the revocation list"
        return "the client certificate has been revoked" if identifiers & self._revoked else ""


def _lists_in_der(content: bytes) -> Iterator[x509.CertificateRevocationList]:
    """CAs publish their lists in DER form. Ignoring one that is appended as it is would keep its clients' access.

    Raises ValueError.
    """
    position = 0
    while header := _DER_HEADER.search(content, position):
        position = header.end() + int.from_bytes(header[0][2:])
        der = content[header.start() : position]
        if not _is_certificate(der):
            yield x509.load_der_x509_crl(der)


def _is_certificate(der: bytes) -> bool:
    try:
        x509.load_der_x509_certificate(der)
    except ValueError, x509.InvalidVersion:
        return False
    return True
