"""Runs this manager's `lego` as an unprivileged user, and finds out what it supports."""

import asyncio
import contextlib
import mmap
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence
from typing import Any, Final

from base.programs import quote_last_line
from base.unprivileged import User
from manager.httpproxy.dnssettings import DnsSettings

MEMORY: Final = "/dev/shm"
HELP_S: Final = 10.0
POLL_S: Final = 0.5
INSTALL: Final = "Put a release from https://github.com/go-acme/lego/releases into /usr/local/bin on every manager"
MISSING: Final = f"lego is not installed. {INSTALL}, or for some providers: sudo apt install lego"
_PROVIDER_PACKAGES: Final = b"/providers/dns/"
_SAFE_SETTINGS: Final = ("LEGO_DISABLE_CNAME_SUPPORT", "LEGO_EXPERIMENTAL_DNS_TCP_ONLY", "LEGO_DNS_TIMEOUT")


class LegoFailed(Exception):
    """It could not be started."""


async def run(
    argv: Sequence[str], environment: Mapping[str, str], timeout_s: float, stop_at: re.Pattern[str] | None = None
) -> str:
    """Returns its output, or only the first line that matches `stop_at`: lego is then ended. Raises LegoFailed, and
    subprocess.TimeoutExpired with the output."""
    user: dict[str, Any] = {"user": User.LEGO, "group": User.LEGO, "extra_groups": []} if os.geteuid() == 0 else {}
    environment = {**environment, "PATH": os.defpath}
    with tempfile.TemporaryFile(dir=MEMORY) as output:
        try:
            # uvloop's subprocesses cannot change the user.
            process = subprocess.Popen(  # noqa: ASYNC220
                argv, env=environment, cwd="/", stdin=subprocess.DEVNULL, stdout=output, stderr=output, **user
            )
        except OSError as error:
            raise LegoFailed(f"cannot run {argv[0]}: {error.strerror}") from None
        try:
            return await asyncio.to_thread(_wait, process, output.fileno(), timeout_s, stop_at)
        finally:
            process.kill()
            await asyncio.to_thread(process.wait)


def _wait(process: subprocess.Popen[bytes], output: int, timeout_s: float, stop_at: re.Pattern[str] | None) -> str:
    deadline = time.monotonic() + timeout_s
    while True:
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(POLL_S)
        has_ended = process.returncode is not None
        # lego writes at the file's offset, so reading must not move it.
        text = os.pread(output, os.fstat(output).st_size, 0).decode(errors="replace")
        if has_ended:
            return text
        if stop_at is not None and (line := next(filter(stop_at.search, text.split("\n")[:-1]), None)):
            return line
        if time.monotonic() >= deadline:
            raise subprocess.TimeoutExpired(process.args, timeout_s, text)


async def is_version_4(program: str) -> bool:
    """Version 5 has moved the flags to the commands. Debian's builds print no version number. Raises as `run`."""
    return "--accept-tos" in await run([program, "--help"], {}, HELP_S)


def withheld_variables(settings: DnsSettings) -> list[str]:
    """The variables that version 5 must not get. It reads each of its flags from one, also those for hooks, so a
    secret could run programs on the manager."""
    return [name for name in settings.variables if name.startswith("LEGO_") and name not in _SAFE_SETTINGS]


async def why_unusable(settings: DnsSettings) -> str:
    """What is wrong with these settings for this manager's lego; empty if nothing is known."""
    program = shutil.which("lego")
    if program is None:
        return MISSING
    try:
        is_4 = await is_version_4(program)
        # Version 4 creates its directory for every command, unless it exists.
        flags = ["--path=/"] if is_4 else []
        help_text = await run([program, *flags, "dnshelp", "-c", settings.provider], {}, HELP_S)
        is_left_out = is_4 and await asyncio.to_thread(_is_left_out, program, settings.provider)
    except subprocess.TimeoutExpired as error:
        return f"cannot check lego: it did not finish within {error.timeout:g} s{quote_last_line(error.output)}"
    except (LegoFailed, OSError) as error:
        return f"cannot check lego: {error}"
    if is_left_out or "is not yet supported" in help_text:
        return f"{program} has no DNS provider {settings.provider}. Check the name. {INSTALL}"
    if "Configuration for" not in help_text:
        return f"cannot check lego: its help for {settings.provider} is {help_text.strip()[:200]!r}"
    # Providers accept some names that their help omits, so a single known one is enough.
    own = [name for name in settings.variables if not name.startswith("LEGO_")]
    if own and not any(f'"{name}"' in help_text for name in own):
        return (
            f"{program} lists none of the secret's variables for {settings.provider}. "
            f"See lego dnshelp -c {settings.provider}, or use a newer lego"
        )
    if not is_4 and withheld_variables(settings):
        return f"lego does not get these variables: {', '.join(withheld_variables(settings))}"
    return ""


def _is_left_out(program: str, provider: str) -> bool:
    """Debian builds lego without many providers, but keeps their help. A Go program names the packages in it."""
    with open(program, "rb") as file:
        if file.read(4) != b"\x7fELF":
            return False
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            package = _PROVIDER_PACKAGES + provider.replace("-", "").encode()
            return content.find(_PROVIDER_PACKAGES) >= 0 and content.find(package + b".") < 0
