"""Certificates and private keys from users, in files as other programs save them.

PEM blocks may have anything around them, in UTF-8 or UTF-16, with any line ends, indented or after a byte order mark,
which hides the following block from OpenSSL. Any error is a ValueError with location and reason.
"""

import base64
import binascii
import codecs
import os
import re
import ssl
from pathlib import Path

from base.libc import memfd_create

CERTIFICATE = "CERTIFICATE"
PRIVATE_KEY = "PRIVATE KEY"
REVOCATION_LIST = "X509 CRL"
_BLOCK = re.compile(rb"-----BEGIN ([A-Z0-9 ]+)-----(.*?)(?:-----END \1-----|(?=-----BEGIN )|\Z)", re.DOTALL)
_ENCODINGS = ("ascii", "utf-16-le", "utf-16-be")
_DER_SEQUENCE = b"\x30\x82"


def extract_blocks(content: bytes, kind: str) -> bytes:
    """The blocks of a kind, in OpenSSL's form. Raises ValueError for a missing or damaged block."""
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        content = content.decode("utf-16", "replace").encode()
    content = content.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
    blocks = [
        _normalize_block(content, match) for match in _BLOCK.finditer(content) if match[1].decode().endswith(kind)
    ]
    if not blocks:
        form = "it is in DER form, not PEM" if content.startswith(_DER_SEQUENCE) else f'no "-----BEGIN {kind}-----"'
        raise ValueError(f"no {kind.lower()} in it: {form}")
    return b"".join(blocks)


def each_block(path: Path, kind: str) -> list[bytes]:
    """The blocks of a kind that a file need not have. Raises as `read`."""
    if not any(f"BEGIN {kind}".encode(encoding) in path.read_bytes() for encoding in _ENCODINGS):
        return []
    return [match[0] for match in _BLOCK.finditer(read(path, kind))]


def read_der_blocks(path: Path, kind: str) -> list[bytes]:
    """The DER data of each block of a kind, also under a longer label, such as `X509 CERTIFICATE`. Raises as `read`."""
    blocks = []
    for match in _BLOCK.finditer(read(path, kind)):
        lines = [line for line in match[2].split(b"\n") if b":" not in line]  # a colon marks a header
        blocks.append(base64.b64decode(b"".join(lines)))
    return blocks


def read(path: Path, kind: str) -> bytes:
    """The blocks of a kind in a file. Raises OSError, ValueError naming the file."""
    try:
        return extract_blocks(path.read_bytes(), kind)
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from None


def _normalize_block(content: bytes, match: re.Match[bytes]) -> bytes:
    label = match[1].decode()
    number = content.count(b"\n", 0, match.start()) + 1
    position = f"line {number}"
    lines = [line.strip() for line in match[2].strip().split(b"\n")]
    if not match[0].endswith(b"-----"):
        raise ValueError(f'{position}: "-----BEGIN {label}-----" has no end')
    if label.startswith("ENCRYPTED") or any(line.startswith(b"Proc-Type:") and b"ENCRYPTED" in line for line in lines):
        raise ValueError(f"{position}: the private key is encrypted; remove its passphrase")
    if not any(b":" in line for line in lines):  # headers of old
        try:
            base64.b64decode(b"".join(lines), validate=True)
        except binascii.Error as error:
            raise ValueError(f"{position}: the {label.lower()} is damaged: {error}") from None
    return b"\n".join((f"-----BEGIN {label}-----".encode(), *lines, f"-----END {label}-----\n".encode()))


def trust_authorities(context: ssl.SSLContext, authorities: Path) -> None:
    """Trust all certificates of a file. Raises OSError, ValueError naming the file."""
    content = read(authorities, CERTIFICATE)
    try:
        context.load_verify_locations(cadata=content.decode())
    except ssl.SSLError as error:
        raise ValueError(f"{authorities}: {error}") from None


def show(context: ssl.SSLContext, certificate: Path, key: Path | None = None) -> None:
    """Use a certificate, with the following ones in its file, and its key (from the same file by default). Raises as
    `trust_authorities` does."""
    content = read(certificate, CERTIFICATE) + read(key or certificate, PRIVATE_KEY)
    try:
        show_content(context, content)
    except ssl.SSLError as error:
        raise ValueError(f"{certificate} with {key or 'its key'}: {error}") from None


def show_content(context: ssl.SSLContext, content: bytes) -> None:
    """`content`: certificates and a key. Raises ssl.SSLError."""
    # OpenSSL reads certificates only from files; this file is in memory.
    with os.fdopen(memfd_create("pem"), "wb") as file:
        file.write(content)
        file.flush()
        context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
