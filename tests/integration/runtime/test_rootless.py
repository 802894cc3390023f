"""An engine whose root is an ordinary user of the host (docs/adr/0010): in a user namespace, with its own cgroup."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.shoald import APART, START_S, Api, _child
from tests.support.waiting import until
from worker.engine.files.tree import remove_tree

pytestmark = pytest.mark.root
USER, IDS = 300_000, 65_536
"""The user who is root there, and how many ids follow for users of containers."""
PARENT = "shoald-rootless"
PREPARE = """
mount -t tmpfs tmpfs /mnt; mkdir /mnt/up /mnt/work
mount -t overlay overlay -o lowerdir=/root,upperdir=/mnt/up,workdir=/mnt/work /root; chmod 755 /root
cd /sys/fs/cgroup; ! mountpoint -q unified || { umount unified; mount -t tmpfs -o mode=777 tmpfs unified; }
cd "$OLDPWD"; as_user="setpriv --reuid=$USER --regid=$USER --clear-groups"
exec $as_user unshare --user --net --mount --pid --fork --kill-child --mount-proc sh -ec "$BEGIN" "$@"
"""
"""Python and its packages may lie in root's home."""
BEGIN = """
until [ "$(id -u)" = 0 ]; do sleep 0.05; done
ip link set lo up; exec "$0" -m daemon.main "$@"
"""


@contextlib.contextmanager
def delegated() -> Iterator[None]:
    """A cgroup of the user's own, as systemd gives with `Delegate=`."""
    top = Path("/sys/fs/cgroup")
    places = [top] if (top / "cgroup.controllers").exists() else [path for path in top.iterdir() if path.is_dir()]
    made = [place / PARENT for place in places if place.name != "unified"]
    try:
        for group in made:
            group.mkdir(exist_ok=True)
            for file in ("cpuset.cpus", "cpuset.mems"):
                if (group / file).exists():
                    (group / file).write_text((group.parent / file).read_text())
            if (group / "cgroup.clone_children").exists():
                (group / "cgroup.clone_children").write_text("1")
            for file in (".", "cgroup.procs", "tasks", "cgroup.subtree_control"):
                if (group / file).exists():
                    os.chown(group / file, USER, USER)
        yield
    finally:
        for group in made:
            for below in [*group.glob("*/"), group]:
                below.rmdir()


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    directory = Path(tempfile.mkdtemp(prefix="shoald-"))
    os.chown(directory, USER, USER)
    with delegated(), (directory / "log").open("wb") as log:
        flags = ["--data-root", f"{directory}/lib", "--exec-root", f"{directory}/run", "--cgroup-parent", PARENT]
        command = ["sh", "-ec", PREPARE, "sh", sys.executable, *flags, "-H", f"unix://{directory}/s"]
        process = subprocess.Popen(
            [*APART, *command],
            env=os.environ | {"BEGIN": BEGIN, "USER": str(USER), "PYTHONDONTWRITEBYTECODE": "1"},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
        try:
            found = until(lambda: _inside(process.pid), what="the user namespace")
            for kind in ("uid", "gid"):
                Path(f"/proc/{found}/{kind}_map").write_text(f"0 {USER} {IDS}\n")
            api = Api(directory / "s", found, "1.44")
            until(lambda: process.poll() is not None or _answers(api), timeout_s=START_S, what="an answer")
            assert process.poll() is None, (directory / "log").read_text()
            yield api
            api.clear()
        finally:
            # A process that has changed its user does not end with its parent; with the first one, all of them end.
            os.kill(_child(process.pid), signal.SIGKILL)
            process.wait()
            remove_tree(directory)


def _inside(pid: int) -> int | None:
    """The first process below `pid` that is in another user namespace."""
    ours = os.stat("/proc/self/ns/user").st_ino
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # a short command of the script has just ended
        while children := Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            pid = int(children[0])
            if os.stat(f"/proc/{pid}/ns/user").st_ino != ours:
                return pid
    return None


def _answers(api: Api) -> bool:
    try:
        return api("GET", "/_ping").status == 200
    except OSError:
        return False


def test_containers_run_with_network_limits_and_builds(api: Api) -> None:
    assert api.output("id", "-u") == "0\n"
    web = api.run("web", "httpd", "-f", "-h", "/etc", host={"Memory": 64 << 20})
    address = api.inspect(web)["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]
    assert "root:" in api.output("wget", "-qO-", f"http://{address}/passwd")
    assert api.ok("GET", f"/containers/{web}/stats", stream=0)["memory_stats"]["limit"] == 64 << 20
    main = api.inspect(web)["State"]["Pid"]
    told = Path(f"/proc/{api.pid}/root/proc/{main}/status").read_text()
    assert f"Uid:\t{USER}\t" in told, "root in the container is the user"
    api.ok("POST", "/commit", container=web, repo="made")
    assert api.output("id", "-u", Image="made") == "0\n"
