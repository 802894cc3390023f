"""Reaches a daemon as the docker CLI does, with `ssh HOST docker system dial-stdio`, but over one SSH connection.

The first `ssh` becomes the master of the others (ControlMaster). The docker commands that we start find an `ssh` in
their PATH that uses the same master. If ssh_config shares connections, its master is used, and outlives the
command.
"""

import contextlib
import os
import shlex
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from urllib.parse import SplitResult, unquote, urlsplit

from api.client import sshconfig
from api.client.target import Target
from api.errors import NotFound

IDLE_S: Final = 60
"""After that, the master of a killed command exits."""
EXIT_S: Final = 2.0
_SESSION_LIMIT: Final = ("mux_client_request_session", "ControlSocket ")
"""Above the server's MaxSessions, ssh prints these lines and logs in again."""


class SshTransport:
    def __init__(self, target: Target) -> None:
        """Raises NotFound without an SSH client."""
        if (program := shutil.which("ssh")) is None:
            raise NotFound(f"cannot reach the daemon at {target.name}: ssh is not in the PATH")
        url = target.url
        self._directory = Path(tempfile.mkdtemp(prefix="shoal-", dir="/tmp"))  # a socket's path must be short
        program, self._host = os.path.abspath(program), _host_of(url.netloc)
        self._borrowed: list[str] = []
        if target.login_like:
            model = _host_of(urlsplit(target.login_like).netloc)
            self._borrowed = sshconfig.borrow_login(program, self._host, model, has_user=bool(url.username))
        self._destination = [*([] if target.may_prompt else ["-oBatchMode=yes"]), *self._borrowed, *_arguments_for(url)]
        if (control := sshconfig.find_shared_control(program, self._destination)) is not None:
            self._ssh, self._control = [program], control
        else:
            self._ssh = [program, "-o", f"ControlPath={self._directory}/%C"]
            self._control = ["ControlMaster=auto", f"ControlPersist={IDLE_S}"]
        daemon = ["--host", f"unix://{unquote(url.path)}"] if url.path.strip("/") else []
        self.command = shlex.join(["docker", *daemon, "system", "dial-stdio"])
        """On the host, it connects its standard streams to the daemon."""
        self._errors = self._directory / "errors"
        self._processes: list[subprocess.Popen[bytes]] = []
        self._lock = threading.Lock()
        self._is_closed = False

    def command_line(self, remote: str) -> list[str]:
        """Runs a command line on the host, over the same connection."""
        options = [*self._control, "ConnectTimeout=30", "ServerAliveInterval=15"]
        options += ["RemoteCommand=none", "ClearAllForwardings=yes"]  # the user's settings for interactive logins
        return [*self._ssh, "-T", *(f"-o{option}" for option in options), *self._destination, remote]

    def connect(self) -> socket.socket:
        command = self.command_line(self.command)
        with self._lock, self._errors.open("ab") as errors:
            if self._is_closed:
                raise ConnectionAbortedError("the client is closed")
            ours, theirs = socket.socketpair()
            self._processes = [process for process in self._processes if process.poll() is None]
            if not self._processes:
                errors.truncate(0)
            with theirs, _without_interrupts():
                self._processes.append(
                    subprocess.Popen(command, stdin=theirs.fileno(), stdout=theirs.fileno(), stderr=errors)
                )
        return ours

    def failure(self) -> str:
        """What ssh, or the remote command, has printed."""
        with contextlib.suppress(subprocess.TimeoutExpired, IndexError):
            self._processes[-1].wait(0.2)
        lines = self._errors.read_text(errors="replace").splitlines() if self._errors.exists() else []
        distinct = dict.fromkeys(line for line in lines if not line.startswith(_SESSION_LIMIT))
        return " ".join(" ".join(distinct).split())[-2000:]

    def environment(self, base: dict[str, str]) -> dict[str, str]:
        wrapper = self._directory / "bin/ssh"
        if not wrapper.exists():
            wrapper.parent.mkdir()
            lines = ["#!/bin/sh", f'exec {shlex.join(self._ssh)} -oControlMaster=no "$@"', ""]
            if self._borrowed:  # only for this host, because git may run this ssh too
                pattern, options = shlex.quote(f" -- {self._host} "), shlex.join(self._borrowed)
                lines.insert(1, f'case " $* " in *{pattern}*) set -- {options} "$@" ;; esac')
            wrapper.write_text("\n".join(lines))
            wrapper.chmod(0o700)
        return base | {"PATH": os.pathsep.join([str(wrapper.parent), base.get("PATH", os.defpath)])}

    def close(self) -> None:
        with self._lock:  # another thread may be connecting, and its ssh would outlive the command
            self._is_closed = True
        if any(entry.is_socket() for entry in self._directory.iterdir()):
            with contextlib.suppress(subprocess.TimeoutExpired):
                command = [*self._ssh, "-O", "exit", *self._destination]
                subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=EXIT_S, check=False)
        for process in self._processes:
            process.terminate()  # at a password prompt, ssh then restores the terminal
        for process in self._processes:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(EXIT_S)
            process.kill()
            process.wait()
        shutil.rmtree(self._directory, ignore_errors=True)


def renew_shared_login(url: str) -> None:
    """A master of ssh_config keeps the groups of its login. So it takes no new sessions, while its open ones go on."""
    if program := shutil.which("ssh"):
        sshconfig.run(program, ["-O", "stop", *_arguments_for(urlsplit(url))])


def _arguments_for(url: SplitResult) -> list[str]:
    return [
        *(["-l", unquote(url.username)] if url.username else []),
        *(["-p", str(url.port)] if url.port else []),
        *("--", _host_of(url.netloc)),
    ]


@contextlib.contextmanager
def _without_interrupts() -> Iterator[None]:
    """A child inherits the mask. Ctrl-C reaches ssh too, which must stay for the command's clean-up. It cannot have
    its own session, because it may ask for a password."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _host_of(netloc: str) -> str:
    """In its own case, unlike `hostname`: the patterns of ssh_config are matched against it."""
    address = netloc.rpartition("@")[2]
    return address[1:].partition("]")[0] if address.startswith("[") else address.partition(":")[0]
