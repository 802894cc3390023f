"""Runs `docker stack`, whose reading of compose files is the true one, against this machine's daemon."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from pathlib import Path

import base
from api.errors import Cancelled, InvalidArgument, NotFound, Unavailable

DEPLOY_S = 300.0
POLL_S = 0.1
"""How soon a cancellation is noticed."""
BECOME = Path(base.__file__).with_name("runas.py")


def docker_program() -> str:
    """Raises NotFound."""
    if (found := shutil.which("docker")) is None:
        raise NotFound("the docker CLI is needed for this, and is not in the PATH")
    return found


def stack(
    socket: Path,
    arguments: Sequence[str],
    text: str | None = None,
    user: int | None = None,
    cancelled: threading.Event | None = None,
) -> str:
    """Run `docker stack` and return its output.

    Args:
        text: a compose file for `-c -`. Its writer may be somewhere else, so the command runs in an empty directory,
            without the logins and the environment of this machine's user.
        user: the command runs as this user, who may use the socket. A compose file can name files of this machine as
            secrets and configs, and root could read them all.
        cancelled: another thread sets it to kill the command.

    Raises InvalidArgument with the CLI's complaint, NotFound without a docker CLI, Unavailable after `DEPLOY_S`,
    Cancelled.
    """
    docker = docker_program()
    with tempfile.TemporaryDirectory(prefix="shoald-stack-") as empty, tempfile.TemporaryFile() as stdin:
        stdin.write((text or "").encode())  # a file, because `communicate` cannot resume writing after a timeout
        stdin.seek(0)
        foreign = text is not None
        command = [docker, "stack", *arguments]
        if user is not None:
            os.chown(empty, user, user)
            command = [sys.executable, "-I", "-S", str(BECOME), str(user), *command]
        environment = {"PATH": os.environ.get("PATH", os.defpath), "HOME": empty} if foreign else dict(os.environ)
        environment = {name: value for name, value in environment.items() if not name.startswith("DOCKER_TLS")}
        with subprocess.Popen(
            command,
            env={**environment, "DOCKER_HOST": f"unix://{socket}", "DOCKER_CONTEXT": ""},
            cwd=empty if foreign else None,
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            errors="replace",
        ) as process:
            try:
                output, errors = _wait(process, f"docker stack {arguments[0]}", cancelled)
            finally:
                process.kill()
    if process.returncode:
        raise InvalidArgument(errors.strip() or f"docker stack {arguments[0]} exited with {process.returncode}")
    return output


def _wait(process: subprocess.Popen[str], name: str, cancelled: threading.Event | None) -> tuple[str, str]:
    """The stdout and stderr of the process, once it has exited."""
    deadline = time.monotonic() + DEPLOY_S
    while time.monotonic() < deadline:
        if cancelled is not None and cancelled.is_set():
            raise Cancelled(f"{name} was cancelled")
        with contextlib.suppress(subprocess.TimeoutExpired):
            return process.communicate(timeout=POLL_S)
    raise Unavailable(
        f"{name} did not finish within {DEPLOY_S:g} s: it may be waiting for a registry, or for a file that the "
        "compose file names"
    )
