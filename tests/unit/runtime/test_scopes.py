"""Where the cgroups of containers are on a host with systemd."""

import pytest

from api.errors import InvalidArgument
from worker.engine.runtime.scopes import choose_cgroup, own_service
from worker.engine.runtime.spec import cgroup_path


@pytest.mark.parametrize(
    ("parent", "shared", "always_scope", "cgroup", "slice_"),
    [
        ("", True, False, "/shoal.slice/shoal-containers.scope/c1", None),
        ("", False, False, "/shoal/c1", None),
        ("", True, True, "/system.slice/docker-c1.scope/container", "system.slice"),
        ("x.slice", False, False, "/x.slice/docker-c1.scope/container", "x.slice"),
        ("a-b.slice", True, False, "/a.slice/a-b.slice/docker-c1.scope/container", "a-b.slice"),
        ("/a.slice/a-b.slice/", True, True, "/a.slice/a-b.slice/docker-c1.scope/container", "a-b.slice"),
        ("-.slice", True, False, "/docker-c1.scope/container", "-.slice"),
        ("docker", True, True, "/docker/c1", None),
        ("plain/b.slice", True, False, "/plain/b.slice/c1", None),
        ("/system.slice/own.service/jobs", True, False, "/system.slice/own.service/jobs/c1", None),
    ],
)
def test_the_cgroup_of_a_container_is_chosen(
    parent: str, shared: bool, always_scope: bool, cgroup: str, slice_: str | None
) -> None:
    found, scope = choose_cgroup(cgroup_path("c1", parent), shared=shared, always_scope=always_scope)
    assert (found, scope and scope.slice) == (cgroup, slice_)


@pytest.mark.parametrize("name", [".slice", "a--b.slice", "a-.slice", "-a.slice", "a b.slice", "ä.slice"])
def test_invalid_slices_are_refused(name: str) -> None:
    with pytest.raises(InvalidArgument, match="not a valid systemd slice"):
        choose_cgroup(cgroup_path("c1", name), shared=True, always_scope=False)


@pytest.mark.parametrize(
    ("membership", "unit"),
    [
        ("0::/system.slice/engine.service\n", "engine.service"),
        ("3:cpu:/\n1:name=systemd:/system.slice/system-a.slice/a@b.service\n0::/\n", "a@b.service"),
        ("0::/user.slice/user-0.slice/session-1.scope\n", "shoald.service"),
    ],
)
def test_the_unit_of_the_daemon(membership: str, unit: str) -> None:
    assert own_service(membership) == unit
