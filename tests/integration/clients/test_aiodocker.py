"""aiodocker at the version that it settles on by itself, used as its users would."""

import asyncio
import io
import tarfile
import time
from collections.abc import AsyncIterator
from typing import Any

import aiodocker
import pytest
import pytest_asyncio

from tests.integration.shoald import NEWEST, Api
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]
ENDLESS = {"Image": "busybox", "Cmd": ["sh", "-c", "echo ready; exec sleep 1000"]}


@pytest_asyncio.fixture
async def client(api: Api) -> AsyncIterator[aiodocker.Docker]:
    async with aiodocker.Docker(url=f"unix://{api.path}") as made:
        yield made


def archive(name: str, data: bytes) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        member = tarfile.TarInfo(name)
        member.size = len(data)
        tar.addfile(member, io.BytesIO(data))
    return buffer.getvalue()


async def test_aiodocker_manages_containers(client: aiodocker.Docker) -> None:
    # Also what comes before the client's stream is open: the client opens it in the background.
    heard = client.events.subscribe(since=f"{time.time():.9f}")
    host: dict[str, Any] = {"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}, "AutoRemove": True, "Init": True}
    box = await client.containers.run(ENDLESS | {"HostConfig": host, "ExposedPorts": {"80/tcp": {}}}, name="box")
    assert client.api_version == f"v{NEWEST}"
    async for line in box.log(stdout=True, follow=True):
        assert line == "ready\n"
        break
    assert [bound["HostPort"] for bound in await box.port(80) or []] == ["8080", "8080"]
    run = await box.exec(["sh", "-c", "cat; pwd; exit 4"], stdin=True, workdir="/tmp", environment={"A": "b"})
    async with run.start() as stream:
        await stream.write_in(b"through\n")
        assert (await stream.read_out()).data == b"through\n"  # type: ignore[union-attr]
    detached = await box.exec(["touch", "/made"])
    await detached.start(detach=True)
    await box.put_archive("/tmp", archive("put", b"12345"))
    with await box.get_archive("/tmp/put") as tar:
        assert tar.extractfile("put").read() == b"12345"  # type: ignore[union-attr]
    readings = [reading async for reading in _first(box.stats(stream=True), 2)]
    assert readings[0]["name"] == "/box"
    assert readings[0]["read"] < readings[1]["read"]
    assert "sleep 1000" in str((await box.top())["Processes"])
    await box.pause()
    assert (await box.show())["State"]["Paused"]
    await box.unpause()
    await box.rename("crate")
    assert [one["Names"] for one in await client.containers.list(filters={"name": ["crate"]})] == [["/crate"]]
    waiting = asyncio.ensure_future(box.wait(condition="removed"))  # noqa: TID251 - it ends below
    await box.stop(t=1, signal="KILL")
    assert await waiting == {"StatusCode": 137}
    with pytest.raises(aiodocker.DockerError) as missing:
        await client.containers.get("crate")
    assert missing.value.status == 404
    seen = []
    async with asyncio.timeout(DEADLINE_S):
        while "destroy" not in seen:
            seen.append((await heard.get())["Action"])
    assert [action for action in seen if action in ("create", "start", "rename", "destroy")] == [
        "create", "start", "rename", "destroy",
    ]  # fmt: skip
    assert await client.containers.prune() == {"ContainersDeleted": None, "SpaceReclaimed": 0}


async def test_aiodocker_calls_the_remaining_endpoints(client: aiodocker.Docker) -> None:
    assert (await client.version())["ApiVersion"] == NEWEST
    assert (await client.system.info())["Containers"] == 0
    network = await client.networks.create({"Name": "blue", "Driver": "bridge", "Labels": {"a": "b"}})
    box = await client.containers.run(ENDLESS | {"HostConfig": {"Binds": ["data:/d"]}})
    await network.connect({"Container": box.id, "EndpointConfig": {"Aliases": ["nick"]}})
    assert box.id in (await network.show())["Containers"]
    await network.disconnect({"Container": box.id, "Force": True})
    assert [one["Name"] for one in await client.networks.list(filters={"label": ["a=b"]})] == ["blue"]
    assert (await client.networks.prune())["NetworksDeleted"] == ["blue"]
    assert [one["Name"] for one in (await client.volumes.list())["Volumes"]] == ["data"]
    await box.delete(force=True, v=True)
    assert (await client.volumes.prune(filters={"all": ["1"]}))["VolumesDeleted"] == ["data"]


async def test_aiodocker_manages_images(images: Api) -> None:
    async with aiodocker.Docker(url=f"unix://{images.path}") as client:
        context = io.BytesIO(archive("Dockerfile", b"FROM busybox\nARG WORD\nRUN echo $WORD >/word\n"))
        log = await client.images.build(
            fileobj=context, tag="made:one", buildargs={"WORD": "hello"}, encoding="identity"
        )
        assert "Successfully tagged made:one\n" in [line.get("stream") for line in log]
        made = await client.images.inspect("made:one")
        await client.images.tag("made:one", "made", tag="two")
        assert (await client.images.history("made:two"))[0]["Id"] == made["Id"]
        async with client.images.export_image("made:two") as exported:
            saved = b"".join([piece async for piece in exported.iter_chunked(1 << 16)])
        for tag in ("one", "two"):
            await client.images.delete(f"made:{tag}")
        loaded = [line async for line in client.images.import_image(io.BytesIO(saved), stream=True)]
        assert loaded[-1] == {"stream": "Loaded image: made:two\n"}
        assert (await client.images.inspect("made:two"))["Id"] == made["Id"]
        assert (await client.images.prune())["ImagesDeleted"] is None


@pytest.mark.promise("1.28/services.update.query.rollback")
async def test_aiodocker_manages_services(client: aiodocker.Docker) -> None:
    await client.swarm.init(listen_addr="127.0.0.1", advertise_addr="127.0.0.1")
    try:
        template: dict[str, Any] = {"ContainerSpec": {"Image": "busybox", "Command": ["sleep", "1000"]}}
        made = await client.services.create(task_template=template, name="nap", mode={"Replicated": {"Replicas": 0}})

        async def now() -> tuple[int, str]:
            service = await client.services.inspect("nap")
            assert service["ID"] == made["ID"]
            return service["Version"]["Index"], service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]

        with pytest.raises(aiodocker.DockerError, match="does not have a previous spec"):
            await client.services.update("nap", version=(await now())[0], rollback=True)
        await client.services.update("nap", version=(await now())[0], image="busybox:other")
        before, image = await now()
        assert image == "busybox:other"
        await client.services.update("nap", version=before, rollback=True)
        assert (await now())[1] == "busybox"
        with pytest.raises(aiodocker.DockerError, match="out of sequence"):
            await client.services.update("nap", version=before, rollback=True)
        assert [one["Spec"]["Name"] for one in await client.services.list()] == ["nap"]
        await client.services.delete("nap")
    finally:
        await client.swarm.leave(force=True)


async def _first(items: AsyncIterator[Any], count: int) -> AsyncIterator[Any]:
    async for item in items:
        yield item
        count -= 1
        if count == 0:
            return
