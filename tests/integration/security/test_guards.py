"""Mistakes that container engines have made, tried here with plain and harmless inputs.

Whatever goes wrong ends in this test's own folder: a marker that is read, or a file that appears, where nothing of a
container should reach.
"""

import lzma
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest

from base.privileges import Capability
from daemon.process import USED as USED_BY_DAEMON
from tests.integration.shoald import Api, running
from tests.support.guards import tar
from tests.support.waiting import until

pytestmark = pytest.mark.root
MARKER = "a marker of the host"


@pytest.fixture
def outside(tmp_path: Path) -> Path:
    """A folder of the host that no container may reach."""
    place = tmp_path / "outside"
    place.mkdir()
    (place / "marker").write_text(MARKER)
    return place


def put(api: Api, container: str, data: bytes, path: str = "/") -> None:
    answer = api("PUT", f"/containers/{container}/archive", data, path=path)
    assert answer.status == 200, answer.body


def image(api: Api, name: str, *members: tuple[str, str | bytes], **query: Any) -> None:
    """busybox with more in it."""
    container = api.create("")
    if members:
        put(api, container, tar(*members))
    api.ok("POST", "/commit", container=container, repo=name, **query)


@pytest.fixture(autouse=True)
def _images(api: Api) -> Any:
    yield
    api.clear()
    for made in api.ok("GET", "/images/json"):
        for tag in made["RepoTags"] or []:
            if tag.startswith("odd"):
                api.ok("DELETE", f"/images/{tag}")


def tried(api: Api, **body: Any) -> str:
    """What a container writes, or why it did not start."""
    made = api("POST", "/containers/create", {"Image": "busybox"} | body)
    if made.status != 201:
        return made.message
    started = api("POST", f"/containers/{made.value['Id']}/start")
    if started.status != 204:
        assert started.status < 500, started.body
        return started.message
    api.ok("POST", f"/containers/{made.value['Id']}/wait")
    return api("GET", f"/containers/{made.value['Id']}/logs", stdout=1, stderr=1).body.decode(errors="replace")


def test_no_file_descriptor_of_the_engine_allows_an_escape(api: Api, outside: Path) -> None:
    """A working directory in /proc/self/fd that leads to a directory of the host's."""
    up = f"{'../' * 12}{outside}/marker".replace("//", "/")
    running = api.run()
    for number in range(3, 16):
        place = f"/proc/self/fd/{number}"
        assert MARKER not in tried(api, Cmd=["cat", up], WorkingDir=place)
        made = api(
            "POST", f"/containers/{running}/exec", {"Cmd": ["cat", up], "AttachStdout": True, "WorkingDir": place}
        )
        assert MARKER.encode() not in api("POST", f"/exec/{made.value['Id']}/start", {}).body


def test_symlinks_in_a_shared_volume_cannot_escape(api: Api, outside: Path) -> None:
    """A place to mount on lies behind a link that another container made: nothing is made or mounted on the host."""
    first = api.create("", host={"Binds": ["shared:/v"]})
    put(api, first, tar(("out", f"{'../' * 12}{outside}"), ("abs", str(outside))), "/v")
    for link in ("out", "abs"):
        for host in (
            {"Tmpfs": {f"/v/{link}/made": ""}},
            {"Binds": ["shared:/v", f"other:/v/{link}/made"]},
            {"Binds": ["shared:/v", f"/etc/hostname:/v/{link}/file"]},
        ):
            tried(api, Cmd=["true"], HostConfig={"Binds": ["shared:/v"]} | host)
    assert [path.name for path in outside.iterdir()] == ["marker"]


def test_an_images_links_do_not_undo_masks(api: Api) -> None:
    """/proc, /sys and /dev are the container's own, whatever the image has there."""
    image(api, "odd-links", ("elsewhere/x", b""))
    container = api.create("", Image="odd-links")
    for name in ("proc", "sys", "dev"):
        assert api("PUT", f"/containers/{container}/archive", tar((name, "/elsewhere")), path="/").status in (200, 400)
    api.ok("POST", "/commit", container=container, repo="odd-masks")
    script = (
        "wc -c </proc/keys; wc -c </proc/interrupts; mkdir /sys/fs/cgroup/x; ls -ld /proc/self/exe; test -c /dev/null"
    )
    text = tried(api, Image="odd-masks", Cmd=["sh", "-c", script])
    assert [line[8:] for line in text.splitlines()][:2] == ["0", "0"]
    assert "Read-only file system" in text


