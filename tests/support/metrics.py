"""Shared by the tests of metrics."""

import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.integration.shoald import Api, running

PORT = 9323
READ = f"import urllib.request as u; print(u.urlopen('http://127.0.0.1:{PORT}/metrics').read().decode())"


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running("--metrics-addr", f"127.0.0.1:{PORT}", "--metrics-containers") as found:
        yield found


def metrics(api: Api) -> dict[str, float]:
    """By name and labels, as the text has them."""
    enter = ["nsenter", "-t", str(api.pid), "-n", sys.executable, "-I", "-c", READ]
    text = subprocess.run(enter, capture_output=True, text=True, check=True, env={"no_proxy": "*"}).stdout
    lines = (line.rpartition(" ") for line in text.splitlines() if line and not line.startswith("#"))
    return {name: float(value) for name, _, value in lines}
