"""docker-py at the version that it settles on by itself, used as its users would."""

import io
import tarfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import docker
import docker.errors
import pytest
from docker.types import EndpointConfig, IPAMConfig, IPAMPool

from tests.integration.dockerpy import ENDLESS, connected_client
from tests.integration.shoald import NEWEST, Api
from tests.support.waiting import DEADLINE_S, until

pytestmark = [
    pytest.mark.api_version("1.44"),
    pytest.mark.root,
    # docker-py leaves the sockets of streams to the garbage collector.
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore:unclosed:ResourceWarning"),
]


@pytest.fixture
def client(api: Api) -> Iterator[Any]:
    yield from connected_client(api)


@pytest.fixture
def builder(images: Api) -> Iterator[Any]:
    """A client of the engine whose images are this test's own."""
    yield from connected_client(images)


def archive(**files: str) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, text in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(text)
            tar.addfile(member, io.BytesIO(text.encode()))
    return buffer.getvalue()


def test_docker_py_run_and_its_outcomes(client: Any) -> None:
    run = client.containers.run
    assert run("busybox", "echo hello", remove=True) == b"hello\n"
    assert list(run("busybox", ["seq", "3"], stream=True)) == [b"1\n", b"2\n", b"3\n"]
    assert run("busybox", "sh -c 'echo a; echo b >&2'", stdout=False, stderr=True, remove=True) == b"b\n"
    with pytest.raises(docker.errors.ContainerError) as failed:
        run("busybox", ["sh", "-c", "echo oops >&2; exit 3"], remove=True)
    assert (failed.value.exit_status, failed.value.stderr) == (3, b"oops\n")
    with pytest.raises(docker.errors.ImageNotFound):
        client.containers.create("nothing-like-this")
    with pytest.raises(docker.errors.APIError, match="executable file not found"):
        run("busybox", "nosuchprogram")

    box = client.containers.create("busybox", "sh -c 'exit 4'")
    codes: list[int] = []
    waiter = threading.Thread(target=lambda: codes.append(box.wait(condition="next-exit")["StatusCode"]))
    waiter.start()
    while waiter.is_alive():  # it may not wait yet when the first run ends
        box.start()
        waiter.join(0.5)
    assert codes == [4]
    short = run("busybox", "sleep 0.5", detach=True, auto_remove=True)
    assert short.wait(condition="removed")["StatusCode"] == 0
    with pytest.raises(docker.errors.NotFound):
        short.reload()
    pruned = client.containers.prune(filters={"label": "none"})
    assert (pruned["ContainersDeleted"], pruned["SpaceReclaimed"]) == (None, 0)
    assert box.id in client.containers.prune()["ContainersDeleted"]
    assert client.containers.list(all=True) == []


def test_docker_py_inspects_a_container(client: Any) -> None:
    before = int(time.time())
    box = client.containers.run("busybox", ENDLESS, name="box", detach=True, ports={"80/tcp": None}, hostname="here")
    follower = box.logs(stream=True, follow=True, timestamps=True)
    assert next(follower).endswith(b"Z ready\n")
    assert box.logs(since=before - 5, until=time.time() + 5) == b"ready\n"
    assert box.logs(tail=0) == box.logs(since=time.time() + 60) == b""
    assert (
        box.exec_run("sh -c 'echo $A; pwd; id -u'", environment={"A": "b"}, workdir="/tmp", user="5")[1]
        == b"b\n/tmp\n5\n"
    )
    code, (stdout, stderr) = box.exec_run(["sh", "-c", "echo a; echo b >&2; exit 5"], demux=True)
    assert (code, stdout, stderr) == (5, b"a\n", b"b\n")
    assert list(box.exec_run(["sh", "-c", "echo a; echo b >&2"], stream=True, demux=True).output) in (
        [(b"a\n", None), (None, b"b\n")],
        [(None, b"b\n"), (b"a\n", None)],
    )
    talk = box.exec_run("cat", stdin=True, socket=True).output
    talk._sock.sendall(b"through\n")
    assert talk.read(8 + 8) == b"\x01\0\0\0\0\0\0\x08through\n"
    talk.close()
    assert box.exec_run("test -t 0", tty=True).exit_code == 0

    assert box.put_archive("/tmp", archive(put="12345"))
    pieces, stat = box.get_archive("/tmp/put", chunk_size=100, encode_stream=True)
    with tarfile.open(fileobj=io.BytesIO(b"".join(pieces))) as tar:
        assert tar.extractfile("put").read() == b"12345"  # type: ignore[union-attr]
    assert (stat["name"], stat["size"]) == ("put", 5)
    assert {"Path": "/tmp/put", "Kind": 1} in box.diff()
    with tarfile.open(fileobj=io.BytesIO(b"".join(box.export()))) as tar:
        assert "tmp/put" in tar.getnames()

    once, flow = box.stats(stream=False), box.stats(decode=True)
    first, second = next(flow), next(flow)
    assert once["precpu_stats"]["system_cpu_usage"] < once["cpu_stats"]["system_cpu_usage"]
    assert first["name"] == "/box"
    assert first["read"] < second["read"]
    flow.close()
    assert box.stats(stream=False, one_shot=True)["memory_stats"]["usage"] > 0
    assert box.top(ps_args="-o pid,args")["Titles"][0] == "PID"
    box.reload()
    assert (box.status, box.ports["80/tcp"][0]["HostIp"], box.attrs["Config"]["Hostname"]) == (
        "running",
        "0.0.0.0",
        "here",
    )


