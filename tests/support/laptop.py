"""A user's machine with an SSH key, the docker CLI and `shoal`, and no daemon."""

import json
import os
import subprocess
import sys
import termios
import time
from collections.abc import Sequence
from pathlib import Path

from lab.paths import NEWER, newer

SHOAL = str(Path(sys.executable).with_name("shoal"))


class Laptop:
    def __init__(self, directory: Path, network_of: int) -> None:
        """`network_of`: a process in its network namespace."""
        self.directory = directory
        for name in ("bin", "docker"):
            (directory / name).mkdir(parents=True)
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "key"], check=True)
        self.public_key = (directory / "key.pub").read_text()
        settings = [f"IdentityFile {directory}/key", f"UserKnownHostsFile {directory}/known"]
        (directory / "ssh_config").write_text(
            "\n".join([*settings, "StrictHostKeyChecking accept-new", "BatchMode yes"])
        )
        (directory / "bin/ssh").write_text(f'#!/bin/sh\nexec /usr/bin/ssh -F {directory}/ssh_config "$@"\n')
        (directory / "bin/ssh").chmod(0o755)
        plugins = {"cliPluginsExtraDirs": [str(NEWER / "usr/libexec/docker/cli-plugins")]}
        (directory / "docker/config.json").write_text(json.dumps(plugins))
        path = f"{directory}/bin:{newer('docker').parent}:/usr/sbin:/usr/bin:/sbin:/bin"
        self.environment = {"PATH": path, "DOCKER_CONFIG": f"{directory}/docker", "HOME": str(directory)}
        without_daemon = 'mount -t tmpfs tmpfs /run && exec "$@"'
        self._enter = ["nsenter", "-t", str(network_of), "--net", "unshare", "--mount", "sh", "-c", without_daemon, "-"]

    def become_ordinary_user(self) -> None:
        """Later commands run as `nobody`. It may read every file, because the checkout may be in root's home."""
        subprocess.run(["chown", "-R", "65534:65534", self.directory], check=True)
        reading = [f"--{kind}=+dac_read_search" for kind in ("inh-caps", "ambient-caps")]
        identity = ["--reuid=65534", "--regid=65534", "--clear-groups", "--securebits=+no_setuid_fixup"]
        self._enter += ["setpriv", *identity, *reading]

    def command(self, words: Sequence[str]) -> list[str]:
        return [*self._enter, *words]

    def run(self, *words: str, status: int = 0, timeout_s: float = 200) -> str:
        """Its stdout, then its stderr."""
        done = subprocess.run(
            self.command(words),
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout_s,
        )
        text = done.stdout + done.stderr
        assert done.returncode == status, text
        assert "Traceback" not in text, text
        return text

    def shoal(self, *words: str, status: int = 0, timeout_s: float = 200) -> str:
        return self.run(SHOAL, *words, status=status, timeout_s=timeout_s)

    def shoal_with_password(self, password: str, *words: str, status: int = 0) -> str:
        """On a terminal. Types the password whenever the echo is off."""
        keyboard, terminal = os.openpty()
        with (self.directory / "output").open("w+") as output:
            command = self.command([SHOAL, *words])
            files = {"stdin": terminal, "stdout": output, "stderr": output}
            process = subprocess.Popen(
                command, cwd=self.directory, env=self.environment, start_new_session=True, **files
            )
            typed = 0
            while process.poll() is None:
                asked = Path(output.name).read_text().count("sudo password of")
                if asked > typed and not termios.tcgetattr(terminal)[3] & termios.ECHO:
                    os.write(keyboard, f"{password}\n".encode())
                    typed += 1
                time.sleep(0.1)
            text = Path(output.name).read_text()
        os.close(keyboard)
        os.close(terminal)
        assert process.returncode == status, text
        assert password not in text
        return text
