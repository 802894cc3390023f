"""A swarm of two hosts that each have a user namespace, as unprivileged LXC containers do."""

import hashlib
import io
import json
import subprocess
import tarfile
from collections.abc import Iterator

import pytest

from lab import hosts, swarm
from lab.lab import Lab, running
from tests.e2e.client import Docker, ModernDocker
from tests.e2e.conftest import RUN
from tests.support.swarm_cli import cli, wait_running
from tests.support.waiting import until
from worker.engine.images.platforms import HOST


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running(f"{RUN}-lxc", managers=1, workers=1, registry=False, unprivileged=True) as made:
        swarm.form(made)
        yield made


@pytest.fixture
def docker(lab: Lab) -> Docker:
    return ModernDocker(lab.socket("m1"))


def member(name: str, kind: bytes = tarfile.REGTYPE, **fields: object) -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    info.type, info.mode = kind, 0o755
    for field, value in fields.items():
        setattr(info, field, value)
    return info


def tar(*members: tarfile.TarInfo | tuple[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as archive:
        for entry in members:
            if isinstance(entry, tuple):
                archive.addfile(member(entry[0], size=len(entry[1])), io.BytesIO(entry[1]))
            else:
                archive.addfile(entry)
    return buffer.getvalue()


def load(docker: Docker, name: str, *layers: bytes) -> subprocess.CompletedProcess[bytes]:
    ids = [f"sha256:{hashlib.sha256(layer).hexdigest()}" for layer in layers]
    config = {"os": "linux", "architecture": HOST.architecture, "rootfs": {"type": "layers", "diff_ids": ids}}
    files = [(f"{number}.tar", layer) for number, layer in enumerate(layers)]
    manifest = [{"Config": "c.json", "RepoTags": [name], "Layers": [path for path, _ in files]}]
    content = tar(("c.json", json.dumps(config).encode()), ("manifest.json", json.dumps(manifest).encode()), *files)
    return subprocess.run(docker.argv("load"), input=content, capture_output=True, check=False)


def answer(lab: Lab, host: str, port: int) -> str:
    """The host name of the task behind a published port of `host`, asked from outside the swarm; empty if none."""
    return lab.run("switch", "curl", "-sm2", f"http://{lab.host(host).address}:{port}/hostname").stdout.strip()


def test_overlays_names_and_the_routing_mesh_in_a_user_namespace(lab: Lab, docker: Docker) -> None:
    assert lab.run("w1", "cat", "/proc/self/uid_map").stdout.split() == ["0", str(hosts.FIRST_ID), str(hosts.IDS)]
    docker.ok("network", "create", "-d", "overlay", "--attachable", "back")
    docker.ok("secret", "create", "word", "-", stdin="open")
    flags = ("--network", "back", "--constraint", "node.role==worker", "--secret", "word", "--hostname", "served")
    docker.ok(
        "service", "create", "-d", "--name", "web", *flags, "-p", "8080:80", "busybox", "httpd", "-f", "-h", "/etc"
    )
    assert wait_running(lab, "web", 1) == {"w1": 1}
    for host in ("m1", "w1"):
        until(lambda host=host: answer(lab, host, 8080) == "served", what=f"the port on {host}")
    assert docker.ok("run", "--rm", "--network", "back", "busybox", "wget", "-qO-", "http://web/hostname") == "served"
    worker = cli(lab, "w1")
    assert worker.ok("exec", worker.ok("ps", "-q"), "cat", "/run/secrets/word") == "open"


def test_more_rules_than_fit_into_one_netlink_message(lab: Lab, docker: Docker) -> None:
    ports = ("-p", "20000-20599:20000-20599", "--hostname", "many")
    docker.ok(
        "service", "create", "-d", "--name", "many", *ports, "busybox", "httpd", "-f", "-p", "20599", "-h", "/etc"
    )
    for host in ("m1", "w1"):
        until(lambda host=host: answer(lab, host, 20599) == "many", what=f"the last port on {host}")
    docker.ok("service", "rm", "many")


def test_directories_of_the_image_can_be_removed_and_replaced(docker: Docker) -> None:
    docker.ok("run", "--name", "box", "busybox", "sh", "-ec", "rm -r /var /home; mkdir /var; touch /var/new")
    assert {"D /home", "A /var/new", "D /var/www"} <= set(docker.ok("diff", "box").splitlines())
    docker.ok("commit", "box", "changed")
    assert docker.ok("run", "--rm", "changed", "ls", "/var") == "new"
    saved = subprocess.run(docker.argv("save", "changed"), capture_output=True, check=True).stdout
    assert b"var/.wh..wh..opq" in saved
    assert b"user.overlay" not in saved


def test_layers_with_opaque_directories_and_device_nodes(docker: Docker) -> None:
    null = member("nodes/null", tarfile.CHRTYPE, devmajor=1, devminor=3)
    lower = tar(null, member("nodes/link", tarfile.LNKTYPE, linkname=null.name), member("a/old"), member("b/old"))
    forged = member("b", tarfile.DIRTYPE, pax_headers={"SCHILY.xattr.user.overlay.opaque": "y"})
    done = load(docker, "layered:latest", lower, tar(member("a/.wh..wh..opq"), member("a/new"), forged))
    assert done.returncode == 0, done.stderr
    found = docker.ok("run", "--rm", "-v", "/bin/busybox:/busybox", "layered", "/busybox", "find", "/a", "/b", "/nodes")
    assert found.split() == ["/a", "/a/new", "/b", "/b/old", "/nodes"]


def test_an_owner_outside_the_namespace_is_named(docker: Docker) -> None:
    done = load(docker, "foreign:latest", tar(member("file", uid=hosts.IDS)))
    assert done.returncode != 0
    assert f"uid {hosts.IDS} is not mapped" in done.stderr.decode()


def test_limits_and_devices_in_a_user_namespace(docker: Docker) -> None:
    flags = ["--ulimit", "memlock=-1", "--oom-score-adj", "-500", "--domainname", "example.test", "-m", "64m"]
    script = "head -c 3 /dev/other | wc -c; cat /proc/sys/kernel/domainname /proc/sys/net/core/somaxconn"
    flags += ["--device", "/dev/zero:/dev/other", "--sysctl", "net.core.somaxconn=77"]
    assert docker.ok("run", "--rm", *flags, "busybox", "sh", "-c", script).split() == ["3", "example.test", "77"]
