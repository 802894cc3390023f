"""Binds, volumes and tmpfs mounts that the engine attaches by descriptors, with each release of crun."""

import os
import stat
import subprocess
import tempfile
from pathlib import Path

import pytest

from lab.paths import NEWER, TOOLS
from tests.differential.generator.mounts import sources
from tests.integration.runtime.test_userns import OWN_ETC
from tests.integration.shoald import NEWEST, running
from tests.support.guards import tar

pytestmark = pytest.mark.root
SETUPS = {"crun": None, "userns-remap": None, "newer crun": NEWER, "newest crun": TOOLS / "newest-crun"}


@pytest.fixture(scope="module")
def host():
    """A directory that only the daemon's mount namespace fills: a shared tmpfs, with another one at `outer/sub`."""
    with tempfile.TemporaryDirectory(prefix="shoal-mounts-") as directory:
        yield directory


@pytest.fixture(scope="module", params=SETUPS)
def api(request, host):
    flags = []
    before = (
        f"mount -t tmpfs tmpfs {host}; mkdir -m 777 {host}/outer {host}/outer/sub; "
        f"mount -t tmpfs tmpfs {host}/outer/sub; "
    )
    if (files := SETUPS[request.param]) is not None:
        if not (files / "usr/bin/crun").exists():
            pytest.skip(f"crun is not in {files}: run script/bootstrap --test --newest")
        before += f"mount -t overlay overlay -o lowerdir={files}/usr:/usr /usr; "
    if request.param == "userns-remap":
        flags = ["--userns-remap=default"]
        before += OWN_ETC
    with running(*flags, before=before) as started:
        # Only now, because on some hosts the daemon takes a mount namespace of its own.
        subprocess.run(["nsenter", f"--target={started.pid}", "--mount", "mount", "--make-shared", host], check=True)
        yield started.at(NEWEST)


@pytest.fixture
def source(api, host):
    """A new directory on the host: its path for the daemon, and its path for the test."""
    visible = Path(tempfile.mkdtemp(dir=f"/proc/{api.pid}/root{host}"))
    visible.chmod(0o777)
    yield f"{host}/{visible.name}", visible
    api.clear()


def image_with_links(api, links):
    plain = api.create("")
    api.ok("PUT", f"/containers/{plain}/archive", tar(("b/file", b""), *links.items()), path="/")
    return api.ok("POST", "/commit", container=plain)["Id"]


def run_with_links(api, links, script, **host_config):
    """Run a script in a container whose root has these symbolic links."""
    return api.output("sh", "-c", f"{{ {script}; }} 2>&1; true", Image=image_with_links(api, links), host=host_config)


def start_error(api, **host_config):
    response = api("POST", f"/containers/{api.create('', 'true', host=host_config)}/start")
    assert response.status == 400, response.body
    return response.message


def is_remapped(api):
    return "name=userns" in api.ok("GET", "/info")["SecurityOptions"]


def host_mounts(api, below):
    points = [line.split()[4] for line in Path(f"/proc/{api.pid}/mountinfo").read_text().splitlines()]
    return [point for point in points if point.startswith(below)]


@pytest.mark.parametrize("victim", ["/c", "/c/sub"])
def test_a_link_makes_no_read_only_mount_writable(api, host, source, victim):
    """Once the writable bind covers /b, a second lookup of /b/l would find the bind's own link."""
    path, visible = source
    (visible / "l").symlink_to(victim)
    binds = [f"{host}/outer:/c:ro", f"{path}:/b/l"]
    output = run_with_links(api, {"b/l": "/b"}, f"touch {victim}/harmless /b/written", Binds=binds)
    assert output == f"touch: {victim}/harmless: Read-only file system\n"
    assert (visible / "written").exists()


def test_mounts_are_nested_in_any_order_of_kinds(api, source):
    path, visible = source
    (visible / "program").write_text("#!/bin/sh\npwd; touch file /app/cache/file; grep -o ' /app[^ ]* ' /proc/mounts\n")
    (visible / "program").chmod(0o755)
    binds = [f"{path}:/app", "work:/app/cache/work", f"{path}/program:/app/cache/bin/program:ro"]
    host_config = {"Binds": binds, "Tmpfs": {"/app/cache": ""}, "ReadonlyRootfs": True}
    output = api.output("/app/cache/bin/program", WorkingDir="/app/cache/work", host=host_config).split()
    assert output[0] == "/app/cache/work"
    assert output[1:] == ["/app", "/app/cache", "/app/cache/work", "/app/cache/bin/program"]
    assert list((visible / "cache").iterdir()) == []


