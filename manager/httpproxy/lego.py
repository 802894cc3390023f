"""Gets a certificate by the DNS-01 challenge, through `lego` 4 or 5 and its DNS providers.

lego runs as an unprivileged user, in a directory in memory. It gets the swarm's account key and a signing request, so
it never sees the certificate's key.
"""

import asyncio
import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
from datetime import datetime
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from api.types.httpproxy import HttpConfig
from base.programs import quote_last_line
from base.unprivileged import User
from manager.httpproxy import legoprogram, x509
from manager.httpproxy.acmeclient import AcmeClient, AcmeError
from manager.httpproxy.dnssettings import DnsSettings
from manager.httpproxy.legoprogram import MEMORY

RUN_S: Final = 3600.0
"""Some providers take half an hour to publish a record."""
_PROXIES: Final = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy")
_LOG_LINE: Final = re.compile(r"^\d{4}/\d\d/\d\d \d\d:\d\d:\d\d ", re.MULTILINE)
_COLOR: Final = re.compile(r"\x1b\[[0-9;]*m")
_ERROR_OF_5: Final = re.compile(r'\bERROR\b.*? error=(".*")')
_RATE_LIMITED: Final = re.compile(r"urn:ietf:params:acme:error:rateLimited")
"""From 4.21 on, lego logs this error and then sleeps until the limit ends, which can take days."""
_RETRY_AFTER: Final = re.compile(r"rateLimited.*retry after (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) UTC")
_CREDENTIAL_CHARACTERS_MIN: Final = 6


async def obtain(config: HttpConfig, settings: DnsSettings, request_pem: bytes) -> bytes:
    """Returns the chain. Raises AcmeError."""
    program = shutil.which("lego")
    if program is None:
        raise AcmeError(legoprogram.MISSING, refused=False)
    if not config.acme.email or "/" in config.acme.email:  # lego uses it as a file name
        raise AcmeError("lego needs a contact address: shoal http set --acme-email ADDRESS", refused=False)
    try:
        return await _order_certificate(program, config, settings, request_pem)
    except legoprogram.LegoFailed as error:
        raise AcmeError(str(error), refused=False) from None
    except subprocess.TimeoutExpired as error:
        said = quote_last_line(_hide_credentials(_COLOR.sub("", error.output), settings))
        message = f"lego did not finish within {error.timeout:g} s"
        raise AcmeError(message + said, refused=error.timeout >= RUN_S) from None


async def _order_certificate(program: str, config: HttpConfig, settings: DnsSettings, request_pem: bytes) -> bytes:
    is_4 = await legoprogram.is_version_4(program)
    variables = dict(settings.variables)
    if not is_4:
        for name in legoprogram.withheld_variables(settings):
            del variables[name]
        # Version 5 only looks up the account of a key that it is given, so the account has to exist.
        with contextlib.closing(AcmeClient(config.acme, config.acme_key_pem)) as client:
            await asyncio.to_thread(client.log_in)
    with tempfile.TemporaryDirectory(prefix="shoal-lego-", dir=MEMORY) as temporary:
        directory = Path(temporary)
        _write_files(directory, config, request_pem, is_4=is_4)
        environment = {name: os.environ[name] for name in _PROXIES if name in os.environ} | variables
        environment["HOME"] = temporary
        if config.acme.ca_pem:
            environment["LEGO_CA_CERTIFICATES"] = str(directory / "roots.pem")
        argv = [program, *_build_arguments(directory, config, settings, is_4=is_4)]
        output = await legoprogram.run(argv, environment, RUN_S, _RATE_LIMITED)
        if chain_pem := _read_chain(directory):
            return chain_pem
    refused, wait_s = "Could not create client" not in output, retry_after_s(output, time.time())
    raise AcmeError(f"lego: {_extract_failure_reason(output, settings)}", refused=refused, retry_after_s=wait_s)


def retry_after_s(output: str, now_s: float) -> float:
    """lego does not print the header Retry-After, but Let's Encrypt repeats the time in its error. 0 without one."""
    match = _RETRY_AFTER.search(output)
    if match is None:
        return 0.0
    try:
        end = datetime.fromisoformat(f"{match[1]}+00:00")
    except ValueError:
        return 0.0
    return max(end.timestamp() - now_s, 0.0)


def _build_arguments(directory: Path, config: HttpConfig, settings: DnsSettings, *, is_4: bool) -> list[str]:
    flags = [
        *("--accept-tos", f"--server={config.acme.directory}", f"--email={config.acme.email}"),
        *(f"--path={directory}", f"--csr={directory / 'request.pem'}", f"--dns={settings.provider}"),
        *(f"--dns.resolvers={resolver}" for resolver in settings.resolvers),
    ]
    if not settings.checks_propagation:
        flags.append("--dns.disable-cp" if is_4 else "--dns.propagation.disable-ans")
    if is_4:
        return [*flags, "run"]
    # Version 4 does not wait for the resolvers either. They may have cached the record's absence for an hour.
    return ["run", *flags, "--dns.propagation.disable-rns"]


def _write_files(directory: Path, config: HttpConfig, request_pem: bytes, *, is_4: bool) -> None:
    """With a key and no account file, version 4 registers the key, and the CA returns the existing account. Version 5
    would replace that key, so it gets an account file without a registration."""
    email, server = config.acme.email, urlsplit(config.acme.directory).netloc.replace(":", "_")
    account = directory / "accounts" / server / email
    keys = account / "keys" if is_4 else account
    keys.mkdir(parents=True)
    if not is_4:
        fields = {"id": email, "email": email, "keyType": "EC256", "server": config.acme.directory}
        (account / "account.json").write_text(json.dumps(fields))
    key = x509.load_key(config.acme_key_pem)
    (keys / f"{email}.key").write_bytes(
        key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    )
    (directory / "request.pem").write_bytes(request_pem)
    (directory / "roots.pem").write_bytes(config.acme.ca_pem)
    if os.geteuid() == 0:
        for path in (*directory.rglob("*"), directory):
            os.chown(path, User.LEGO, User.LEGO)


def _read_chain(directory: Path) -> bytes:
    paths = (path for path in directory.glob("certificates/*.crt") if not path.name.endswith(".issuer.crt"))
    return next((path.read_bytes() for path in paths if not path.is_symlink()), b"")


def _extract_failure_reason(output: str, settings: DnsSettings) -> str:
    """The last message."""
    reason = _LOG_LINE.split(_COLOR.sub("", output))[-1]
    if quoted := _ERROR_OF_5.findall(reason):
        reason = quoted[-1]
        with contextlib.suppress(ValueError):  # Go has a few escapes that JSON lacks
            reason = json.loads(reason)
    return _hide_credentials(reason, settings)


def _hide_credentials(reason: str, settings: DnsSettings) -> str:
    """A provider may quote them."""
    for name, value in sorted(settings.variables.items(), key=lambda item: -len(item[1])):
        if len(value) >= _CREDENTIAL_CHARACTERS_MIN:
            escaped = json.dumps(value, ensure_ascii=False)[1:-1]
            reason = reason.replace(escaped, f"${name}").replace(value, f"${name}")
    return reason