def test_a_volume_takes_nothing_from_the_host(api: Api, outside: Path) -> None:
    """An image names a volume by a path that climbs out; new volumes are filled from their place in the image."""
    image(api, "odd-volume", changes=f'VOLUME ["/{"../" * 12}{outside}"]')
    text = tried(api, Image="odd-volume", Cmd=["sh", "-c", f"cat {outside}/marker || ls -R {outside}"])
    assert MARKER not in text
    container = api.create("", Image="odd-volume")
    for mount in api.inspect(container)["Mounts"]:
        assert not list(Path(mount["Source"]).glob("*"))


def test_a_copy_executes_no_code_from_the_container(api: Api) -> None:
    """An .xz archive is unpacked without the program of that name that lies in the container; nobody's names are looked
    up with its libraries."""
    spy = b"#!/bin/sh\necho ran >>/spied\n"
    container = api.create("", User="nobody")
    put(
        api,
        container,
        tar(*((f"{place}/{name}", spy) for place in ("bin", "usr/bin") for name in ("xz", "gzip", "id"))),
    )
    put(api, container, lzma.compress(tar(("copied", b"x"))))
    put(api, container, tar(("owned", b"x")))
    assert api("HEAD", f"/containers/{container}/archive", path="/copied").status == 200
    assert api("HEAD", f"/containers/{container}/archive", path="/spied").status == 404
    assert not Path("/spied").exists()


def test_other_users_of_the_host_do_not_reach_layers(api: Api) -> None:
    """A setuid program in an image would be one of the host's, too."""
    container = api.run()
    drivers = api.inspect(container)["GraphDriver"]["Data"]
    volume = api.ok("POST", "/volumes/create", {"Name": "private"})["Mountpoint"]
    for place in (drivers["UpperDir"], drivers["MergedDir"], volume):
        assert Path(place).is_dir()
        nobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "test", "-e", place]
        assert subprocess.run(nobody, check=False).returncode != 0, place


def test_no_abstract_socket_is_open_to_containers(api: Api) -> None:
    """These belong to the network: a container with the host's would reach them."""
    text = tried(api, Cmd=["cat", "/proc/net/unix"], HostConfig={"NetworkMode": "host"})
    assert "/s.sock" in text
    assert " @" not in text


def test_a_git_ref_cannot_inject_an_option(api: Api, outside: Path) -> None:
    for ref in ("--output=x", f"--upload-pack=touch${{IFS}}{outside}/made", "-x", "a b", "a\nb"):
        answer = api("POST", "/build", remote=f"git://127.0.0.1:1/x.git#{ref}")
        assert "invalid refspec" in answer.body.decode(), answer.body
    assert [path.name for path in outside.iterdir()] == ["marker"]


@pytest.mark.skipif(not Path("/usr/bin/python3").exists(), reason="needs Debian's python3")
def test_sockets_for_the_kernels_crypto_are_refused(api: Api) -> None:
    """Only this family of the four is refused by the filter; the kernel itself may lack some."""
    script = (
        "import errno, socket\n"
        "for family in (socket.AF_INET, socket.AF_ALG, socket.AF_NETLINK, 39):\n"
        "    try: socket.socket(family, socket.SOCK_RAW if family == 16 else socket.SOCK_STREAM).close()\n"
        "    except OSError as error: print(family, errno.errorcode[error.errno])\n"
    )
    binds = ["/usr:/usr:ro", "/usr/lib:/lib:ro", "/usr/lib64:/lib64:ro"]
    refused = api.output("/usr/bin/python3", "-c", script, host={"Binds": binds}).splitlines()
    assert [line for line in refused if line.endswith("EPERM")] == ["38 EPERM"]


def test_nobody_takes_the_hosts_null_device(api: Api) -> None:
    """crun gives a process's streams to the process's user, and one of them may be this device."""
    container = api.run("", User="4321:4321", Healthcheck={"Test": ["CMD", "true"], "Interval": 50_000_000})
    assert api.exec(container, "sh", "-c", "cat; echo out >/dev/null; readlink /proc/self/fd/0")[1] == "/dev/null\n"
    until(lambda: api.inspect(container)["State"]["Health"]["Status"] == "healthy", what="a check")
    assert Path("/dev/null").stat().st_uid != 4321


