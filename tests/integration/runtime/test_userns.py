"""Containers in a user namespace (`userns-remap`): everything that reads or writes their files from outside."""

import io
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.cli import Cli
from tests.integration.shoald import NEWEST, Api, running
from tests.support.waiting import until

pytestmark = pytest.mark.root

OWN_ETC = """
mount -t tmpfs tmpfs /mnt; mkdir /mnt/up /mnt/work
mount -t overlay overlay -o lowerdir=/etc,upperdir=/mnt/up,workdir=/mnt/work /etc; umount -l /mnt
"""
"""A user is made there, and not on this machine."""
PING = bytes.fromhex("01000002 00200000 00000000 00000000 00000000")
"""The capability NET_RAW in force for whoever runs the program."""


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running("--userns-remap=default", before=OWN_ETC) as found:
        yield found.at("1.44")


def listed(answer: bytes) -> dict[str, tarfile.TarInfo]:
    with tarfile.open(fileobj=io.BytesIO(answer)) as tar:
        return {member.name: member for member in tar}


def test_a_container_is_root_of_its_own_ids_alone(api: Api, tmp_path: Path) -> None:
    info = api.ok("GET", "/info")
    assert "name=userns" in info["SecurityOptions"]
    first = int(info["DockerRootDir"].rpartition("/")[2].partition(".")[0])
    assert first >= 100000
    tmp_path.chmod(0o755)
    (tmp_path / "private").write_text("x")
    (tmp_path / "private").chmod(0o600)
    script = """
    cat /proc/self/uid_map; id -u; stat -c %u /etc/passwd /b/private; cat /b/private || echo denied
    echo 10.0.0.1 more >>/etc/hosts && grep more /etc/hosts; cat /etc/resolv.conf >/dev/null && echo out >/dev/stdout
    chmod 600 /dev/null || echo kept
    """
    told = api.output("sh", "-c", script, host={"Binds": [f"{tmp_path}:/b:ro"]})
    words = [line.split() for line in told.splitlines() if "Permission" not in line and "permitted" not in line]
    assert words == [
        ["0", str(first), "65536"],
        ["0"],
        ["0"],
        ["65534"],
        ["denied"],
        ["10.0.0.1", "more"],
        ["out"],
        ["kept"],
    ]
    assert Path("/dev/null").stat().st_uid == 0, "the runtime may give a container what it has as stdin"


def test_a_process_of_the_host_with_these_ids_changes_nothing_of_the_engines(api: Api) -> None:
    """Such a process is no container's, and could prepare files there that the engine then trusts. Neither does it read
    records: these have passwords of all containers."""
    api.ok("POST", "/volumes/create", {"Name": "mine"})
    api.run("owner", "sleep", "1000", host={"Binds": ["mine:/v"]})
    root = Path(api.ok("GET", "/info")["DockerRootDir"])
    uid, gid = root.name.split(".")
    contents = ("upper", "diff", "merged", "_data")  # of containers, and theirs to change
    look = (
        f"find {root} {root.parent} -xdev \\( {' -o '.join(f'-name {name}' for name in contents)} \\) -prune -o -print"
    )
    attempt = (
        'while read -r path; do [ ! -w "$path" ] || echo "$path"; '
        '[ ! -f "$path" ] || [ ! -r "$path" ] || echo "${path##*/}"; done'
    )
    ids = f"setpriv --reuid={uid} --regid={gid} --clear-groups"
    inside = ["nsenter", "-t", str(api.pid), "-m", "sh", "-c", f"{look} | {ids} sh -c '{attempt}'; {look} | wc -l"]
    told = subprocess.run(inside, capture_output=True, text=True, check=True).stdout.split()
    assert int(told[-1]) > 20
    assert set(told[:-1]) <= {"hosts", "hostname", "resolv.conf", "resolv.conf.hash", "console", ".dockerenv"}
    api.clear()


def test_any_user_of_a_container_listens_on_low_ports(api: Api) -> None:
    assert api.output("sh", "-c", "httpd -p 80 && echo listens", User="1000") == "listens\n"


