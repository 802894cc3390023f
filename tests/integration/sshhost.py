"""An OpenSSH server on the host that a test's shoald runs on, and a client that trusts it."""

import contextlib
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from lab.paths import TOOLS, base_environment, newer, tool_environment
from tests.integration.shoald import Api
from tests.support.waiting import DEADLINE_S

SSHD = TOOLS / "root/usr/sbin/sshd"
PORT = 2222

# Its own user, its directory and root's entry are those of a host on which the package is installed. The
# machine's .bashrc may take locks, which a login that is killed would leave behind.
_ENTER = """
set -e
cp /etc/passwd "$1/passwd"
grep -q ^sshd: "$1/passwd" || echo 'sshd:x:105:65534::/run/sshd:/usr/sbin/nologin' >>"$1/passwd"
echo 'root:*:19000:0:99999:7:::' >"$1/shadow"
mount --bind "$1/passwd" /etc/passwd
mount --bind "$1/shadow" /etc/shadow
[ ! -e /root/.bashrc ] || mount --bind /dev/null /root/.bashrc
mount -t tmpfs tmpfs /run
mkdir /run/sshd
exec "$0" -D -e -f "$1/sshd_config"
"""


class SshHost:
    """What `docker -H ssh://` needs on both sides."""

    def __init__(self, api: Api, directory: Path, *server_settings: str) -> None:
        self.api = api
        self._directory = directory
        self._enter = ["nsenter", "-t", str(api.pid), "--net"]
        for name in ("host", "user"):
            command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(directory / name)]
            subprocess.run(command, check=True, timeout=DEADLINE_S)
        key = " ".join((directory / "host.pub").read_text().split()[:2])
        (directory / "known").write_text(f"[localhost]:{PORT} {key}\n")
        remote = {"PATH": f"{newer('docker').parent}:/usr/bin:/bin", "DOCKER_HOST": f"unix://{api.path}"}
        self._write(
            "sshd_config",
            f"ListenAddress 127.0.0.1:{PORT}",
            f"HostKey {directory}/host",
            f"AuthorizedKeysFile {directory}/user.pub",
            "StrictModes no",  # the keys lie below /tmp
            "Subsystem sftp internal-sftp",
            *server_settings,
            "SetEnv " + " ".join(f"{name}={value}" for name, value in remote.items()),
        )
        self._write(
            "ssh_config", f"IdentityFile {directory}/user", f"UserKnownHostsFile {directory}/known", "BatchMode yes"
        )
        # The docker CLI runs the `ssh` of its PATH, which reads root's own settings.
        (directory / "bin").mkdir()
        self._write("bin/ssh", "#!/bin/sh", f'exec /usr/bin/ssh -F {directory}/ssh_config "$@"')
        (directory / "bin/ssh").chmod(0o755)

    def _write(self, name: str, *lines: str) -> None:
        (self._directory / name).write_text("".join(f"{line}\n" for line in lines))

    @contextlib.contextmanager
    def serving(self) -> Iterator[None]:
        """All of the server ends with the block."""
        apart = ["unshare", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child", "--mount-proc"]
        command = [*self._enter, *apart, "sh", "-c", _ENTER, str(SSHD), str(self._directory)]
        log = self._directory / "log"
        with log.open("wb") as told:
            server = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=told, env=tool_environment())
        try:
            deadline = time.monotonic() + DEADLINE_S
            while "Server listening" not in log.read_text():
                assert server.poll() is None, log.read_text()
                assert time.monotonic() < deadline, log.read_text()
                time.sleep(0.05)
            yield
        finally:
            server.kill()
            server.wait()

    def logins(self) -> int:
        """The number of SSH connections so far."""
        return (self._directory / "log").read_text().count("Accepted publickey")

    def docker(self, *args: str, data: bytes = b"", path: str = "") -> subprocess.CompletedProcess[bytes]:
        """A recent docker CLI. `path`: the engine's socket, where the remote side's DOCKER_HOST shall not count."""
        environment = base_environment()
        environment["PATH"] = f"{self._directory / 'bin'}:{environment['PATH']}"
        environment.pop("DOCKER_API_VERSION", None)
        command = [*self._enter, str(newer("docker")), "-H", f"ssh://root@localhost:{PORT}{path}", *args]
        return subprocess.run(
            command, input=data, capture_output=True, env=environment, timeout=DEADLINE_S, check=False
        )
