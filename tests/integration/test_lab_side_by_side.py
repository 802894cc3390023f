"""Labs that come and go at the same time."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from lab import cgroups

pytestmark = pytest.mark.root


def test_the_last_lab_removes_the_shared_cgroup_only_if_no_lab_is_starting() -> None:
    def come_and_go(name: str) -> None:
        for _ in range(25):
            assert all(path.is_dir() for path in cgroups.create(name, "m1"))
            cgroups.remove(name)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(come_and_go, [f"side{number}" for number in range(4)]))