def test_a_mount_point_is_made_before_its_parent_is_read_only(api, source):
    path, _ = source
    parent = {"Type": "bind", "Source": path, "Target": "/app", "ReadOnly": True}
    parent["BindOptions"] = {"ReadOnlyNonRecursive": True}
    host_config = {"Mounts": [parent], "Binds": ["modules:/app/modules"]}
    output = api.output("sh", "-c", "touch /app/modules/file /app/file 2>&1; true", host=host_config)
    assert output == "touch: /app/file: Read-only file system\n"


def test_a_tmpfs_keeps_its_options_and_leaves_nothing_in_dev(api, source):
    tmpfs = {"/closed": "ro", "/owned": "uid=7,mode=700,size=1m"}
    script = "touch /closed/file 2>&1; stat -c '%u %a' /owned; ls -A /dev | grep -c shoal; true"
    output = api.output("sh", "-c", script, host={"Tmpfs": tmpfs})
    assert output.splitlines() == ["touch: /closed/file: Read-only file system", "7 700", "0"]


def test_an_invalid_tmpfs_is_named_in_the_error(api, source):
    response = api("POST", f"/containers/{api.create('', 'true', host={'Tmpfs': {'/scratch': 'size=x'}})}/start")
    assert "scratch`" in response.message


def test_binds_below_dev_proc_and_sys(api, source):
    path, visible = source
    (visible / "file").write_text("bound\n")
    targets = ["/dev/new/file", "/dev/shm/file", "/proc/uptime", "/dev/stdin"]
    binds = [f"{path}:/sys/class:ro", *(f"{path}/file:{target}:ro" for target in targets)]
    assert api.output("cat", "/sys/class/file", *targets, host={"Binds": binds}) == "bound\n" * 5


def test_the_hosts_dev_with_a_tmpfs(api, source):
    host_config = {"Binds": ["/dev:/dev"], "Tmpfs": {"/scratch": ""}}
    assert api.output("sh", "-c", "echo >/dev/null && stat -fc %T /scratch", host=host_config) == "tmpfs\n"


def test_a_terminal_with_a_dev_that_has_no_console(api, source):
    path, visible = source
    os.mknod(visible / "ptmx", stat.S_IFCHR, os.makedev(5, 2))
    (visible / "ptmx").chmod(0o666)
    binds = [f"{path}:/dev", "/dev/null:/dev/null", "/dev/pts:/dev/pts"]
    api.create("terminal", "test", "-c", "/dev/console", host={"Binds": binds}, Tty=True)
    started = api("POST", "/containers/terminal/start")
    assert started.status == 204, started.message
    assert api.ok("POST", "/containers/terminal/wait")["StatusCode"] == 0


def test_a_tmpfs_does_not_take_the_mode_of_a_hidden_directory(api):
    def read_mode(*targets):
        return api.output("stat", "-c", "%a", "/var/www", host={"Tmpfs": dict.fromkeys(targets, "")})

    assert read_mode("/var/www") == "755\n"
    assert read_mode("/var", "/var/www") == "1777\n"


def test_a_file_is_mounted_at_the_target_of_a_dangling_link(api, source):
    path, visible = source
    (visible / "file").write_text("bound")
    assert run_with_links(api, {"b/l": "../new/name"}, "cat /new/name", Binds=[f"{path}/file:/b/l"]) == "bound"


def test_a_mount_of_the_wrong_kind_is_refused(api, source):
    path, visible = source
    (visible / "file").touch()
    assert "to `/bin`: not a directory" in start_error(api, Binds=[f"{path}/file:/bin"])
    assert "to `/etc/passwd`: not a directory" in start_error(api, Binds=[f"{path}:/etc/passwd"])


@pytest.mark.parametrize(("target", "covered"), [("/", "/"), ("/proc", "/proc"), ("/proc/1/task", "/proc")])
def test_a_link_in_a_volume_puts_no_mount_over_the_root_or_proc(api, source, target, covered):
    path, visible = source
    (visible / "l").symlink_to(target)
    assert start_error(api, Binds=[f"{path}:/v", f"{path}:/v/l"]).endswith(f"which would cover {covered}")


