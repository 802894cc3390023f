"""What a host asks of the managers for its users' containers, and what it gives back."""

import asyncio
from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from api import errors
from api.types.dataplane import OverlayChange, OverlayService, OverlayTask
from api.types.dispatch import AttachRequest, AttachResponse
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings
from api.types.swarm import NetworkSpec
from base.supervise import run_alongside
from tests.support.overlay_state import HERE, overlay, service, task
from worker.engine.interfaces import NetworkRequest
from worker.engine.networks.model import EndpointRecord, SandboxRecord
from worker.engine.networks.overlay.attachments import Attachments
from worker.engine.networks.overlay.overlays import record_of
from worker.engine.networks.overlay.state import OverlayState
from worker.engine.networks.store import NetworkStore


class Swarm:
    """Managers that give places and tell the host of them, as its dispatcher does."""

    in_swarm = True

    def __init__(self) -> None:
        self.catalog, self.state = NetworkStore(), OverlayState()
        self.sandboxes: list[SandboxRecord] = []
        self.attachments = Attachments(self.catalog, self.state, lambda: self.sandboxes, self)
        self.attachments.managers = self
        self.places: dict[str, OverlayService] = {}
        self.asked: list[AttachRequest] = []
        self.returned = asyncio.Event()
        self.away = False
        self.made: NetworkSpec | None = None
        """The network is one that nodes make for themselves."""
        self.here: set[str] = set()
        self.six = ""
        """What the next place has of IPv6."""

    async def attach(self, request: AttachRequest) -> AttachResponse:
        self.asked.append(request)
        if self.away:
            raise errors.Unavailable("no manager")
        if self.made is not None:
            return AttachResponse(network_id="own", network_name=self.made.name, address="", made=self.made)
        address = request.address or f"10.1.0.{10 + len(self.asked)}"
        attach = OverlayTask(
            id=f"guest-{request.container_id}", name=request.name, address=address, node=HERE, serving=True,
            container_id=request.container_id, address6=self.six,
        )  # fmt: skip
        guest_id = f"guest-{request.container_id}"
        self.places[guest_id] = OverlayService(
            network_id="net", id=guest_id, name=request.name, aliases=request.aliases, tasks=[attach], standalone=True
        )
        asyncio.get_running_loop().call_soon(self.tell)
        return AttachResponse(network_id="net", network_name="net", address=address)

    async def make_for_swarm(self, network_id: str, spec: NetworkSpec) -> None:
        self.here.add(network_id)

    async def unmake(self, network_id: str) -> None:
        self.here.remove(network_id)
        self.returned.set()

    async def detach(self, ids: Sequence[str]) -> None:
        for guest_id in ids:
            del self.places[guest_id]
        self.tell()
        self.returned.set()

    def tell(self, *more: OverlayService) -> None:
        """A complete assignment."""
        self.catalog.add(record_of(overlay()))
        services = [*self.places.values(), *more]
        self.state.apply(OverlayChange(index=1, complete=True, update=[overlay()], update_services=services))
        self.attachments.on_update()


def request(container: str = "c", **more: EndpointSettings) -> NetworkRequest:
    return NetworkRequest(
        container_id=container, container_name=f"/{container}", hostname="h", mode="net", endpoints=more
    )


def sandbox(container: str, address: str) -> SandboxRecord:
    made = EndpointRecord(id="e", network_id="net", network_name="net", address=address, overlay=True)
    return SandboxRecord(
        id=container, container_id=container, container_name=container, mode="bridge", directory="/", endpoints=(made,)
    )


async def test_an_unknown_network_is_requested_from_the_managers() -> None:
    swarm = Swarm()
    placed = await swarm.attachments.attach(request(net=EndpointSettings(aliases=["db"])))
    (asked,) = swarm.asked
    assert (asked.network, asked.name, asked.aliases, asked.address) == ("net", "c", ["db", "h"], "")
    settings = placed.endpoints["net"]
    assert settings.ipam_config is not None
    assert (settings.ipam_config.ipv4_address, settings.aliases) == ("10.1.0.11", ["db"])
    await swarm.attachments.close()