def test_a_container_may_make_its_own_tunnel_device(api: Api) -> None:
    """As with dockerd: images for VPNs do so in place of asking for a --device."""
    told = api.output("sh", "-c", "exec 2>&1; mknod /tun c 10 200; mknod /kmsg c 1 11; cat /tun; cat /kmsg")
    refused = [line for line in told.splitlines() if "Operation not permitted" in line]
    assert len(refused) == 1, told
    assert "/kmsg" in refused[0]


def test_a_terminal_without_devices_is_refused_in_the_runtimes_wording(api: Api) -> None:
    """A volume on /dev can have anything in it."""
    api.ok("POST", "/volumes/create", {"Name": "devices"})
    container = api.create("", "true", host={"Binds": ["devices:/dev:nocopy"]}, Tty=True)
    answer = api("POST", f"/containers/{container}/start")
    assert answer.status == 400
    assert b"/dev/null: no such file" in answer.body
    api.ok("DELETE", f"/containers/{container}")
    api.ok("DELETE", "/volumes/devices")


def test_a_volume_is_never_mounted_over_the_host(api: Api, outside: Path) -> None:
    """A container puts a link above its volume's place while files are copied. No volume lands where the link leads."""
    (outside / "v").mkdir()
    host = {"Binds": ["swapped:/d/v"]}
    swap = f"while true; do mv /d /e && ln -s {'../' * 12}{outside} /d; rm -f /d; mv /e /d; usleep 5000; done"
    container = api.run("", "sh", "-c", swap, host=host)
    copied = tried = 0
    while tried < 60 or (not copied and tried < 1000):
        tried += 1
        answer = api("PUT", f"/containers/{container}/archive", tar(("planted", b"x")), path="/d/v")
        assert answer.status in (200, 400, 404), answer.body
        copied += answer.status == 200
        assert sorted(path.name for path in outside.rglob("*")) == ["marker", "v"]
        assert str(outside) not in Path(f"/proc/{api.pid}/mountinfo").read_text()
    assert copied


def test_symlinks_in_place_of_devices_cannot_escape(api: Api, outside: Path) -> None:
    """A volume on /dev has links where the runtime looks for devices and makes its own."""
    names = (
        "null",
        "zero",
        "full",
        "tty",
        "random",
        "urandom",
        "console",
        "ptmx",
        "fd",
        "stdin",
        "pts",
        "shm",
        "mqueue",
    )
    for terminal in (False, True):
        for target in (f"{'../' * 12}{outside}", str(outside)):
            first = api.create("", host={"Binds": ["devices:/v"]})
            put(api, first, tar(*((name, f"{target}/{name}") for name in names)), "/v")
            tried(
                api, Cmd=["sh", "-c", "echo x >/dev/null"], Tty=terminal, HostConfig={"Binds": ["devices:/dev:nocopy"]}
            )
            api.clear()
    assert [path.name for path in outside.iterdir()] == ["marker"]


def test_no_process_inherits_capabilities(api: Api) -> None:
    """Programs with capabilities of their own would gain more by them than the container may have."""
    script = ("grep", "CapInh", "/proc/self/status")
    none = "CapInh:\t0000000000000000\n"
    for host in ({}, {"Privileged": True}, {"CapAdd": ["ALL"]}):
        assert api.output(*script, host=host) == none
        container = api.run("", host=host)
        for wish in ({}, {"User": "nobody"}, {"Privileged": True}):
            assert api.exec(container, *script, **wish) == (0, none)


def capabilities(status: str, kind: str) -> int:
    return next(int(line.split()[1], 16) for line in status.splitlines() if line.startswith(kind))


USED = sum(1 << capability for capability in USED_BY_DAEMON)
WITHOUT_PRIVILEGED = sum(1 << capability for capability in Capability)


def test_the_engine_keeps_the_capabilities_that_it_uses_and_containers_can_have_all(api: Api) -> None:
    own = Path(f"/proc/{api.pid}/status").read_text()
    everything = capabilities(own, "CapBnd")
    assert capabilities(own, "CapEff") == capabilities(own, "CapPrm") == USED & everything != everything
    privileged = api.output("cat", "/proc/self/status", host={"Privileged": True})
    assert capabilities(privileged, "CapEff") == everything


