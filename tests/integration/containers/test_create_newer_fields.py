"""What "Create a container" takes at API 1.24 though later documents brought it, on a real daemon; and what becomes of
fields that it does not take."""

import contextlib
import os
from pathlib import Path

import pytest

from tests.integration.shoald import Api

pytestmark = pytest.mark.root


def refused(api: Api, status: int = 400, **host: object) -> str:
    answer = api("POST", "/containers/create", {"Image": "busybox", "HostConfig": host})
    assert answer.status == status, answer.body
    return str(answer.value["message"])


def test_create_applies_the_mounts_of_host_config(api: Api, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("from the host\n")
    driver = {"Name": "local", "Options": {"type": "tmpfs", "device": "tmpfs"}}
    mounts = [
        {"Type": "bind", "Source": str(tmp_path), "Target": "/ro", "ReadOnly": True},
        {"Type": "volume", "Source": "kept", "Target": "/kept", "VolumeOptions": {"Labels": {"a": "b"}}},
        {"Type": "volume", "Source": "ram", "Target": "/ram", "VolumeOptions": {"DriverConfig": driver}},
        {"Type": "volume", "Target": "/etc/nobody", "VolumeOptions": {"NoCopy": True}},
        {"Type": "tmpfs", "Target": "/scratch", "TmpfsOptions": {"SizeBytes": 1 << 20, "Mode": 0o700}},
    ]
    script = (
        "cat /ro/file; touch /ro/x || echo refused; echo 1 >/kept/f; "
        "df -k /scratch | tail -1 | tr -s ' ' | cut -d' ' -f2; stat -c %a /scratch; grep -c ' /ram tmpfs ' /proc/mounts"
    )
    container = api.run("", "sh", "-c", script, host={"Mounts": mounts})
    api.ok("POST", f"/containers/{container}/wait")
    logs = api("GET", f"/containers/{container}/logs", stdout=1).body.decode(errors="replace")
    assert [line[8:] for line in logs.splitlines()] == ["from the host", "refused", "1024", "700", "1"]
    assert api.output("cat", "/kept/f", host={"Binds": ["kept:/kept"]}) == "1\n"  # it outlives its container
    assert api.ok("GET", "/volumes/kept")["Labels"] == {"a": "b"}
    shown = api.at("1.44").inspect(container)
    plain = {**mounts[0], "BindOptions": {"ReadOnlyNonRecursive": True}}  # as it was when this version was new
    assert shown["HostConfig"]["Mounts"] == [plain, *mounts[1:]]
    assert {(mount["Type"], mount["Destination"], mount["RW"]) for mount in shown["Mounts"]} == {
        ("bind", "/ro", False),
        ("volume", "/kept", True),
        ("volume", "/ram", True),
        ("volume", "/etc/nobody", True),
        ("tmpfs", "/scratch", True),
    }
    assert "Mounts" not in api.inspect(api.create(""))["HostConfig"]


def test_invalid_typed_mounts_are_refused(api: Api, tmp_path: Path) -> None:
    missing = str(tmp_path / "missing")
    for mount, words in (
        ({"Type": "bind", "Source": missing, "Target": "/x"}, f"bind source path does not exist: {missing}"),
        ({"Type": "bind", "Source": "a", "Target": "/x"}, "mount path must be absolute"),
        ({"Type": "bind", "Source": "/tmp"}, "field Target must not be empty"),
        ({"Type": "bind", "Target": "/x"}, "field Source must not be empty"),
        ({"Type": "tmpfs", "Source": "/tmp", "Target": "/x"}, "field Source must not be specified"),
        ({"Type": "odd", "Target": "/x"}, "mount type unknown"),
        ({"Type": "volume", "Target": "/"}, "destination can't be '/'"),
        ({"Type": "volume", "Target": "/x", "ReadOnly": True}, "must not set ReadOnly mode"),
        ({"Type": "volume", "Source": "../../x", "Target": "/x"}, "invalid characters"),
    ):
        assert words in refused(api, Mounts=[mount])
    assert not Path(missing).exists()
    twice = {"Type": "tmpfs", "Target": "/x"}
    assert refused(api, Mounts=[twice], Binds=["/tmp:/x"]) == "Duplicate mount point: /x"
    late = tmp_path / "late"
    late.mkdir()
    container = api.create("", host={"Mounts": [{"Type": "bind", "Source": str(late), "Target": "/x"}]})
    late.rmdir()
    answer = api("POST", f"/containers/{container}/start")
    assert answer.status == 400
    assert "does not exist" in answer.value["message"]
    assert not late.exists()


def test_cpu_time_masks_and_devices(api: Api) -> None:
    host = {
        "NanoCpus": 500_000_000,
        "MaskedPaths": ["/proc/uptime"],
        "ReadonlyPaths": [],
        "DeviceCgroupRules": ["c 42:* rmw"],
    }
    script = "cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us /sys/fs/cgroup/cpu.max 2>/dev/null; wc -c </proc/uptime"
    container = api.run("", "sh", "-c", script, host=host, StopTimeout=3)
    api.ok("POST", f"/containers/{container}/wait")
    logs = api("GET", f"/containers/{container}/logs", stdout=1).body.decode(errors="replace")
    first, masked = [line[8:] for line in logs.splitlines()]
    assert (first.split()[0], masked) == ("50000", "0")
    shown = api.at("1.44").inspect(container)
    assert {key: shown["HostConfig"][key] for key in host} == host
    assert (shown["Config"]["StopTimeout"], shown["HostConfig"]["CpuQuota"]) == (3, 0)
    assert "cannot both be set" in refused(api, NanoCpus=1_000_000_000, CpuQuota=5000)
    assert "Range of CPUs" in refused(api, NanoCpus=10**15)
    assert "invalid device cgroup rule" in refused(api, DeviceCgroupRules=["odd"])
    update = api("POST", f"/containers/{container}/update", {"CpuPeriod": 50000})
    assert "NanoCPUs has already been set" in update.value["message"]


@pytest.mark.skipif(not Path("/sys/fs/cgroup/cpu/cpu.rt_period_us").exists(), reason="needs real-time cgroups (v1)")
def test_a_real_time_runtime_that_the_kernel_refuses_is_stored_with_a_warning(newest: Api) -> None:
    container = newest.run()
    path, read = f"/containers/{container}/update", ("cat", "/sys/fs/cgroup/cpu/cpu.rt_period_us")
    assert not newest.ok("POST", path, {"CpuRealtimePeriod": 900_000})["Warnings"]
    assert newest.exec(container, *read) == (0, "900000\n")
    (warning,) = newest.ok("POST", path, {"CpuRealtimeRuntime": 1000, "PidsLimit": 30})["Warnings"]
    assert "next start" in warning
    assert newest.inspect(container)["HostConfig"]["CpuRealtimeRuntime"] == 1000
    assert newest.exec(container, "cat", "/sys/fs/cgroup/pids/pids.max") == (0, "30\n")
    assert not newest.ok("POST", path, {"PidsLimit": 40})["Warnings"]


def test_a_stop_waits_as_long_as_the_container_says(api: Api) -> None:
    container = api.run("", "sh", "-c", "trap : TERM; while :; do sleep 1; done", StopTimeout=0)
    answer = api("POST", f"/containers/{container}/stop")
    state = api.inspect(container)["State"]
    assert (answer.status, state["ExitCode"]) == (204, 137)


def test_an_unsupported_field_is_named_in_the_error(api: Api) -> None:
    devices = [{"Count": -1, "Capabilities": [["gpu"]]}]
    assert refused(api, 501, DeviceRequests=devices) == "HostConfig.DeviceRequests is not supported by this engine"
    part = {"Type": "volume", "Source": "v", "Target": "/x", "VolumeOptions": {"Subpath": "sub"}}
    assert refused(api, Mounts=[part]) == "VolumeOptions.Subpath needs API v1.45 or newer"
    # What clients send for a flag that nobody used, and what Docker's own engine does not know either.
    made = api.ok(
        "POST",
        "/containers/create",
        {"Image": "busybox", "Odd": 1, "HostConfig": {"DeviceRequests": None, "CpuRealtimePeriod": 0, "Mounts": None}},
    )
    assert made["Warnings"] == []


def test_a_container_may_have_cgroups_to_write_to(api: Api) -> None:
    make = "mkdir /sys/fs/cgroup/x 2>/dev/null || mkdir /sys/fs/cgroup/pids/x && echo made"
    for wish, told in (("true", "made\n"), ("false", "")):
        assert (
            api.output("sh", "-c", f"({make}) 2>/dev/null", host={"SecurityOpt": [f"writable-cgroups={wish}"]}) == told
        )


def test_a_cgroup_parent_stays_in_the_cgroup_tree(api: Api, tmp_path: Path) -> None:
    place = tmp_path / "esc"
    try:
        group = api.output("cat", "/proc/self/cgroup", host={"CgroupParent": f"{'../' * 12}{place}"})
        assert f":{place}/" in group
        assert not place.exists()
    finally:
        for parent in (*Path("/sys/fs/cgroup").glob(f"*{place}"), Path(f"/sys/fs/cgroup{place}")):
            with contextlib.suppress(OSError):
                os.removedirs(parent)
    assert "control character" in refused(api, CgroupParent="a\nb")
    assert "file name too long" in refused(api, CgroupParent="x" * 300)
