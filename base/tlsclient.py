"""TLS client contexts that verify external servers: registries, web servers, volume plugins.

By default, Python refuses certificates with faults by RFC 5280, such as a missing authority key identifier. Many
private authorities issue such certificates, and Docker's clients accept them: so do we.
"""

import contextlib
import functools
import os
import ssl
from collections.abc import Iterator
from pathlib import Path

from base import pem

_FILE = "SSL_CERT_FILE"


def client_context(authorities: str | None = None) -> ssl.SSLContext:
    """Trusts `authorities` (PEM), or the system's authorities."""
    context = ssl.create_default_context(cadata=authorities)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def context_of_files(authorities: str, certificate: str, key: str, *, verify: bool = True) -> ssl.SSLContext:
    """For a client whose settings name files; all may be empty. Raises OSError, ValueError."""
    context = client_context(pem.read(Path(authorities), pem.CERTIFICATE).decode() if authorities else None)
    if not verify:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if certificate:
        pem.show(context, Path(certificate), Path(key) if key else None)
    return context


@contextlib.contextmanager
def without_authorities() -> Iterator[None]:
    """TLS contexts of the block don't know the system's authorities, which take 0.1 s to read.

    aiohttp makes two such contexts when it is imported. Our clients use none of them: they name `system_context`.
    """
    before = os.environ.get(_FILE)
    os.environ[_FILE] = os.devnull
    try:
        yield
    finally:
        if before is None:
            del os.environ[_FILE]
        else:
            os.environ[_FILE] = before


@functools.cache
def system_context() -> ssl.SSLContext:
    """The system's authorities, read once."""
    return client_context()
