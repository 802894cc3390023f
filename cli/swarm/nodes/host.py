"""Runs commands as root on a host, and reaches its daemon, over one SSH connection."""

import contextlib
import getpass
import shlex
import socket
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from typing import Final, Self
from urllib.parse import urlsplit

from api.client.client import Client
from api.client.ssh import SshTransport
from api.client.target import Target
from api.errors import Forbidden, Unavailable, Upstream
from api.rules.network.sshaddress import parse_destination
from base.hostsocket import DEFAULT_HOST
from cli import output

SOCKET: Final = DEFAULT_HOST.removeprefix("unix://")
SSH_FAILED: Final = 255
ERROR_LINES: Final = 12
_PRELUDE: Final = "set -eu; export LC_ALL=C PATH=$PATH:/usr/sbin:/sbin:/usr/lib/shoal/python/bin\n"
"""A host may have no `python3` but that of the package. So programs for it must run on Python 3.11 and later."""
_PADDING: Final = b"." * 16384 + b"\nend-of-padding\n"
"""Follows the password, because sudo-rs 0.2.5 reads 8 KiB with it, and discards the rest of them."""
_SKIP_PADDING: Final = 'while read -r line && [ "$line" != end-of-padding ]; do :; done; exec "$@"'
_RELAY: Final = """
import os, socket, sys, threading
daemon = socket.socket(socket.AF_UNIX)
try:
    daemon.connect(sys.argv[1])
except OSError as error:
    sys.exit(error.strerror)
def send():
    while data := os.read(0, 65536):
        daemon.sendall(data)
    daemon.shutdown(socket.SHUT_WR)
threading.Thread(target=send, daemon=True).start()
while data := daemon.recv(65536):
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()
"""
"""In place of `docker system dial-stdio`: a worker needs no docker CLI, and every node has Python."""


class _Relay(SshTransport):
    """Sends sudo's password before each request stream."""

    password = b""

    def connect(self) -> socket.socket:
        stream = super().connect()
        stream.sendall(self.password)
        return stream


class Host:
    """A context manager. Entering it logs in, and raises Unavailable or Forbidden."""

    def __init__(self, address: str) -> None:
        self.name = parse_destination(address)
        self.url = f"ssh://{self.name}{SOCKET}"
        self.hostname = urlsplit(self.url).hostname or ""
        self.user = ""
        self.ssh_address = ""
        """The host's end of the SSH connection."""
        self.ssh_client = ""
        """The other end, as the host sees it."""
        self._ssh = _Relay(Target(self.url))
        self._sudo: list[str] = []
        self.daemon = Client(Target(self.url), transport=self._ssh)

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as on_failure:
            on_failure.enter_context(self.daemon)
            self._become_root()
            relay = ["sh", "-c", _PRELUDE + 'exec python3 -I -c "$@"', "sh", _RELAY, SOCKET]
            self._ssh.command = shlex.join([*self._sudo, *relay])
            on_failure.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.daemon.__exit__()

    def _become_root(self) -> None:
        script = 'echo "$(id -u) $(id -un) ${SSH_CONNECTION:-- - - -}"'
        *greeting, line = self.run(script, what="log in").splitlines()
        if greeting:  # it would also precede each response of the daemon
            raise Unavailable(
                f"the shell of {self.name} prints text at each login ({greeting[0]!r}). Make its start-up file, such "
                "as .bashrc, print nothing for commands without a terminal"
            )
        uid, self.user, self.ssh_client, _, self.ssh_address, _ = line.split()
        output.logins_as_root.add(uid == "0")
        if uid == "0":
            return
        self._sudo = ["sudo", "-n"]
        if self._run_remote_command(["true"]).returncode == 0:
            return
        if not sys.stdin.isatty():
            raise Forbidden(f"{self.user} cannot use sudo on {self.name} without a password. Use a terminal, or root")
        self._sudo = ["sudo", "-k", "-S", "-p", ""]
        self._ssh.password = getpass.getpass(f"sudo password of {self.name}: ").encode() + b"\n"
        if (done := self._run_remote_command(["true"])).returncode:
            raise Forbidden(f"{self.user} cannot use sudo on {self.name}: {_last_lines(done)}")
        # Only now: after a wrong password, sudo would count the padding as further attempts.
        self._ssh.password += _PADDING
        self._sudo += ["sh", "-c", _SKIP_PADDING, "sh"]

    def run(self, script: str, *arguments: str, what: str, stdin: bytes = b"") -> str:
        """The output of a shell script. `what` continues "failed to". Raises Unavailable or Upstream."""
        done = self.attempt_script(script, *arguments, stdin=stdin)
        if done.returncode:
            raise Upstream(f"failed to {what} on {self.name}: {_last_lines(done)}")
        return done.stdout.decode(errors="replace")

    def attempt_script(self, script: str, *arguments: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        """Raises Unavailable if ssh fails."""
        return self._run_remote_command(["sh", "-c", _PRELUDE + script, "sh", *arguments], stdin)

    def _run_remote_command(self, words: Sequence[str], data: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        command = self._ssh.command_line(shlex.join([*self._sudo, *words]))
        with tempfile.TemporaryFile() as errors:  # a new master connection would keep a pipe open
            sent = self._ssh.password + data
            done = subprocess.run(command, input=sent, stdout=subprocess.PIPE, stderr=errors, check=False)
            errors.seek(0)
            done.stderr = errors.read()
        if done.returncode == SSH_FAILED:
            raise Unavailable(f"cannot reach {self.name} by SSH: {_last_lines(done)}")
        return done


def _last_lines(done: subprocess.CompletedProcess[bytes]) -> str:
    lines = (done.stderr or done.stdout).decode(errors="replace").strip().splitlines()
    return "\n  ".join(lines[-ERROR_LINES:]) or f"exit status {done.returncode}"
