"""Runs `shoal deploy` and `shoal run` as a user does, in a project's directory."""

import contextlib
import json
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from lab.paths import NEWER, newer
from tests.integration.cli import Cli
from tests.integration.shoald import Api
from tests.support.laptop import SHOAL

HIDE_COMPOSE = """
for plugins in /usr/lib*/docker/cli-plugins /usr/local/lib*/docker/cli-plugins; do
    if [ -d "$plugins" ]; then mount -t tmpfs none "$plugins"; fi
done
"""
INSTALL_COMPOSE = f"""{HIDE_COMPOSE}
mount -t overlay none -o lowerdir={(NEWER / "usr/libexec").resolve()}:/usr/libexec /usr/libexec
"""
"""Both are scripts for a mount namespace of its own. They change the system's directories of Docker's plugins."""


@contextlib.contextmanager
def docker_with_compose() -> Iterator[Path]:
    """A directory for the PATH, whose `docker` finds Compose for any user and without a home directory."""
    with tempfile.TemporaryDirectory() as name:
        (directory := Path(name)).chmod(0o755)
        # Copies, because other users may be unable to enter the clone.
        cli = shutil.copy(newer("docker"), directory / "cli")
        plugins = {
            "cliPluginsExtraDirs": [
                str(shutil.copytree(NEWER / "usr/libexec/docker/cli-plugins", directory / "plugins"))
            ]
        }
        (directory / "config.json").write_text(json.dumps(plugins))
        (directory / "docker").write_text(f'#!/bin/sh\nDOCKER_CONFIG={directory} exec {cli} "$@"\n')
        (directory / "docker").chmod(0o755)
        yield directory


class Project:
    def __init__(self, api: Api, directory: Path) -> None:
        self.docker = Cli(api, directory)
        self.directory = directory / "project"
        self.environment = self.docker.environment
        self.environment["PATH"] = f"{newer('docker').parent}:{self.environment['PATH']}"
        self.program = SHOAL
        self.prefix: list[str] = []
        """A command that runs `shoald`, such as `nsenter`."""

    def write(self, files: Mapping[str, str]) -> None:
        for name, text in files.items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text(text)

    def replace(self, name: str, old: str, new: str) -> None:
        text = (self.directory / name).read_text()
        assert old in text
        self.write({name: text.replace(old, new)})

    def shoald(self, *words: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        command = [*self.prefix, self.program, *words]
        try:
            return subprocess.run(
                command, cwd=self.directory, env=self.environment, input=stdin, capture_output=True, timeout=180
            )
        except subprocess.TimeoutExpired as error:
            # Its message lacks the output, which says what the command was waiting for.
            error.add_note(((error.stdout or b"") + (error.stderr or b"")).decode(errors="replace"))
            raise

    def deploy(self, *words: str, status: int = 0) -> str:
        return self.command("deploy", *words, status=status)

    def command(self, *words: str, status: int = 0) -> str:
        """Its stdout, then its stderr."""
        done = self.shoald(*words)
        output = (done.stdout + done.stderr).decode()
        assert done.returncode == status, output
        assert "Traceback" not in output, output
        return output

    def run(self, *words: str) -> str:
        done = self.shoald("run", *words)
        assert (done.returncode, done.stderr) == (0, b""), done
        return done.stdout.decode()
