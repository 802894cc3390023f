"""Shared by the tests of doctor."""

import json
import subprocess
import sys
import time
from collections.abc import Iterator

import pytest

from tests.integration.shoald import Api, running

LIMIT_S = 45.0
"""Detects a check that hangs. The command takes up to 10 s on an idle machine, and over 15 s beside other tests."""


@pytest.fixture
def api() -> Iterator[Api]:
    with running() as found:
        yield found


def inside(api: Api) -> list[str]:
    return ["nsenter", "-t", str(api.pid), "-n", "-m", "-p"]


def doctor(api: Api, *more: str) -> tuple[int, dict[str, list[str]]]:
    """Its status, and what it says besides `ok`, by its subject."""
    began = time.monotonic()
    command = [*inside(api), sys.executable, "-m", "cli", "doctor", "--json", "-H", f"unix://{api.path}"]
    done = subprocess.run(
        [*command, "--data-root", str(api.path.parent / "lib"), *more], capture_output=True, text=True
    )
    assert time.monotonic() - began < LIMIT_S
    assert not done.stderr
    found: dict[str, list[str]] = {}
    for finding in json.loads(done.stdout):
        if finding["Level"] != "ok":
            assert finding["Cure"], finding
            found.setdefault(finding["About"], []).append(f"{finding['Level']}: {finding['What']}")
    return done.returncode, found
