"""What typed mounts do with the mounts below them, on the real kernel."""

import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.integration.shoald import Api

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]
MOUNTS = "containers.create.body.HostConfig.Mounts"
WRITE = "for d in /x /x/below; do touch $d/new 2>/dev/null && echo written || echo refused; done; ls /x/below | sort"


def there(api: Api, *command: str | Path) -> None:
    """Runs a command among the daemon's mounts."""
    subprocess.run(["nsenter", "--mount", "--pid", f"--target={api.pid}", *command], check=True)


@pytest.fixture
def tree(api: Api, tmp_path: Path) -> Iterator[Path]:
    """A directory with another file system below it, as the daemon sees it; that one has one file."""
    below = tmp_path / "below"
    below.mkdir()
    there(api, "mount", "-t", "tmpfs", "below", below)
    try:
        there(api, "touch", below / "file")
        yield tmp_path
    finally:
        there(api, "umount", "--lazy", below)


def seen(api: Api, tree: Path, *, readonly: bool, **options: Any) -> list[str]:
    """What became of a file written to the mount and one written below it, and what is there."""
    mount = {"Type": "bind", "Source": str(tree), "Target": "/x", "ReadOnly": readonly, "BindOptions": options}
    return api.output("sh", "-c", WRITE, host={"Mounts": [mount]}).split()


@pytest.mark.promise(f"1.40/{MOUNTS}.BindOptions.NonRecursive")
def test_a_bind_without_the_mounts_below_it(api: Api, tree: Path) -> None:
    assert seen(api, tree, readonly=False) == ["written", "written", "file", "new"]
    assert "file" not in seen(api, tree, readonly=False, NonRecursive=True)
    assert "file" in seen(api.at("1.39"), tree, readonly=False, NonRecursive=True)  # not known yet


@pytest.mark.promise(f"1.44/{MOUNTS}.read-only-recursive", f"1.44/{MOUNTS}.BindOptions.ReadOnlyNonRecursive")
def test_submounts_of_a_read_only_bind_are_read_only_by_default_since_1_44(api: Api, tree: Path) -> None:
    assert seen(api, tree, readonly=True) == ["refused", "refused", "file"]
    assert seen(api, tree, readonly=True, ReadOnlyNonRecursive=True)[:2] == ["refused", "written"]
    assert seen(api.at("1.43"), tree, readonly=True)[:2] == ["refused", "written"]


def test_restrictions_of_a_host_mount_stay_in_force_in_a_bind(api: Api, tmp_path: Path) -> None:
    """Also for a volume whose options forbid it."""
    options = {"type": "none", "device": str(tmp_path), "o": "bind,ro,noexec"}
    api.ok("POST", "/volumes/create", {"Name": "limited", "DriverOpts": options})
    there(api, "mount", "--bind", tmp_path, tmp_path)
    try:
        there(api, "mount", "-o", "remount,bind,ro,nosuid,nodev,noexec", tmp_path)
        binds = [f"{tmp_path}:/a", f"{tmp_path}:/b:ro", "limited:/c"]
        lines = api.output("grep", " /[abc] ", "/proc/self/mountinfo", host={"Binds": binds}).splitlines()
    finally:
        there(api, "umount", "--lazy", tmp_path)
    found = {line.split()[4]: set(line.split()[5].split(",")) for line in lines}
    assert {"ro", "nosuid", "nodev", "noexec"} <= found["/a"] & found["/b"]
    assert {"ro", "noexec"} <= found["/c"]


def test_a_container_that_sees_the_engines_mounts_sees_them_come_and_go(api: Api, tmp_path: Path) -> None:
    root = api.ok("GET", "/info")["DockerRootDir"]
    there(api, "mount", "--bind", tmp_path, tmp_path)
    there(api, "mount", "--make-shared", tmp_path)
    (tmp_path / "late").mkdir()
    host = {"Binds": [f"{Path(root).parent}:/near", f"{tmp_path}:/x:rslave"]}
    try:
        container = api.run("", "sleep", "1000", host=host)
        mounts = {mount["Destination"]: mount["Propagation"] for mount in api.inspect(container)["Mounts"]}
        assert mounts == {"/near": "rslave", "/x": "rslave"}
        there(api, "mount", "-t", "tmpfs", "late", tmp_path / "late")
        assert api.exec(container, "grep", "-c", " /x/late ", "/proc/mounts") == (0, "1\n")
    finally:
        there(api, "umount", "--lazy", "--recursive", tmp_path)


@pytest.mark.promise("1.40/containers.create.body.HostConfig.KernelMemoryTCP")
def test_a_limit_for_the_buffers_of_connections(api: Api) -> None:
    file = Path("/sys/fs/cgroup/memory/memory.kmem.tcp.limit_in_bytes")
    if not file.exists():
        pytest.skip("the kernel has no such limit")
    host = {"KernelMemoryTCP": 8 << 20}
    assert api.output("cat", str(file), host=host).strip() == str(8 << 20)
    assert api.at("1.39").output("cat", str(file), host=host).strip() != str(8 << 20)


