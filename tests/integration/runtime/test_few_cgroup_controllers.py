"""A machine with cgroups of version 2 whose controllers are elsewhere: containers start, and limits are passed over.

The cgroups of version 2 of a machine that mounts version 1 beside them are just so."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.shoald import Api, running

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not Path("/sys/fs/cgroup/unified").exists(), reason="for machines with both versions"),
]
VERSION_2 = "umount -l -R /sys/fs/cgroup; mount -t cgroup2 cgroup2 /sys/fs/cgroup; "


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running(before=VERSION_2) as found:
        yield found
        found.clear()  # with them go the cgroups that they made themselves


def test_a_container_with_limits_starts_without_them(api: Api) -> None:
    info = api.at("1.44").ok("GET", "/info")
    assert (info["CgroupVersion"], info["MemoryLimit"], info["PidsLimit"]) == ("2", False, False)
    assert "WARNING: No memory limit support" in info["Warnings"]
    limits = {"Memory": 64 << 20, "NanoCpus": 500_000_000, "PidsLimit": 50, "CpusetCpus": "0", "BlkioWeight": 300}
    # Privileged: rules for devices would need a program in the kernel, which not every test machine may load.
    body = {"Image": "busybox", "Cmd": ["sleep", "1000"], "HostConfig": {"Privileged": True, **limits}}
    made = api.at("1.44").ok("POST", "/containers/create", body)
    assert len(made["Warnings"]) == 5
    api.ok("POST", f"/containers/{made['Id']}/start")
    assert api.exec(made["Id"], "echo", "hi") == (0, "hi\n")


def test_a_nested_engine_can_delegate_cgroup_controllers(api: Api) -> None:
    """As Docker's own image of an engine does at its start; a command that comes later still finds its place."""
    container = api.run("nest", host={"Privileged": True})
    script = """cd /sys/fs/cgroup && mkdir init && echo 1 >init/cgroup.procs && echo $$ >init/cgroup.procs
        sed 's/[^ ]*/+&/g' cgroup.controllers >cgroup.subtree_control && cat cgroup.subtree_control"""
    assert api.exec(container, "sh", "-c", script)[0] == 0
    assert api.exec(container, "grep", "^0:", "/proc/self/cgroup") == (0, "0::/init\n")
