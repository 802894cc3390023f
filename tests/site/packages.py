"""Downloads and unpacks packages of Debian and conda-forge. Nothing is installed on the machine."""

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from lab.paths import LabError
from tests.integration.fresh import KEYS, mirror

RELEASE = "bookworm"
OMITTED = (
    "debconf",
    "dpkg",
    "iproute2",
    "libllvm14",
    "locales",
    "postgresql-client-common",
    "postgresql-common",
    "python3-setuptools",
    "ssl-cert",
)
"""Dependencies that only installation scripts, init scripts or PostgreSQL's JIT compiler use."""


def run(*argv: str | Path, cwd: Path | None = None, env: dict[str, str] | None = None) -> str:
    """Run a command and return its output. Raises LabError with the output if it fails."""
    done = subprocess.run(
        argv, cwd=cwd, env=os.environ | (env or {}), stdin=subprocess.DEVNULL, capture_output=True, text=True
    )
    if done.returncode != 0:
        raise LabError(f"{' '.join(map(str, argv))}: exit {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


class Debian:
    """An apt with its own package lists in `directory`, independent of what the machine has installed."""

    def __init__(self, directory: Path, release: str = RELEASE) -> None:
        self._archives = directory / "archives"
        (self._archives / "partial").mkdir(parents=True)
        (directory / "lists/partial").mkdir(parents=True)
        (directory / "sources.list").write_text(f"deb [signed-by={KEYS}] {mirror()} {release} main\n")
        architecture = run("dpkg", "--print-architecture").strip()
        # apt leaves out what it takes for installed, together with the dependencies of that.
        (directory / "status").write_text(
            "".join(
                f"Package: {name}\nStatus: install ok installed\nVersion: 99:0\nArchitecture: {architecture}\n"
                "Multi-Arch: foreign\n\n"
                for name in OMITTED
            )
        )
        options = {
            "Dir::Etc::sourcelist": directory / "sources.list",
            "Dir::Etc::sourceparts": "/dev/null",
            "Dir::State": directory,
            "Dir::State::Lists": directory / "lists",
            "Dir::State::status": directory / "status",
            "Dir::Cache": directory,
            "Dir::Cache::pkgcache": "pkgcache.bin",
            "APT::Sandbox::User": "root",
            "Acquire::Languages": "none",
            "Acquire::Retries": "3",
        }
        self._apt = ["apt-get", "-q", *(f"-o{name}={value}" for name, value in options.items())]
        run(*self._apt, "update", "--error-on=any")

    def unpack(self, packages: Sequence[str], root: Path) -> None:
        """Unpack the packages and their dependencies into `root`. Installation scripts do not run."""
        plan = run(*self._apt, "install", "--simulate", "--no-install-recommends", *packages)
        names = [line.split()[1] for line in plan.splitlines() if line.startswith("Inst ")]
        run(*self._apt, "download", *names, cwd=self._archives)
        for name in names:
            (archive,) = self._archives.glob(f"{name}_*.deb")
            run("dpkg-deb", "--extract", archive, root)


def has_micromamba() -> bool:
    return shutil.which("micromamba") is not None


def install_conda(name: str, directory: Path, prefix: Path) -> None:
    """Install a conda-forge package into `prefix`. `directory` holds the downloads."""
    create = ("create", "--yes", "--root-prefix", directory / "mamba", "--prefix", prefix)
    run("micromamba", *create, "--override-channels", "-c", "conda-forge", name, env={"MAMBA_REGISTER_ENVS": "false"})


def copy_conda_program(name: str, directory: Path, target: Path) -> None:
    """Copy the program of a conda-forge package to `target`. `directory` holds the downloads."""
    prefix = directory / name
    install_conda(name, directory, prefix)
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(prefix / "bin" / name, target)
