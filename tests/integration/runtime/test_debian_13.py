"""The engine with the runtime and the C library of Debian 13, which lie over this machine's own.

The next crun words its failures again and starts otherwise; tests/unit/runtime/test_errors.py has the words."""

from collections.abc import Iterator

import pytest

from lab.paths import NEWER
from tests.integration.shoald import Api, running

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(
        not (NEWER / "usr/bin/crun").exists(),
        reason="Debian 13's crun is not in .tools/newer: run script/bootstrap --test",
    ),
]


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running(before=f"mount -t overlay overlay -o lowerdir={NEWER}/usr:/usr /usr; ") as found:
        yield found


def test_containers_run_and_are_reached(api: Api) -> None:
    assert "1.21" in api.at("1.44").ok("GET", "/info")["RuncCommit"]["ID"]
    limits = {"Memory": 64 << 20, "PidsLimit": 50, "CpuShares": 100}
    container = api.run("web", "sh", "-c", "trap 'exit 7' TERM; echo up; while :; do sleep 0.1; done", host=limits)
    assert api.exec(container, "sh", "-c", "echo in; exit 3") == (3, "in\n")
    api.ok("POST", f"/containers/{container}/pause")
    assert api.inspect(container)["State"]["Paused"]
    api.ok("POST", f"/containers/{container}/unpause")
    api.ok("POST", f"/containers/{container}/update", {"Memory": 80 << 20, "MemorySwap": 160 << 20})
    api.ok("POST", f"/containers/{container}/stop")
    assert api.inspect(container)["State"]["ExitCode"] == 7


def test_a_missing_command_gives_the_usual_error(api: Api) -> None:
    container = api.create("", "nope")
    answer = api("POST", f"/containers/{container}/start")
    assert (answer.status, api.inspect(container)["State"]["ExitCode"]) == (400, 127)
    assert b"executable file not found in $PATH" in answer.body
