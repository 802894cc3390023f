"""Certificates of registries, in Docker's directory: `/etc/docker/certs.d/HOST[:PORT]/`.

`*.crt` are trusted authorities beside the system's own, `NAME.cert` with `NAME.key` is our certificate for a registry
that asks for one. The files are read again for every session, so a new file needs no restart. Blocking.
"""

import ssl
from pathlib import Path

from api.errors import InvalidArgument
from base import pem, tlsclient

DIRECTORY = Path("/etc/docker/certs.d")


def tls_context(directory: Path, *, verify: bool) -> ssl.SSLContext | bool:
    """The TLS settings for the registry of these files. Without any files, the system's authorities count; False: no
    check at all.

    Raises InvalidArgument naming the missing or unusable file.
    """
    try:
        files = sorted(directory.iterdir())
    except FileNotFoundError, NotADirectoryError:
        return verify and tlsclient.system_context()
    except OSError as error:
        raise InvalidArgument(f"could not read {directory}: {error.strerror}") from error
    context = tlsclient.client_context()
    if not verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    for file in files:
        try:
            _load_certificate_file(context, file)
        except (ValueError, OSError) as error:
            raise InvalidArgument(f"could not load X509 key pair or authority: {error}") from error
    return context


def _load_certificate_file(context: ssl.SSLContext, file: Path) -> None:
    if file.suffix == ".crt":
        pem.trust_authorities(context, file)
    elif file.suffix == ".cert":
        key = file.with_suffix(".key")
        if not key.exists():
            raise InvalidArgument(
                f"missing key {key.name} for client certificate {file.name}. CA certificates must use the extension "
                ".crt"
            )
        pem.show(context, file, key)
    elif file.suffix == ".key" and not file.with_suffix(".cert").exists():
        raise InvalidArgument(f"missing client certificate {file.with_suffix('.cert').name} for key {file.name}")