@pytest.mark.parametrize(
    ("propagation", "receives", "sends"),
    [("rprivate", False, False), ("private", False, False), ("rslave", True, False), ("rshared", True, True)],
)
def test_mount_propagation(api, source, propagation, receives, sends):
    path, visible = source
    sends = sends and not is_remapped(api)  # the kernel lets no mount out of a user namespace
    (visible / "later").mkdir()
    privileged = {"Privileged": True, "UsernsMode": "host"}
    container = api.run(host={"Binds": [f"{path}:/v:{propagation}", "nested:/v/nested"]})
    assert host_mounts(api, f"{path}/nested") == ([f"{path}/nested"] if sends else [])
    api.output("mount", "-t", "tmpfs", "later", "/v/later", host={"Binds": [f"{path}:/v:rshared"], **privileged})
    assert host_mounts(api, f"{path}/later") == [f"{path}/later"]
    assert ("/v/later" in api.exec(container, "cat", "/proc/mounts")[1]) == receives
    api.ok("DELETE", f"/containers/{container}", force=1)
    assert host_mounts(api, f"{path}/later") == [f"{path}/later"], "the end of a container unmounts nothing"


def test_only_the_hosts_root_can_lift_the_limits_of_the_hosts_mounts(api, source):
    path, visible = source
    for name in ("closed", "covered"):
        (visible / name).mkdir()
    (visible / "covered/marker").touch()
    prepare = f"mount --bind -o ro {path}/closed {path}/closed; mount -t tmpfs tmpfs {path}/covered"
    run_on_host(api, prepare)
    script = (
        "exec 2>/dev/null; mount -o remount,bind,rw /closed && echo writable; umount /v/covered; ls /v/covered; "
        "mount -t tmpfs tmpfs /tmp && echo mounted"
    )
    host_config = {"Binds": [f"{path}/closed:/closed", f"{path}:/v"], "CapAdd": ["SYS_ADMIN"]}
    output = api.output("sh", "-c", script, host=host_config | {"SecurityOpt": ["apparmor=unconfined"]})
    assert output.split() == (["mounted"] if is_remapped(api) else ["writable", "marker", "mounted"])


def test_a_container_whose_state_is_larger_than_a_pipe(api, source):
    """The state that the runtime writes to the hook includes the annotations."""
    path, visible = source
    (visible / "file").write_text("bound")
    host_config = {"Binds": [f"{path}:/v"], "Annotations": {"large": "a" * 100_000}}
    assert api.output("cat", "/v/file", host=host_config) == "bound"


def test_a_tmpfs_with_remount_changes_no_other_mount(api, source):
    with pytest.raises(AssertionError, match=r"OCI runtime create failed: .*b/l`"):
        run_with_links(api, {"b/l": "/dev/shm"}, "true", Tmpfs={"/b/l": "remount,exec"})


def test_a_device_below_a_mount_is_visible_at_every_start(api, source):
    path, _ = source
    targets = ["/v/new/zero", "/scratch/zero", "/dev/bound/zero"]
    devices = [{"PathOnHost": "/dev/zero", "PathInContainer": target, "CgroupPermissions": "rw"} for target in targets]
    host_config = {"Binds": [f"{path}:/v", "/dev:/dev/bound:ro"], "Tmpfs": {"/scratch": ""}, "Devices": devices}
    for _start in range(2):
        assert api.output("stat", "-c", "%t:%T", *targets, host=host_config) == "1:5\n" * 3


def run_on_host(api, script):
    subprocess.run(["nsenter", f"--target={api.pid}", "--mount", "--pid", "sh", "-ec", script], check=True)


@pytest.mark.parametrize("target", ["/dev/stdout", "../dev/stderr", "/dev/fd/1"])
def test_a_file_is_bound_over_a_log_that_links_into_dev(api, source, target):
    path, visible = source
    (visible / "log").touch()
    (visible / "log").chmod(0o666)
    script = "echo line >/b/access.log; readlink /dev/stdin"
    output = run_with_links(api, {"b/access.log": target}, script, Binds=[f"{path}/log:/b/access.log"])
    assert (output, (visible / "log").read_text()) == ("/proc/self/fd/0\n", "line\n")


