"""Which jobs of the rotation have not passed since their packages changed.

tests/areas.toml names the tests of each package. tests/passed.json has a digest of the source with which each job has
last passed. Digests need no history, so they show a change of any number of commits, also in a shallow clone. They are
kept by job, because the jobs of one package are in several shares, and may not fit into one run.
"""

import hashlib
import json
import tomllib
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from daemon.version import STAMP
from tests.runner.catalog import ROOT, file_of
from tests.runner.schedule import Job

AREAS_FILE = ROOT / "tests/areas.toml"
PASSED_FILE = ROOT / "tests/passed.json"
DIGEST_LENGTH = 12

Areas = Mapping[str, tuple[str, ...]]
"""By package, the beginnings of its jobs' names."""


class Changes:
    """Reads the source once, so that an edit during a run does not count as tested."""

    def __init__(self, jobs: Sequence[Job], areas: Areas, passed: Mapping[str, str], root: Path = ROOT) -> None:
        self._jobs, self._areas, self._passed = jobs, areas, passed
        packages = {package: _digest_files(root, _list_files(root, package, areas)) for package in areas}
        self._digests = {}
        for job in jobs:
            if covered := [packages[package] for package in sorted(areas) if job.name.startswith(areas[package])]:
                own_files = _digest_files(root, {file_of(function) for function in job.functions})
                self._digests[job.name] = _digest(" ".join([own_files, *covered]).encode())

    def list_due(self) -> list[list[Job]]:
        """Returns for each package its jobs that have not passed with the present source."""
        due = [job for job in self._jobs if self._digests.get(job.name) != self._passed.get(job.name)]
        return [[job for job in due if job.name.startswith(tests)] for tests in self._areas.values()]

    def with_passed(self, jobs: Iterable[Job]) -> dict[str, str]:
        """Returns the new contents of tests/passed.json. A part of a job does not count."""
        whole = {(job.name, job.functions, job.tier) for job in self._jobs}
        passed = {name: digest for name, digest in self._passed.items() if name in self._digests}
        for job in jobs:
            if (job.name, job.functions, job.tier) in whole and job.name in self._digests:
                passed[job.name] = self._digests[job.name]
        return passed


def _list_files(root: Path, directory: str, packages: Collection[str]) -> Iterator[str]:
    for path in (root / directory).glob("*"):
        name = f"{directory}/{path.name}"
        # These differ between two copies of one commit.
        if path.name == "__pycache__" or path.name.startswith(".") or path == root / STAMP:
            continue
        if path.is_file():
            yield name
        elif name not in packages:
            yield from _list_files(root, name, packages)


def _digest_files(root: Path, names: Iterable[str]) -> str:
    lines = [f"{name} {_digest((root / name).read_bytes())}" for name in sorted(names)]
    return _digest("\n".join(lines).encode())


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:DIGEST_LENGTH]


def read_areas() -> Areas:
    rows = tomllib.loads(AREAS_FILE.read_text())
    return {package: tuple(f"tests/{test}" for test in tests) for package, tests in rows.items()}


def read_passed() -> dict[str, str]:
    return dict(json.loads(PASSED_FILE.read_text()))


def write_passed(passed: Mapping[str, str]) -> None:
    PASSED_FILE.write_text(json.dumps(passed, indent=1, sort_keys=True) + "\n")