def test_lifecycle_of_a_container(client: Any) -> None:
    box = client.containers.run("busybox", ENDLESS, name="box", detach=True, restart_policy={"Name": "always"})
    until(lambda: box.logs() == b"ready\n")
    box.pause()
    assert client.containers.get("box").status == "paused"
    box.unpause()
    box.update(mem_limit="96m", memswap_limit="192m", cpu_shares=512, restart_policy={"Name": "no"})
    box.rename("crate")
    box.reload()
    host = box.attrs["HostConfig"]
    assert (box.name, host["Memory"], host["CpuShares"], host["RestartPolicy"]["Name"]) == (
        "crate",
        96 << 20,
        512,
        "no",
    )
    # duration: the container's grace period
    box.restart(timeout=5)
    until(lambda: box.logs(tail=2) == b"ready\nready\n")
    box.kill(signal="TERM")
    assert box.wait(timeout=DEADLINE_S)["StatusCode"] in (0, 143)
    assert [one.status for one in client.containers.list(all=True, filters={"status": "exited", "name": "crate"})] == [
        "exited"
    ]
    assert client.containers.list(sparse=True, all=True, limit=1)[0].attrs["State"] == "exited"
    box.remove(v=True)
    with pytest.raises(docker.errors.NotFound, match="No such container: crate"):
        client.containers.get("crate")


def test_docker_py_manages_networks_and_volumes(client: Any) -> None:
    pool = IPAMPool(
        subnet="10.78.0.0/24", gateway="10.78.0.1", iprange="10.78.0.128/25", aux_addresses={"x": "10.78.0.200"}
    )
    blue = client.networks.create(
        "blue", driver="bridge", ipam=IPAMConfig(pool_configs=[pool]), labels={"a": "b"}, internal=True,
        options={"com.docker.network.bridge.enable_icc": "true"}, check_duplicate=True, attachable=True, scope="local",
    )  # fmt: skip
    endpoint = EndpointConfig("1.44", aliases=["nick"], ipv4_address="10.78.0.9", mac_address="02:42:0a:4e:00:99")
    first = client.containers.run(
        "busybox", ENDLESS, name="first", detach=True, network="blue", networking_config={"blue": endpoint}
    )
    first.reload()
    told = first.attrs["NetworkSettings"]["Networks"]["blue"]
    assert (told["IPAddress"], told["MacAddress"]) == ("10.78.0.9", "02:42:0a:4e:00:99")
    assert "nick" in told["Aliases"]
    assert client.containers.run("busybox", "ping -c1 -W3 nick", network="blue", remove=True).startswith(
        b"PING nick (10.78.0.9)"
    )
    second = client.containers.run("busybox", ENDLESS, detach=True)
    blue.connect(second, aliases=["other"], ipv4_address="10.78.0.10", driver_opt={"a": "b"})
    assert first.exec_run("ping -c1 -W3 other").exit_code == 0
    blue.reload()
    assert {one.id for one in blue.containers} == {first.id, second.id}
    assert [one.name for one in client.networks.list(names=["blue"], filters={"label": "a=b"}, greedy=True)] == ["blue"]
    with pytest.raises(docker.errors.APIError) as busy:
        blue.remove()
    assert busy.value.status_code == 403
    blue.disconnect(second, force=True)
    client.networks.create("unused")
    assert client.networks.prune()["NetworksDeleted"] == ["unused"]

    data = client.volumes.create(
        "data", driver="local", labels={"keep": "yes"}, driver_opts={"type": "tmpfs", "device": "tmpfs"}
    )
    assert (
        client.containers.run(
            "busybox", "stat -f -c %T /d", volumes={"data": {"bind": "/d", "mode": "rw"}}, remove=True
        )
        == b"tmpfs\n"
    )
    assert [one.name for one in client.volumes.list(filters={"label": "keep=yes"})] == [data.name]
    client.api.create_volume()
    assert len(client.volumes.prune()["VolumesDeleted"]) == 1
    client.volumes.create("named")
    assert client.volumes.prune(filters={"all": True})["VolumesDeleted"] == ["named"]
    data.remove(force=True)
    with pytest.raises(docker.errors.NotFound):
        client.volumes.get("data")