def test_an_engine_whose_service_has_no_other_capabilities() -> None:
    """As docs/SECURITY.md describes for hosts without privileged containers."""
    names = ",".join(f"+{capability.name.lower()}" for capability in Capability)
    limit = f'ip link set lo up; exec setpriv --bounding-set=-all,{names} "$0" -m daemon.main "$@"; '
    with running(before=limit) as api:
        web = api.run("web", "httpd", "-f", "-h", "/etc", host={"Memory": 64 << 20, "Binds": ["data:/v"]})
        address = api.inspect(web)["NetworkSettings"]["IPAddress"]
        assert "root:" in api.output("wget", "-qO-", f"http://{address}/passwd")
        assert api.exec(web, "id", "-u") == (0, "0\n")
        image(api, "odd-made", ("file", b"x"))
        told = api.output("cat", "/proc/self/status", Image="odd-made", host={"Privileged": True})
        assert capabilities(told, "CapEff") == WITHOUT_PRIVILEGED & capabilities(
            Path("/proc/self/status").read_text(), "CapBnd"
        )


def test_a_part_of_a_volume_that_becomes_a_link_shows_nothing_of_the_host(api: Api, outside: Path) -> None:
    """Another container swaps the directory for links while containers start with it."""
    up = f"{'../' * 12}{outside}".replace("//", "/")
    swap = (
        "cd /v; while true; do mkdir -p real; mv -T real part; mv -T part real; "
        f"ln -s {outside} l; mv -T l part; rm part; ln -s {up} l; mv -T l part; rm part; done"
    )
    api.run("", "sh", "-c", swap, host={"Binds": ["parts:/v"]})
    mount = {"Type": "volume", "Source": "parts", "Target": "/x", "VolumeOptions": {"Subpath": "part"}}
    newest = api.at("1.45")
    seen: set[int] = set()
    for turn in range(100):
        if turn >= 12 and seen & {204, 400}:
            break
        made = newest.create("", "sh", "-c", "cat /x/marker; touch /x/made", host={"Mounts": [mount]})
        started = newest("POST", f"/containers/{made}/start")
        assert started.status in (204, 400, 404), started.body
        seen.add(started.status)
        if started.status == 204:
            newest.ok("POST", f"/containers/{made}/wait")
            assert MARKER.encode() not in newest("GET", f"/containers/{made}/logs", stdout=1, stderr=1).body
    assert [path.name for path in outside.iterdir()] == ["marker"]
    assert seen & {204, 400}, "the part was there at times, or a link that leads out"


@pytest.mark.parametrize(("access", "other"), [("ro", "/dev/shm"), ("rw", "/sys")])
def test_the_flags_of_a_mount_do_not_land_on_another(api: Api, outside: Path, access: str, other: str) -> None:
    """A second lookup of the destination would fail: by then the new mount has replaced the link on the way."""
    image(api, "odd", ("a/file", b""), ("a/l", "/a"))
    (outside / "l").symlink_to(other)
    told = tried(api, Image="odd", Cmd=["cat", "/proc/mounts"], HostConfig={"Binds": [f"{outside}:/a/l:{access}"]})
    assert "/proc proc" in told, told
    assert not re.search(rf" {'/a' if access == 'ro' else other} \w+ rw", told), told


@pytest.mark.parametrize("target", ["/proc", "/proc/1/task"])
def test_a_link_in_a_volume_puts_no_mount_over_proc(api: Api, outside: Path, target: str) -> None:
    (outside / "p").symlink_to(target)
    told = tried(api, Cmd=["echo", "has started"], HostConfig={"Binds": [f"{outside}:/v", f"{outside}:/v/p"]})
    assert "has started" not in told


def test_the_init_is_a_copy_and_a_bind_of_sysfs_is_writable(api: Api, outside: Path) -> None:
    (outside / "net").symlink_to("/sys/class/net")
    told = tried(
        api, Cmd=["cat", "/proc/mounts"], HostConfig={"Init": True, "Binds": [f"{outside}/net:/sys/class/net"]}
    )
    assert "/docker-init ramfs ro" in told
    assert "/sys/class/net sysfs" in told
