"""Runs the trial's commands on the user's machine, apart from their own swarms and docker contexts."""

import json
import os
import subprocess
import sys
from pathlib import Path

from api.client.target import config_directory, docker_config
from api.errors import NotFound, Upstream

ERROR_LINES = 30
_OWN_PREFIXES = ("DOCKER_", "COMPOSE_", "BUILDX_", "BUILDKIT_", "SITE_HOST")
"""The user's variables could send a command to their production swarm, or change the project."""
_PROGRAMS = (
    "shoal --version",
    "docker --version",
    "docker compose version",
    "docker buildx version",
    "ssh -V",
    "curl --version",
    "openssl version",
)


class Shell:
    def __init__(self, directory: Path) -> None:
        """`directory`: an empty one that only the user can read. Commands have it in `$TRIAL`."""
        self.directory = directory
        for name in ("bin", "docker", "project"):
            (directory / name).mkdir()
        (directory / "bin/shoal").symlink_to(Path(sys.executable).with_name("shoal"))
        plugins = [*docker_config().get("cliPluginsExtraDirs", []), str(config_directory().absolute() / "cli-plugins")]
        (directory / "docker/config.json").write_text(json.dumps({"cliPluginsExtraDirs": plugins}))
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith(_OWN_PREFIXES)}
        self.environment |= {
            "TRIAL": str(directory),
            "DOCKER_CONFIG": str(directory / "docker"),
            "XDG_CACHE_HOME": str(directory / "cache"),
            "PATH": os.pathsep.join([str(directory / "bin"), *os.get_exec_path()]),
            "PYTHONUNBUFFERED": "1",
        }

    def run(self, script: str, *, status: int = 0, is_quiet: bool = False) -> str:
        """Returns the output. Raises Upstream with its end, unless the script exits with `status`."""
        lines = []
        with subprocess.Popen(
            ["bash", "-ec", script],
            cwd=self.directory / "project",
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            errors="replace",
        ) as process:
            assert process.stdout is not None
            for line in process.stdout:
                lines.append(line)
                if not is_quiet:
                    print(f"    {line.rstrip()}", flush=True)
        if process.returncode != status:
            raise Upstream(f"{''.join(lines[-ERROR_LINES:])}exit status {process.returncode}, expected {status}")
        return "".join(lines)

    def describe_programs(self) -> str:
        """Returns the versions of those that the trial needs. Raises NotFound."""
        versions = []
        for command in _PROGRAMS:
            try:
                versions.append(self.run(command, is_quiet=True).partition("\n")[0].partition(" (")[0].strip())
            except Upstream as error:
                raise NotFound(f"`{command}` has to work on this machine: {error.message}") from None
        return "; ".join(versions)