def part_of(volume: str, subpath: str) -> dict[str, Any]:
    return {"Mounts": [{"Type": "volume", "Source": volume, "Target": "/x", "VolumeOptions": {"Subpath": subpath}}]}


@pytest.mark.promise(f"1.45/{MOUNTS}.VolumeOptions.Subpath")
def test_mounting_a_volume_subpath(newest: Api) -> None:
    make = "mkdir -p /v/sub/deep /v/new; echo it >/v/sub/file; cd /v; ln -s sub near; ln -s ../.. far; ln -s /etc etc"
    newest.output("sh", "-c", make, host={"Binds": ["parts:/v"]})
    assert newest.output("ls", "/x", host=part_of("parts", "sub")).split() == ["deep", "file"]
    assert newest.output("cat", "/x", host=part_of("parts", "near/file")) == "it\n"
    newest.output("touch", "/x/made", host=part_of("parts", "new/"))
    assert newest.output("ls", "/v/new", host={"Binds": ["parts:/v"]}) == "made\n"
    for subpath, status, words in (
        ("gone", 404, "no such file or directory"),
        ("far", 400, "path concatenation escapes the base directory"),
        ("etc", 400, "path concatenation escapes the base directory"),
    ):
        container = newest.create("", host=part_of("parts", subpath))
        answer = newest("POST", f"/containers/{container}/start")
        assert answer.status == status
        assert words in answer.message
        assert newest.inspect(container)["State"]["ExitCode"] == 128
    for volume, subpath, words in (
        ("parts", "/sub", "subpath must be a relative path within the volume"),
        ("parts", "a/../../b", "subpath must be a relative path within the volume"),
        ("parts", "a\0b", "it has a NUL"),
        ("", "sub", "must not set Subpath when using anonymous volumes"),
    ):
        refused = newest("POST", "/containers/create", {"Image": "busybox", "HostConfig": part_of(volume, subpath)})
        assert refused.status == 400
        assert words in refused.message
    older = newest.at("1.44")
    refused = older("POST", "/containers/create", {"Image": "busybox", "HostConfig": part_of("parts", "sub")})
    assert (refused.status, refused.message) == (400, "VolumeOptions.Subpath needs API v1.45 or newer")


def test_a_volume_subpath_is_filled_from_the_image_and_can_be_copied_from(newest: Api) -> None:
    newest.output("mkdir", "/v/empty", "/v/full", "/v/full/f", host={"Binds": ["parts:/v"]})
    wish = part_of("parts", "empty")
    wish["Mounts"][0]["Target"] = "/bin"
    assert "busybox" in newest.output("ls", "/bin", host=wish)
    container = newest.create("", host=part_of("parts", "full"))
    archive = newest("GET", f"/containers/{container}/archive", path="/x").body
    assert b"x/f/" in archive
    assert b"empty" not in archive
    places = Path(newest.ok("GET", "/info")["DockerRootDir"]).parent / "run/subpaths"
    assert list(places.iterdir()) == []


def test_a_symlink_created_during_the_mount_cannot_escape(newest: Api) -> None:
    """Another container puts a link to the host's root in the place of the directory, again and again."""
    newest.output(
        "sh", "-c", "mkdir /v/a; touch /v/a/inside; ln -s ../../../../../../.. /v/b", host={"Binds": ["v1:/v"]}
    )
    swap = "cd /v; while :; do mv a c; mv b a; mv a b; mv c a; done"
    newest.run("", "sh", "-c", swap, host={"Binds": ["v1:/v"]})
    seen = set()
    for _ in range(12):
        container = newest.create("", "ls", "/x", host=part_of("v1", "a"))
        answer = newest("POST", f"/containers/{container}/start")
        if answer.status == 204:
            newest.ok("POST", f"/containers/{container}/wait")
            seen.add(newest("GET", f"/containers/{container}/logs", stdout=1).body[8:])
        else:
            assert answer.status in (400, 404), answer.message
    assert seen <= {b"inside\n"}


def test_a_tmpfs_has_the_mode_of_the_directory_below(api: Api) -> None:
    """One that a start has made counts for nothing: any user may write there, at each start."""
    tmpfs = {"/root": "", "/tmp": "mode=711", "/made/here": ""}
    container = api.run("", "sleep", "100", host={"Tmpfs": tmpfs})
    plain = api.output("stat", "-c", "%a", "/root").strip()
    assert plain != "1777"
    for _ in range(2):
        assert api.exec(container, "stat", "-c", "%a", *tmpfs)[1].split() == [plain, "711", "1777"]
        api.ok("POST", f"/containers/{container}/restart", t=0)