def test_a_file_is_bound_over_a_link_into_proc_self(api, source):
    path, visible = source
    (visible / "mtab").write_text("bound")
    assert api.output("cat", "/etc/mtab", host={"Binds": [f"{path}/mtab:/etc/mtab:ro"]}) == "bound"


@pytest.mark.parametrize("target", ["/proc/self", "/proc/self/attr", "/proc/thread-self/attr"])
def test_a_link_through_proc_self_puts_no_mount_over_the_process(api, source, target):
    path, visible = source
    (visible / "l").symlink_to(target)
    assert start_error(api, Binds=[f"{path}:/v", f"{path}:/v/l"]).endswith("which would cover /proc")


def test_a_container_with_a_volume_at_dev_null_does_not_start(api, source):
    """The runtime masks files with /dev/null, so an image must not be able to replace it with a directory."""
    response = api("POST", f"/containers/{api.create('', 'true', Volumes={'/dev/null': {}})}/start")
    assert response.status >= 400
    assert "/dev/null" in response.message


def test_the_hosts_root_is_bound_although_a_mount_namespace_is_pinned(api, source):
    """snapd pins one for each snap."""
    path, visible = source
    (visible / "ns").mkdir()
    (visible / "file").write_text("bound")
    run_on_host(api, f"{sources.FUNCTIONS}\nuser=0; pin {path}/ns mount")
    try:
        assert api.output("cat", f"/host{path}/file", host={"Binds": ["/:/host:ro"]}) == "bound"
    finally:
        run_on_host(api, f"umount -l {path}/ns/directory")


def test_a_private_mount_below_a_shared_bind_sends_nothing_to_the_host(api, source):
    path, _ = source
    host_config = {"Binds": [f"{path}:/v:rshared", "nested:/v/nested"], "Tmpfs": {"/v/nested/inner": ""}}
    api.run(host=host_config)
    assert host_mounts(api, f"{path}/nested/inner") == []


@pytest.mark.parametrize(
    ("prepare", "is_allowed"),
    [
        ("chmod 755 top", False),
        ("chmod 775 top", False),  # the daemon is in root's group
        ("chmod 700 top; mkdir -m 777 top/made", False),
        ("chmod 755 top; chown {user}:0 top", False),
        ("chmod 777 top", True),
        ("chmod 500 top; chown {user}:{user} top", True),
    ],
)
def test_a_mount_point_is_made_with_the_rights_of_the_containers_root(api, source, prepare, is_allowed):
    path, visible = source
    user = int(api.output("cat", "/proc/self/uid_map").split()[1]) + 1000
    run_on_host(api, f"cd {path}; mkdir top; {prepare.format(user=user)}")
    before = set(visible.rglob("*"))
    container = api.create("", "true", Volumes={"/v/top/made/deeper": {}}, host={"Binds": [f"{path}:/v"]})
    response = api("POST", f"/containers/{container}/start")
    if is_allowed or not is_remapped(api):
        assert response.status == 204, response.body
        assert (visible / "top/made/deeper").is_dir()
    else:
        assert "permission denied" in response.message
        assert set(visible.rglob("*")) == before


def test_a_mount_at_a_link_does_not_hide_one_below_the_links_target(api, source):
    path, visible = source
    mounts = {"Binds": [f"{path}:/b/data"], "Tmpfs": {"/var/to-b": ""}}
    assert run_with_links(api, {"var/to-b": "/b"}, "echo row >/b/data/row", **mounts) == ""
    assert (visible / "row").read_text() == "row\n"


def test_a_copy_goes_to_the_mount_that_the_container_sees_behind_a_link(api, source):
    path, visible = source
    binds = [f"{path}:/b/data", "outer:/var/to-b"]
    container = api.create("", "true", Image=image_with_links(api, {"var/to-b": "/b"}), host={"Binds": binds})
    api.ok("POST", f"/containers/{container}/start")
    api.ok("POST", f"/containers/{container}/wait")
    api.ok("PUT", f"/containers/{container}/archive", tar(("row", b"copied")), path="/b/data")
    assert (visible / "row").read_text() == "copied"
