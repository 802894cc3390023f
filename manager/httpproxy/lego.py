"""Gets a certificate by the DNS-01 challenge, through the distribution's `lego` and its DNS providers.

lego runs as an unprivileged user, in a directory in memory. It gets the swarm's account key and a signing request, so
it never sees the certificate's key.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from api.types.httpproxy import HttpConfig
from base.unprivileged import User
from manager.httpproxy import x509
from manager.httpproxy.acmeclient import AcmeError
from manager.httpproxy.dnssettings import DnsSettings

RUN_S: Final = 3600.0
"""Some providers take half an hour to publish a record."""
MEMORY: Final = "/dev/shm"
_PROXIES: Final = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy")
_LOG_LINE: Final = re.compile(r"^\d{4}/\d\d/\d\d \d\d:\d\d:\d\d ", re.MULTILINE)
_CREDENTIAL_CHARACTERS_MIN: Final = 6


async def obtain(config: HttpConfig, settings: DnsSettings, request_pem: bytes) -> bytes:
    """Returns the chain. Raises AcmeError."""
    program = shutil.which("lego")
    if program is None:
        raise AcmeError("lego is not installed. Install it on every manager: apt install lego", refused=False)
    if not config.acme.email or "/" in config.acme.email:  # lego uses it as a file name
        raise AcmeError("lego needs a contact address: shoal http set --acme-email ADDRESS", refused=False)
    with tempfile.TemporaryDirectory(prefix="shoal-lego-", dir=MEMORY) as temporary:
        directory = Path(temporary)
        _write_files(directory, config, request_pem)
        environment = {name: os.environ[name] for name in _PROXIES if name in os.environ} | settings.variables
        environment |= {"PATH": os.defpath, "HOME": temporary}
        if config.acme.ca_pem:
            environment["LEGO_CA_CERTIFICATES"] = str(directory / "roots.pem")
        argv = [
            *(program, "--accept-tos", f"--server={config.acme.directory}", f"--email={config.acme.email}"),
            *(f"--path={directory}", f"--csr={directory / 'request.pem'}", f"--dns={settings.provider}"),
            *(f"--dns.resolvers={each}" for each in settings.resolvers),
            *(() if settings.checks_propagation else ("--dns.disable-cp",)),
            "run",
        ]
        output = await _run(argv, environment)
        if chain_pem := _read_chain(directory):
            return chain_pem
    raise AcmeError(f"lego: {_reason(output, settings)}", refused="Could not create client" not in output)


def _write_files(directory: Path, config: HttpConfig, request_pem: bytes) -> None:
    """With a key and no account file, lego registers the key, and the CA returns the existing account."""
    email, server = config.acme.email, urlsplit(config.acme.directory).netloc.replace(":", "_")
    keys = directory / "accounts" / server / email / "keys"
    keys.mkdir(parents=True)
    key = x509.load_key(config.acme_key_pem)
    (keys / f"{email}.key").write_bytes(
        key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    )
    (directory / "request.pem").write_bytes(request_pem)
    (directory / "roots.pem").write_bytes(config.acme.ca_pem)
    for path in (*directory.rglob("*"), directory) if os.geteuid() == 0 else ():
        os.chown(path, User.LEGO, User.LEGO)


def _read_chain(directory: Path) -> bytes:
    found = (path for path in directory.glob("certificates/*.crt") if not path.name.endswith(".issuer.crt"))
    return next((path.read_bytes() for path in found if not path.is_symlink()), b"")


async def _run(argv: list[str], environment: dict[str, str]) -> str:
    """Returns its output."""
    user: dict[str, Any] = {"user": User.LEGO, "group": User.LEGO, "extra_groups": []} if os.geteuid() == 0 else {}
    with tempfile.TemporaryFile(dir=MEMORY) as output:
        try:
            # uvloop's subprocesses cannot change the user.
            process = subprocess.Popen(  # noqa: ASYNC220
                argv, env=environment, cwd="/", stdin=subprocess.DEVNULL, stdout=output, stderr=output, **user
            )
        except OSError as error:
            raise AcmeError(f"cannot run {argv[0]}: {error.strerror}", refused=False) from None
        try:
            await asyncio.to_thread(process.wait, RUN_S)
        except subprocess.TimeoutExpired:
            raise AcmeError(f"lego did not finish within {RUN_S:g} s", refused=True) from None
        finally:
            process.kill()
            await asyncio.to_thread(process.wait)
        output.seek(0)
        return output.read().decode(errors="replace")


def _reason(output: str, settings: DnsSettings) -> str:
    """The last message. A provider may quote its credentials in it."""
    reason = _LOG_LINE.split(output)[-1]
    for name, value in sorted(settings.variables.items(), key=lambda item: -len(item[1])):
        if len(value) >= _CREDENTIAL_CHARACTERS_MIN:
            reason = reason.replace(value, f"${name}")
    return reason
