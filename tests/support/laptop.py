"""A user's machine with an SSH key, the docker CLI and `shoal`, and no daemon."""

from __future__ import annotations

import json
import subprocess
import sys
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