def test_privileged_and_host_modes_need_the_hosts_user_namespace(api: Api) -> None:
    for wish, words in (
        ({"Privileged": True}, "privileged mode is incompatible with user namespaces"),
        ({"NetworkMode": "host"}, "cannot share the host's network namespace when user namespaces are enabled"),
        ({"PidMode": "host"}, "cannot share the host PID namespace when user namespaces are enabled"),
    ):
        body = {"Image": "busybox", "HostConfig": wish}
        answer = api("POST", "/containers/create", body)
        assert answer.status == 400
        assert words in answer.value["message"]
        assert "4294967295" in api.output("cat", "/proc/self/uid_map", host={**wish, "UsernsMode": "host"})


def test_files_come_and_go_with_the_owners_that_containers_see(api: Api) -> None:
    container = api.run("files", "sh", "-c", "mkdir /d; echo a >/d/a; chown 7:8 /d/a; exec sleep 1000")
    until(lambda: api.exec(container, "test", "-O", "/d")[0] == 0, what="the directory")
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        program = tarfile.TarInfo("new/ping")
        data = Path("/bin/busybox").read_bytes()
        program.uid, program.gid, program.mode, program.size = 5, 6, 0o755, len(data)
        program.pax_headers = {"SCHILY.xattr.security.capability": PING.decode()}
        tar.addfile(program, io.BytesIO(data))
    api.ok("PUT", f"/containers/{container}/archive", buffer.getvalue(), path="/d")
    assert api.exec(container, "stat", "-c", "%u %g", "/d/a", "/d/new", "/d/new/ping")[1] == "7 8\n0 0\n5 6\n"
    assert api.exec(container, "/d/new/ping", "-c1", "127.0.0.1", User="33")[0] == 0
    for archive, top in (
        (api("GET", f"/containers/{container}/archive", path="/d").body, "d"),
        (api("GET", f"/containers/{container}/export").body, "d"),
    ):
        found = listed(archive)
        assert [(found[name].uid, found[name].gid) for name in (top, f"{top}/a", f"{top}/new/ping")] == [
            (0, 0),
            (7, 8),
            (5, 6),
        ]
        assert found[f"{top}/new/ping"].pax_headers["SCHILY.xattr.security.capability"] == PING.decode()
    changes = {change["Path"] for change in api.ok("GET", f"/containers/{container}/changes")}
    assert changes == {"/d", "/d/a", "/d/new", "/d/new/ping"}
    api.ok("POST", "/commit", {}, container=container, repo="kept")
    seen = ("sh", "-c", "stat -c '%u %g' /d/a && /d/new/ping -c1 127.0.0.1 >/dev/null && echo heard")
    assert api.output(*seen, Image="kept", User="33") == "7 8\nheard\n"
    assert api.output("stat", "-c", "%u", "/d/a", Image="kept", host={"UsernsMode": "host"}) == "7\n"
    api.ok("DELETE", f"/containers/{container}", force=1)


def test_a_volume_begins_with_what_the_image_has_and_is_written_to(api: Api) -> None:
    script = "stat -c '%u %g %a' /v /v/shadow; touch /v/new && stat -c %u /v/new"
    told = api.output("sh", "-c", "cp -a /etc/. /v/; " + script, host={"Binds": ["one:/v"]})
    assert told == "0 0 755\n0 0 600\n0\n"
    assert (
        api.output("sh", "-c", "stat -c '%u %a' /etc/shadow; touch /etc/x", host={"Binds": ["two:/etc"]}) == "0 600\n"
    )
    there = Path(api.ok("GET", "/volumes/two")["Mountpoint"])
    assert there.stat().st_uid >= 100000
    assert (there / "x").stat().st_uid == there.stat().st_uid


def test_a_directory_that_is_made_for_a_bind_is_the_containers(api: Api, tmp_path: Path) -> None:
    told = api.output("sh", "-c", "touch /b/x; stat -c %u /b /b/x", host={"Binds": [f"{tmp_path}/new/one:/b"]})
    assert told == "0\n0\n"


