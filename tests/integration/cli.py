"""The docker CLI of today, for what people type."""

import json
import os
import subprocess
from pathlib import Path

from lab.paths import TOOLS
from tests.integration.shoald import Api


class Cli:
    def __init__(self, api: Api, home: Path, *begin: str, program: Path = TOOLS / "newer/usr/bin/docker") -> None:
        """`begin`: words that every command begins with."""
        self.program = [str(program), *begin]
        (home / ".docker").mkdir(exist_ok=True)
        plugins = {"cliPluginsExtraDirs": [str(TOOLS / "newer/usr/libexec/docker/cli-plugins")]}
        (home / ".docker/config.json").write_text(json.dumps(plugins))
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(home),
            "TMPDIR": str(home),  # buildx leaves files there
            "DOCKER_HOST": f"unix://{api.path}",
        }

    def __call__(self, *argv: str, stdin: bytes = b"") -> str:
        """What a command says; it must succeed."""
        done = self._run(argv, stdin)
        assert done.returncode == 0, (argv, done.stdout, done.stderr)
        return done.stdout.decode()

    def run_with_stderr(self, *argv: str, stdin: bytes = b"") -> tuple[int, str]:
        """Returns the exit status and the standard error of a command."""
        done = self._run(argv, stdin)
        return done.returncode, done.stderr.decode()

    def _run(self, argv: tuple[str, ...], stdin: bytes) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run(
            [*self.program, *argv], env=self.environment, input=stdin, capture_output=True, timeout=120
        )