def test_docker_py_calls_the_system_endpoints(client: Any) -> None:
    """What it says of itself, and what it tells while things happen."""
    since = time.time()
    box = client.containers.run("busybox", "true", detach=True, labels={"a": "b"}, volumes=["data:/d"])
    box.wait()
    used = client.df()
    assert [one["Id"] for one in used["Containers"]] == [box.id]
    assert [(one["Name"], one["UsageData"]["RefCount"]) for one in used["Volumes"]] == [("data", 1)]
    assert used["LayersSize"] >= used["Images"][0]["Size"] > 0
    info, version = client.info(), client.version()
    assert (info["Containers"], info["ServerVersion"]) == (1, version["Version"])
    assert (version["ApiVersion"], version["MinAPIVersion"], client.ping()) == (NEWEST, "1.24", True)
    box.remove()
    told = client.events(since=since, until=time.time() + 0.1, filters={"type": "container"}, decode=True)
    assert [event["Action"] for event in told] == ["create", "start", "die", "destroy"]
    flow = client.events(decode=True, filters={"event": ["create"], "type": "volume"})
    threading.Timer(0.2, client.volumes.create, ["late"]).start()
    assert next(flow)["Actor"]["ID"] == "late"
    flow.close()


def test_docker_py_manages_images(builder: Any, tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text(
        "FROM busybox AS one\nARG WORD=none\nRUN echo $WORD >/word\n"
        "FROM one AS two\nLABEL a=b\nCOPY . /all/\nCMD cat /word\n"
    )
    (tmp_path / ".dockerignore").write_text("skipped\n")
    (tmp_path / "skipped").touch()
    (tmp_path / "kept").touch()
    image, log = builder.images.build(
        path=str(tmp_path), tag="made:one", buildargs={"WORD": "hello"}, target="two", labels={"c": "d"}, rm=True,
        container_limits={"memory": 64 << 20}, shmsize=1 << 20, network_mode="none", extra_hosts={"x": "10.0.0.1"},
        platform="linux/amd64", cache_from=["busybox"], forcerm=True, pull=False, nocache=True,
    )  # fmt: skip
    assert any("Successfully tagged made:one" in line.get("stream", "") for line in log)
    assert (image.tags, image.labels) == (["made:one"], {"a": "b", "c": "d"})
    assert builder.containers.run("made:one", remove=True) == b"hello\n"
    assert builder.containers.run("made:one", "ls /all", remove=True) == b"Dockerfile\nkept\n"
    with pytest.raises(docker.errors.BuildError, match="returned a non-zero code: 3") as failed:
        builder.images.build(fileobj=io.BytesIO(b"FROM busybox\nRUN exit 3\n"))
    assert list(failed.value.build_log)
    assert image.tag("made", tag="two")
    assert image.history()[0]["Id"] == image.id
    assert [one.id for one in builder.images.list(name="made", filters={"label": "a=b"})] == [image.id]

    assert builder.images.prune_builds(all=True)["CachesDeleted"]
    image.reload()
    saved = b"".join(image.save(named="made:two"))
    builder.images.remove("made:one")
    builder.images.remove("made:two", force=True)
    with pytest.raises(docker.errors.ImageNotFound):
        builder.images.get("made:two")
    assert [(one.id, one.tags) for one in builder.images.load(saved)] == [(image.id, ["made:two"])]

    box = builder.containers.run("made:two", "touch /new", detach=True)
    box.wait()
    changed = box.commit(
        repository="made", tag="three", message="m", author="me", changes=["ENV A=b"], conf={"Cmd": ["env"]}
    )
    assert b"A=b\n" in builder.containers.run(changed, remove=True)
    box.remove()
    builder.images.remove(changed.id)
    builder.images.build(fileobj=io.BytesIO(b"FROM busybox\nLABEL left=over\n"))
    deleted = builder.images.prune(filters={"dangling": True, "label": "left=over"})
    assert any("Deleted" in one for one in deleted["ImagesDeleted"])
