"""Which mounts crun makes, and which the engine attaches by descriptors."""

import subprocess
from pathlib import Path

import pytest

from worker.engine.runtime import spec
from worker.engine.runtime.attachplan import divide_mounts, find_covered_devices
from worker.engine.runtime.host import read_host
from worker.engine.runtime.mounthook import MountHook
from worker.engine.syscalls.attach import NOEXEC, PRIVATE, READ_ONLY, SHARED, SLAVE, Flags


def build(*mounts, **settings):
    process = spec.ProcessSettings(["true"])
    return spec.build(spec.ContainerSettings("id", process, Path("/root"), mounts=mounts, **settings), read_host())


def test_crun_gets_no_bind_and_no_destination_that_a_user_chose():
    mounts = [spec.Mount("/a", "/host"), spec.Mount("/a/b", "tmpfs", "tmpfs"), spec.Mount("/a/b/c", "/host")]
    for_crun, attachments = divide_mounts(build(*mounts, ipc_ns="host"))
    assert [mount for mount in for_crun if mount["type"] == "bind"] == []
    assert {mount["destination"].split("/")[1] for mount in for_crun} == {"proc", "dev", "sys"}
    assert [attachment.destination for attachment in attachments] == ["/dev/shm", "/a", "/a/b", "/a/b/c"]
    assert attachments[2].source == for_crun[-1]["destination"]


def test_crun_remounts_nothing_at_a_destination_that_a_user_chose():
    for_crun, _ = divide_mounts(build(spec.Mount("/link", "tmpfs", "tmpfs", ("remount",))))
    assert "/link" not in [mount["destination"] for mount in for_crun]


@pytest.mark.parametrize(
    ("destination", "covered"), [("/dev/bus", ["/dev/bus/a"]), ("/dev/bu", []), ("/dev/bus/a", []), ("/dev", [])]
)
def test_the_devices_that_a_bind_covers(destination, covered):
    specification = build(spec.Mount(destination, "/host"))
    specification["linux"]["devices"] = [{"path": "/dev/bus/a"}, {"path": "/dev/other"}]
    assert find_covered_devices(specification, divide_mounts(specification)[1]) == covered


def test_with_a_user_namespace_the_sysfs_bind_is_left_to_crun():
    for_crun, attachments = divide_mounts(build(userns=Path("/userns")))
    assert [mount["destination"] for mount in for_crun if mount["type"] == "bind"] == ["/sys"]
    assert attachments == []


@pytest.mark.parametrize(
    ("options", "changes", "is_read_only_at_last"),
    [
        (("rw", "unknown"), [Flags(propagation=PRIVATE, is_recursive=True)], False),
        (("ro", "noexec"), [Flags(propagation=PRIVATE, is_recursive=True), Flags(added=NOEXEC)], True),
        (("rro", "rslave"), [Flags(propagation=SLAVE, is_recursive=True), Flags(READ_ONLY, is_recursive=True)], False),
        (("shared",), [Flags(propagation=SHARED)], False),
    ],
)
def test_the_options_of_a_bind(options, changes, is_read_only_at_last):
    _, (attachment,) = divide_mounts(build(spec.Mount("/a", "/host", options=options)))
    assert list(attachment.changes) == changes
    assert attachment.is_read_only_at_last == is_read_only_at_last


async def test_the_hook_comes_first_and_fails_without_a_daemon(tmp_path):
    specification = build() | {"hooks": {"prestart": [{"path": "/driver"}]}}
    hook = MountHook(tmp_path, specification)
    ours, drivers = hook.add_to(specification)["hooks"]["prestart"]
    assert drivers == {"path": "/driver"}
    async with hook.serve():
        pass
    result = subprocess.run(ours["args"], executable=ours["path"], input=b'{"pid": 1}', timeout=60, check=False)
    assert result.returncode != 0


@pytest.mark.parametrize(("kind", "attached"), [("tmpfs", []), ("devtmpfs", ["/dev"])])
def test_the_runtimes_dev_is_never_the_hosts(kind, attached):
    for_crun, attachments = divide_mounts(build(spec.Mount("/dev", kind, kind)))
    assert [mount["type"] for mount in for_crun if mount["destination"] == "/dev"] == ["tmpfs"]
    assert [attachment.destination for attachment in attachments] == attached
