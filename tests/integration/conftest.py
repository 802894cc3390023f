"""One real shoald for all tests of the API; each test finds it empty."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.shoald import NEWEST, Api, running

PARENTS = [*Path("/sys/fs/cgroup").glob("*"), Path("/sys/fs/cgroup")]
NAMES = ("shoal", "shoal-test-parent", "docker")


@pytest.fixture(scope="session", autouse=True)
def _no_cgroup_is_left() -> Iterator[None]:
    """Engines make the parents of their containers' cgroups and leave them, as dockerd does; these tests run on the
    machine's own tree, so the empty ones that they brought are taken away."""
    ours = [parent / name for parent in PARENTS for name in NAMES if not (parent / name).exists()]
    yield
    for directory in ours:
        with contextlib.suppress(OSError):  # not there, or another daemon of this machine has begun to use it
            directory.rmdir()


@pytest.fixture(scope="session")
def _shoald() -> Iterator[Api]:
    with running() as api:
        yield api


@pytest.fixture
def v1_44(api: Api) -> Api:
    """As `api`, at API version 1.44. New tests use the mark `api_version`."""
    return api.at("1.44")


@pytest.fixture
def api(_shoald: Api, request: pytest.FixtureRequest) -> Iterator[Api]:
    """The API of a daemon without containers, volumes or networks; what the test leaves is removed.

    It speaks the version of the nearest `api_version` mark (on a module, a test or a `pytest.param`), or else 1.24.
    """
    mark = request.node.get_closest_marker("api_version")
    yield _shoald.at(mark.args[0]) if mark else _shoald
    _shoald.clear()


@pytest.fixture
def newest(api: Api) -> Api:
    """As `api`, asked at the newest version."""
    return api.at(NEWEST)


@pytest.fixture(scope="session")
def _apart() -> Iterator[Api]:
    with running() as api:
        yield api.at("1.44")


@pytest.fixture
def images(_apart: Api) -> Iterator[Api]:
    """API 1.44 of another daemon: it has busybox and no other test's images. What the test leaves is removed."""

    def listed() -> dict[str, list[str]]:
        """Names by id, the newest first: what was built before what it was built on."""
        return {image["Id"]: image["RepoTags"] or [] for image in _apart.ok("GET", "/images/json", all=1)}

    _apart.ok("POST", "/build/prune", all=1)
    before = listed()
    yield _apart
    _apart.clear()
    for image in listed():
        if image not in before:
            _apart("DELETE", f"/images/{image}", force=1)
    for image, names in before.items():  # the test may have given them to other images
        for name in names:
            _apart.ok("POST", f"/images/{image}/tag", repo=name)
