"""Labs for the end-to-end tests: a single host, and a swarm of five with a spare. Each test file gets new ones."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import swarm
from lab.lab import Lab, running
from lab.paths import LabError
from lab.state import alive
from tests.e2e.client import Docker
from tests.support.waiting import until

os.environ.setdefault("DOCKER_API_VERSION", "1.24")
"""These tests look at a service while it comes to be; from 1.29 on the CLI waits until it has."""
RUN = os.environ.get("SHOAL_TEST_RUN", f"t{os.getpid()}")
"""Names this run's labs; script/test removes what is left of them."""
if "PYTEST_XDIST_WORKER" in os.environ:
    RUN += f"-{os.environ['PYTEST_XDIST_WORKER']}"


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if "/e2e/" in str(item.path):
            item.add_marker(pytest.mark.e2e)
            item.add_marker(pytest.mark.root)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Iterator[None]:
    """A failure shows the end of the engines' logs."""
    report = yield
    if report.failed:  # type: ignore[attr-defined]
        # Some fixtures have their lab as an attribute.
        labs = [getattr(value, "lab", value) for value in getattr(item, "funcargs", {}).values()]
        for lab in {id(lab): lab for lab in labs if isinstance(lab, Lab)}.values():
            report.sections += _logs(lab)  # type: ignore[attr-defined]
    return report


_read: dict[Path, int] = {}
"""How far each engine's log was read."""
SECRETS = re.compile(
    r"SWMTKN-1-[0-9a-z]{40,}|SWMKEY-1-[0-9A-Za-z+/]{20,}|SHOAL-SECRET-[0-9a-z]+|BEGIN [A-Z ]*PRIVATE KEY"
)
"""Join tokens, keys, and the passwords that these tests give to registries."""


@pytest.fixture(autouse=True)
def unexpected(request: pytest.FixtureRequest) -> Iterator[None]:
    """An engine that logs a traceback has met what nobody thought of, whatever the test saw of it."""
    yield
    labs = {id(funcarg): funcarg for funcarg in (request.node.funcargs or {}).values() if isinstance(funcarg, Lab)}
    written = [line for lab in labs.values() for line in _new_lines(lab)]
    leaks = [f"{host}: {line}" for host, lines in written for line in lines if SECRETS.search(line)]
    assert not leaks, "an engine wrote a secret into its log:\n" + "\n".join(leaks)
    found = [text for host, lines in written for text in _tracebacks(host, lines)]
    assert not found, "an engine met the unexpected:\n" + "\n".join(found)


def _tracebacks(host: str, lines: list[str]) -> list[str]:
    """Each with what was said before and after it began."""
    starts = [at for at, line in enumerate(lines) if line.strip().startswith("Traceback (most recent call last)")]
    return [f"{host}: " + "\n".join(lines[max(0, at - 1) : at + 40]) for at in starts]


def _new_lines(lab: Lab) -> list[tuple[str, list[str]]]:
    """What the engines have logged since they were asked last, by host."""
    found: list[tuple[str, list[str]]] = []
    try:
        logs = {host: lab.log(host) for host in lab.state().hosts}
    except LabError:  # the test took the lab down
        return found
    for host, path in logs.items():
        if not path.exists():
            continue
        with path.open("rb") as log:
            end = log.seek(0, os.SEEK_END)
            log.seek(_read.get(path, 0) if _read.get(path, 0) <= end else 0)
            lines = log.read().decode(errors="replace").splitlines()
        _read[path] = end
        found.append((host, lines))
    return found


def _logs(lab: Lab) -> list[tuple[str, str]]:
    found = []
    try:
        hosts = lab.state().hosts.values()
    except LabError as error:  # it was the last test's tear-down that failed
        return [("no logs", str(error))]
    for host in hosts:
        path = lab.log(host.name)
        text = path.read_text(errors="replace")[-4000:] if path.exists() else "(no log)"
        running_now = "running" if alive(host.daemon) else "not running"
        found.append((f"log of {host.name} (engine {running_now})", text))
    return found


@pytest.fixture(scope="module")
def _single() -> Iterator[Lab]:
    with running(f"{RUN}-one") as lab:
        yield lab


@pytest.fixture
def single(_single: Lab) -> Iterator[Lab]:
    """A host of its own, engine answering, no containers; whatever the test leaves is removed."""
    if not alive(_single.host("m1").daemon):
        _single.start("m1")
    yield _single
    if not alive(_single.host("m1").daemon):
        _single.start("m1")
    docker = Docker(_single.socket("m1"))

    def remove_containers() -> bool:
        """`rm` fails for a container that `--rm` or another program is just removing, as with dockerd."""
        left = docker.ok("ps", "-aq").split()
        return not left or docker.run("rm", "-f", *left).code == 0

    until(remove_containers, what="the removal of the test's containers")


@pytest.fixture
def docker(single: Lab) -> Docker:
    """The docker CLI against the single host."""
    return Docker(single.socket("m1"))


SPARE = "w3"


@pytest.fixture(scope="module")
def _swarm() -> Iterator[Lab]:
    with running(f"{RUN}-five", managers=3, workers=3) as lab:
        swarm.form(lab, members=["m1", "m2", "m3", "w1", "w2"])
        yield lab


@pytest.fixture
def swarm_lab(_swarm: Lab) -> Iterator[Lab]:
    """Five hosts in one swarm, all Ready; `w3` is a sixth that is in none. What the test left is put right after it."""
    yield _swarm
    _swarm.heal()
    for host in _swarm.state().hosts.values():
        if not (alive(host.init) and alive(host.daemon)):
            _swarm.start(host.name)
    swarm.wait_ready(_swarm, 5)
    left = _swarm.docker("m1", "service", "ls", "-q").split()
    if left:
        _swarm.docker("m1", "service", "rm", *left)
