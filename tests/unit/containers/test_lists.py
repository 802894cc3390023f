"""Lists of containers, and how containers are found."""

import msgspec
import pytest

from api.errors import InvalidArgument, NotFound
from api.types.container import ContainerSummary
from api.types.endpoint import PortBinding
from tests.support.waiting import eventually
from tests.unit.containers.conftest import Bench


@pytest.mark.promise(
    "containers.list.b1",
    "containers.list.b2",
    "containers.list.b3",
    "containers.list.b4",
    "containers.list.b5",
    "containers.list.b6",
    "containers.list.b9",
    "containers.list.b10",
    "containers.list.b11",
    "containers.list.b12",
    "containers.list.b14",
    "containers.list.b15",
    "containers.list.b16",
    "containers.list.b17",
    "containers.list.b18",
    "containers.list.b21",
    "containers.list.b22",
)
async def test_the_container_list_applies_filters(bench: Bench) -> None:
    await bench.create("old", labels={"tier": "db"})
    await bench.run("mid", labels={"tier": "web"}, host={"binds": ["data:/data"]})
    await bench.run("new", host={"binds": [f"{bench.directory}:/there"]})
    bench.runtime.processes[bench.containers.get("new").id].ends(3)
    await eventually(lambda: not bench.containers.get("new").live)

    async def names(**query: object) -> list[str]:
        return [item.names[0] for item in await bench.containers.list(**query)]  # type: ignore[arg-type]

    assert await names() == ["/mid"]
    assert await names(all=True) == ["/new", "/mid", "/old"]
    assert await names(limit=2) == ["/new", "/mid"]
    assert await names(since="old") == ["/new", "/mid"]
    assert await names(before="mid") == ["/old"]
    assert await names(filters={"since": ["mid"]}) == []
    assert await names(all=True, filters={"since": ["mid"]}) == ["/new"]
    assert await names(all=True, filters={"before": [bench.containers.get("mid").id]}) == ["/old"]
    assert await names(filters={"exited": ["3"]}) == []
    assert await names(all=True, filters={"exited": ["3"]}) == ["/new"]
    assert await names(filters={"status": ["created", "exited"]}) == ["/new", "/old"]
    assert await names(all=True, filters={"label": ["tier"]}) == ["/mid", "/old"]
    assert await names(all=True, filters={"label": ["tier=db"]}) == ["/old"]
    assert await names(filters={"volume": ["data"]}) == ["/mid"]
    assert await names(filters={"volume": ["/data"]}) == ["/mid"]
    assert await names(all=True, filters={"volume": [str(bench.directory)]}) == ["/new"]
    assert await names(filters={"network": ["bridge"]}) == ["/mid"]
    assert await names(filters={"network": ["e" * 64]}) == ["/mid"]
    assert await names(filters={"network": ["other"]}) == []
    assert await names(filters={"ancestor": ["busybox"]}) == ["/mid"]
    assert await names(filters={"ancestor": ["nope"]}) == []


async def test_invalid_filter_values_are_refused(bench: Bench) -> None:
    for filters in ({"status": ["odd"]}, {"exited": ["x"]}, {"isolation": ["x"]}):
        with pytest.raises(InvalidArgument):
            await bench.containers.list(filters=filters)
    with pytest.raises(NotFound):
        await bench.containers.list(filters={"since": ["nope"]})


@pytest.mark.promise("containers.list.b25", "containers.list.b23", "containers.list.b24")
async def test_a_list_item_has_dockers_json_fields(bench: Bench) -> None:
    await bench.create("web", cmd=["sh", "-c", "exit 9"])
    (item,) = msgspec.json.decode(msgspec.json.encode(await bench.containers.list(all=True)))
    assert (item["Ports"], item["Mounts"], item["Labels"]) == ([], [], {})
    assert item["HostConfig"] == {"NetworkMode": "default"}
    assert item["Command"] == "sh -c 'exit 9'"
    assert (item["State"], item["Status"]) == ("created", "Created")
    assert isinstance(item["Created"], int)
    assert "SizeRw" not in item


async def test_published_ports_show_while_it_runs(bench: Bench) -> None:
    binding = PortBinding(host_ip="0.0.0.0", host_port="8080")
    container_id = await bench.run(host={"port_bindings": {"80/tcp": [binding]}})
    (item,) = await bench.containers.list()
    assert [(port.private_port, port.public_port, port.type) for port in item.ports] == [(80, 8080, "tcp")]
    assert not await bench.containers.list(filters={"publish": ["80"]})
    assert await bench.containers.list(filters={"publish": ["80"], "expose": ["80"]})  # either is enough
    await bench.containers.stop(container_id, 1)
    (item,) = await bench.containers.list(all=True)
    assert item.ports == []


async def test_a_container_is_found_by_id_prefix(bench: Bench) -> None:
    container_id = await bench.create()
    assert (await bench.containers.inspect(container_id[:8])).id == container_id
    with pytest.raises(NotFound):
        bench.containers.get("")


async def test_an_item_is_made_again_only_after_a_change(bench: Bench) -> None:
    await bench.run("web")
    await bench.create("idle")

    async def items() -> list[ContainerSummary]:
        return await bench.containers.list(all=True)

    idle, web = await items()
    bench.networks.edition += 1  # a network that `idle` names may be another now
    changed, _ = await items()
    assert changed is not idle
    assert (await items())[0] is changed

    await bench.containers.rename("idle", "calm")
    (renamed, _), sized = await items(), await bench.containers.list(all=True, size=True)
    assert (renamed.names, changed.names) == (["/calm"], ["/idle"])
    assert (sized[0].size_rw, renamed.size_rw) == (0, msgspec.UNSET)

    bench.clock.advance(3600)
    assert [item.status for item in await items()] == ["Created", "Up About an hour"]
    assert web.status == "Up Less than a second"


async def test_link_names_are_sorted_alphabetically(bench: Bench) -> None:
    await bench.create("web")
    await bench.create("app", host={"links": ["web:db"]})
    names = {tuple(item.names) for item in await bench.containers.list(all=True)}
    assert names == {("/app",), ("/app/db", "/web")}