def test_containers_share_namespaces_with_one_another(api: Api) -> None:
    one = api.run("shares", "sh", "-c", "echo a >/dev/shm/a; exec sleep 1000", host={"IpcMode": "shareable"})
    wish = {f"{kind}Mode": f"container:{one}" for kind in ("Network", "Pid", "Ipc")}
    told = api.output("sh", "-c", "cat /dev/shm/a; cat /proc/1/comm; hostname", host=wish)
    assert told == f"a\nsleep\n{one[:12]}\n"
    api.ok("DELETE", f"/containers/{one}", force=1)


DOCKERFILE = """
FROM busybox AS one
RUN mkdir /d && echo one >/d/one && chown 5:6 /d/one && chmod 600 /d/one
FROM busybox
COPY --from=one --chown=7:8 /d /d
RUN --mount=type=cache,target=/c,uid=3 stat -c 'cache %u' /c && touch /c/x
RUN --mount=type=bind,from=one,source=/d,target=/b stat -c 'bind %u' /b/one && cat /b/one
RUN --mount=type=bind,target=/b cat /b/Dockerfile >/dev/null && touch /made
RUN --mount=type=bind,target=/b,rw touch /b/new
RUN --mount=type=secret,id=s,uid=9 stat -c 'secret %u' /run/secrets/s
RUN stat -c 'copied %u' /d/one
"""


def test_builds_with_userns_remap(api: Api, tmp_path: Path) -> None:
    (tmp_path / "c").mkdir()
    (tmp_path / "c/Dockerfile").write_text(DOCKERFILE)
    (tmp_path / "secret").write_text("s")
    docker = Cli(api, tmp_path)
    options = ("--progress=plain", f"--secret=id=s,src={tmp_path / 'secret'}", "-t", "made", str(tmp_path / "c"))
    code, stderr = docker.run_with_stderr("build", *options)
    assert code == 0, stderr
    for words in ("cache 3", "bind 5", " one", "secret 9", "copied 7"):
        assert f"{words}\n" in stderr, stderr
    assert docker("run", "--rm", "made", "stat", "-c", "%u", "/made", "/d/one") == "0\n7\n"
    assert "Loaded image: made" in docker("load", stdin=api("GET", "/images/made/get").body)


def test_a_task_has_its_secrets(api: Api, tmp_path: Path) -> None:
    docker = Cli(api, tmp_path)
    docker("swarm", "init", "--advertise-addr", "127.0.0.1")
    docker("secret", "create", "s", "-", stdin=b"hidden\n")
    docker("config", "create", "c", "-", stdin=b"told\n")
    docker(
        *("service", "create", "--detach", "--name", "reads", "--restart-condition", "none", "--user", "7"),
        *("--secret", "source=s,target=s,uid=7,mode=0400", "--config", "source=c,target=/etc/told"),
        *("busybox", "cat", "/run/secrets/s", "/etc/told"),
    )
    until(lambda: docker("service", "logs", "--raw", "reads") == "hidden\ntold\n", what="its output")
    docker("swarm", "leave", "--force")


def test_mounting_a_volume_subpath(api: Api) -> None:
    api.output("mkdir", "/v/sub", host={"Binds": ["parts:/v"]})
    mount = {"Type": "volume", "Source": "parts", "Target": "/x", "VolumeOptions": {"Subpath": "sub"}}
    newest = api.at(NEWEST)
    assert newest.output("sh", "-c", "echo it >/x/f; stat -c %u /x/f; cat /x/f", host={"Mounts": [mount]}) == "0\nit\n"


def test_an_image_as_a_mount(api: Api) -> None:
    mount = {"Type": "image", "Source": "busybox", "Target": "/m"}
    assert api.at(NEWEST).output("stat", "-c", "%u", "/m/bin/busybox", host={"Mounts": [mount]}) == "0\n"
