"""The updates for the DNS process, and its index of names."""

import asyncio
import socket
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from api.types.dataplane import OverlayTask
from tests.support.overlay_state import service, task
from tests.support.waiting import DEADLINE_S
from worker.engine.networks.dns import protocol
from worker.engine.networks.dns.index import NameIndex
from worker.engine.networks.dns.protocol import SetContainer, SetService, Sync
from worker.engine.networks.dns.updates import UpdateQueue
from worker.engine.networks.model import EndpointRecord, SandboxRecord


async def test_a_process_that_reads_late_gets_the_last_version_of_each_entry_in_order() -> None:
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    large = SetService("large", service(*(task(number % 250) for number in range(5000))))
    with ours, theirs:
        queue = UpdateQueue(ours)
        queue.put("large", lambda: (large, ()))
        for number in range(1000):
            queue.put("sync", lambda number=number: (Sync(number), ()), last=True)
            queue.put("web", lambda: (SetService("web", None), ()))
        received, data = [], b""
        async with asyncio.timeout(DEADLINE_S):
            while Sync(999) not in received:
                packet = await asyncio.get_running_loop().sock_recv(theirs, protocol.PACKET_BYTES + 1)
                data += packet[1:]
                if packet[:1] == protocol.LAST:
                    received, data = [*received, msgspec.msgpack.decode(data, type=protocol.Update)], b""
    assert received == [large, SetService("web", None), Sync(999)]


def container(name: str, network: str, **more: bool) -> SetContainer:
    endpoint = EndpointRecord(
        id=name, network_id=network, network_name=network, address="10.1.0.9", overlay=True, **more
    )
    sandbox = SandboxRecord(
        id=name, container_id=name, container_name=name, mode="bridge", directory="", endpoints=(endpoint,)
    )
    return SetContainer(name, sandbox, sees_names=True, upstreams=("192.0.2.1",))


def test_a_container_sees_the_names_of_its_own_networks_only() -> None:
    index, web = NameIndex(), service(task(3))
    index.set_service(SetService(web.key, web))
    for entry in (container("in", "net"), container("out", "other"), container("mesh", "net", ingress=True)):
        index.set_container(entry)
    assert index.find("in", "WEB.net.", "").addresses == ["10.1.0.2"]
    assert index.find("in", "", "10.1.0.3").name == "web.3.t3.net"
    assert [index.find(name, "web", "").addresses for name in ("out", "mesh", "unknown")] == [None] * 3
    index.set_service(SetService(web.key, None))
    assert index.find("in", "web", "").addresses is None
    index.set_container(SetContainer("out", None))
    assert (index.upstreams_of("in"), index.upstreams_of("out")) == (("192.0.2.1",), ())


def test_a_starting_task_has_its_own_names_but_gets_no_traffic() -> None:
    starting = [
        replace(task(number, serving=False), pending=True, hostname=name) for number, name in ((4, "a"), (5, "b"))
    ]
    index, web = NameIndex(), service(replace(task(3), hostname="a"), *starting)
    index.set_service(SetService(web.key, web))
    index.set_container(container("in", "net"))
    found = {name: index.find("in", name, "").addresses for name in ("a", "b", "web.4.t4", "tasks.web")}
    assert found == {"a": ["10.1.0.3"], "b": ["10.1.0.5"], "web.4.t4": ["10.1.0.4"], "tasks.web": ["10.1.0.3"]}


def test_a_starting_task_finds_itself_under_the_names_of_its_service() -> None:
    def found(*others: OverlayTask, labelled: bool = False, name: str = "WWW.net") -> Sequence[str] | None:
        web = replace(service(*others), resolves_self=labelled)
        index.set_service(SetService(web.key, web))
        return index.find("own", name, "").addresses

    index, starting = NameIndex(), replace(task(9, serving=False), pending=True)
    index.set_container(container("own", "net"))
    assert found(starting) == found(starting, task(3), labelled=True) == ["10.1.0.9"]
    assert found(starting, task(3)) == found(task(9), labelled=True) == ["10.1.0.2"]
    assert found(replace(starting, address="10.1.0.8"), labelled=True) == ["10.1.0.2"]
    assert found(starting, task(3), labelled=True, name="tasks.web") == ["10.1.0.3"]


def test_a_task_finds_its_own_stacks_service_first() -> None:
    """Both stacks are on the network `net`, and each has a service with the alias `www`."""

    def of_stack(stack: str, name: str, *tasks, vip: str = "", network_id: str = "net") -> SetService:
        entry = replace(service(*tasks, name=f"{stack}_{name}", vip=vip, network_id=network_id), stack=stack)
        entry = entry if name == "web" else replace(entry, aliases=[name])
        return SetService(entry.key, entry)

    index = NameIndex()
    index.set_container(container("app", "net"))
    index.set_service(of_stack("b", "web", task(4), vip="10.1.0.5"))
    index.set_service(of_stack("a", "app", task(9)))
    assert index.find("app", "www", "").addresses == ["10.1.0.5"], "a name that only the other stack has"
    index.set_service(of_stack("a", "web", task(3), vip="10.1.0.2"))
    for name, addresses in {"www": ["10.1.0.2"], "tasks.www": ["10.1.0.3"], "b_web": ["10.1.0.5"]}.items():
        assert index.find("app", name, "").addresses == addresses
    index.set_service(of_stack("a", "web", vip="10.1.0.2"))
    assert index.find("app", "tasks.www", "").addresses == [], "while its own has no task"
    app = of_stack("a", "app", task(9))
    index.set_service(SetService(app.key, replace(app.service, stack="")))
    assert set(index.find("app", "www", "").addresses) == {"10.1.0.2", "10.1.0.5"}, "as with dockerd"