async def test_an_ipv6_address_must_correspond_to_the_ipv4_address() -> None:
    swarm = Swarm()
    swarm.six = "fd00:77::a01:b"
    wish = EndpointSettings(ipam_config=EndpointIPAMConfig(ipv6_address="fd00:77:0::a01:b"))
    placed = await swarm.attachments.attach(request(net=wish))
    assert placed.endpoints["net"].ipam_config == EndpointIPAMConfig(ipv4_address="10.1.0.11")
    for given, words in (("fd00:77::a01:c", "goes with 10.1.0.12 is fd00:77::a01:c"), ("", "the network has no IPv6")):
        swarm.six = given
        with pytest.raises(errors.InvalidArgument, match=words):
            await swarm.attachments.attach(request(f"other{given}", net=wish))
        swarm.attachments.finish_start(f"other{given}")
    await swarm.attachments.close()


async def test_a_reconnect_does_not_count_on_the_attachment_that_was_just_released() -> None:
    swarm = Swarm()
    same_address = request(net=EndpointSettings(ipam_config=EndpointIPAMConfig(ipv4_address="10.1.0.7")))
    await swarm.attachments.attach(same_address)
    (old,) = swarm.places.values()
    deliver, swarm.tell = swarm.tell, lambda: None  # the assignments are slow
    swarm.attachments.finish_start("c")
    await swarm.returned.wait()
    async with run_alongside(swarm.attachments.attach(same_address)) as attaching:
        for _ in range(10):
            await asyncio.sleep(0)
        assert not attaching.done(), "the removal of the old attachment, and of its network, is still on its way"
        swarm.places = {"new": replace(old, id="new")}
        deliver()
        await attaching
    await swarm.attachments.close()


async def test_a_task_needs_no_separate_attachment() -> None:
    swarm = Swarm()
    swarm.tell(service(task(3)))
    given = EndpointSettings(ipam_config=EndpointIPAMConfig(ipv4_address="10.1.0.3"))
    wish = replace(request(net=given), container_name="web.3.t3")
    assert await swarm.attachments.attach(wish) == wish
    assert not swarm.asked
    await swarm.attachments.close()


async def test_an_attachment_is_released_when_no_sandbox_uses_it() -> None:
    swarm = Swarm()
    await swarm.attachments.attach(request("a"))
    swarm.sandboxes.append(sandbox("a", "10.1.0.11"))
    swarm.attachments.finish_start("a")
    await swarm.attachments.attach(request("b"))
    swarm.attachments.finish_start("b")  # its start failed
    await swarm.returned.wait()
    assert set(swarm.places) == {"guest-a"}
    swarm.returned.clear()
    swarm.sandboxes.clear()
    swarm.attachments.tidy()
    await swarm.returned.wait()
    assert not swarm.places
    await swarm.attachments.close()


async def test_a_node_local_network_is_created_and_removed_with_its_last_container() -> None:
    swarm = Swarm()
    swarm.made = NetworkSpec(name="lan", of_nodes=True)
    wish = EndpointSettings(aliases=["db"])
    placed = await swarm.attachments.attach(request("a", net=wish))
    assert (placed.mode, placed.endpoints) == ("lan", {"lan": wish})
    assert swarm.here == {"own"}
    held = sandbox("a", "10.99.0.5")
    swarm.sandboxes.append(replace(held, endpoints=(replace(held.endpoints[0], network_id="own"),)))
    swarm.attachments.finish_start("a")
    assert swarm.here == {"own"}
    swarm.sandboxes.clear()
    swarm.attachments.tidy()
    await swarm.returned.wait()
    assert not swarm.here
    await swarm.attachments.close()


async def test_a_start_without_managers_says_why_and_holds_nothing() -> None:
    swarm = Swarm()
    swarm.away = True
    with pytest.raises(errors.Unavailable, match="no manager"):
        await swarm.attachments.attach(request())
    swarm.attachments.finish_start("c")
    assert not swarm.places
    await swarm.attachments.close()
