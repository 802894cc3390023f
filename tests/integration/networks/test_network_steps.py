"""Each step by which a container joins networks fails once, before its work or after: nothing is left, and the next try
succeeds."""

import copy
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from api.errors import Internal
from api.types.dataplane import Overlay, OverlayChange, OverlayPool, OverlayService, OverlayTask
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings, PortBinding
from api.types.network import NetworkCreate
from tests.integration.networking import EventRecorder, alone, controller, links, request
from worker.engine.database.records import Records
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.controller import NetworkController
from worker.engine.networks.dns import files
from worker.engine.networks.dns.resolver import EmbeddedResolver
from worker.engine.networks.firewall.hostrules import HostRules
from worker.engine.networks.kernel.nft import Context
from worker.engine.networks.model import GATEWAY_NETWORK, OPTION_ICC, SANDBOXES, SandboxRecord
from worker.engine.networks.overlay.overlays import Overlays
from worker.engine.networks.sandbox.netns import SandboxKernel
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root

PORTS = {"80/tcp": [PortBinding(host_port="8080")], "53/udp": [PortBinding(host_port="5353")]}
HERE = "192.168.0.1"
ON_OVERLAY = EndpointSettings(ipam_config=EndpointIPAMConfig(ipv4_address="10.1.0.3"))

START = [
    (SandboxKernel, "make_namespace"),
    (Records, "write"),
    (Overlays, "join"),
    (SandboxKernel, "join"),
    (SandboxKernel, "publish"),
    (Overlays, "write_vip_table"),
    (EmbeddedResolver, "serve"),
    (files, "write_files"),
]
"""The steps that can fail. Ports that can't be reserved are in `test_networks`."""
CONNECT = [step for step in START if step[1] != "make_namespace"]


class Broken(OSError):
    """The failure of a step."""


@pytest.fixture(autouse=True)
def _namespaces(tmp_path: Path) -> Iterator[None]:
    yield
    for path in (*(tmp_path / "run/netns").glob("*"), *(tmp_path / "run/overlay").glob("*")):
        netns.remove(path)


def broken_once(step: Any, *, after: bool) -> tuple[Callable[..., Any], list[str]]:
    """The step, which fails at its first call, and what it has done so far."""
    calls: list[str] = []

    async def work(*args: Any, **kwargs: Any) -> Any:
        calls.append("called")
        if len(calls) > 1:
            return await step(*args, **kwargs)
        if after:
            await step(*args, **kwargs)
        raise Broken("broken")

    def plain(*args: Any, **kwargs: Any) -> None:
        calls.append("called")
        if len(calls) == 1 and not after:
            raise Broken("broken")
        step(*args, **kwargs)
        if len(calls) == 1:
            raise Broken("broken")

    return plain if step is files.write_files else work, calls


def kernel() -> tuple[object, ...]:
    """What the kernel has for the network namespace of the calling thread."""
    context = Context()
    try:
        rules = context.run("list ruleset")
    finally:
        context.free()
    looks = (["ip", "route"], ["ip", "-o", "-4", "address"], ["ss", "-Hltun"])
    texts = [subprocess.check_output(look, text=True) for look in looks]
    # A route by a bridge says for some time after the bridge's last link has gone that the bridge is up.
    return links(), rules, *(text.replace("linkdown ", "") for text in texts)


async def everything(networks: NetworkController, root: Path, heard: EventRecorder) -> dict[str, Any]:
    """All that a container's place on networks consists of, and all that others hear of it."""
    catalog, sandboxes = networks._catalog, networks._sandbox_store
    await networks._leaving.over()
    records = Records(root / "engine.db")
    await records.open()
    try:
        stored = await records.all(SANDBOXES, SandboxRecord)
    finally:
        await records.close()
    return {
        "addresses": {name: sorted(subnet.used) for name, subnet in catalog.subnets.items()},
        "host": kernel(),
        "containers": [netns.call(Path(sandbox.netns), kernel) for sandbox in sandboxes.all()],
        "namespaces": {path.name for path in (root / "run/netns").glob("*")},
        "records": stored,
        "book": dict(sandboxes.by_container()),
        "names": copy.deepcopy((sandboxes.names._forward, sandboxes.names._backward)),
        "balanced": {sandbox.id for sandbox in networks._overlays._vips.sandboxes()},
        "files": {path: path.read_text() for path in sorted(root.glob("web/*")) if sandboxes.all()},
        "events": list(heard.all),
    }


async def break_each(
    steps: list[tuple[Any, str]],
    join: Callable[[], Awaitable[object]],
    look: Callable[[], Awaitable[dict[str, Any]]],
) -> None:
    """`join` with a failure at each step, and then without."""
    for owner, name in steps:
        for after in (False, True):
            before = await look()
            whole = getattr(owner, name)
            work, calls = broken_once(whole, after=after)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(owner, name, work)
                with pytest.raises(Internal, match="failed to set up container networking: broken"):
                    await join()
            assert calls, name
            now = await look()
            for what, value in before.items():
                assert now[what] == value, f"{what} after {name} failed {'after' if after else 'before'} its work"
    await join()


def test_a_start_that_fails_at_any_step_leaves_nothing(tmp_path: Path) -> None:
    async def body() -> None:
        heard = EventRecorder()
        async with controller(tmp_path, heard) as networks:
            await networks.create(NetworkCreate(name="blue"))
            web = request(tmp_path, "web", mode="blue", ports=PORTS)
            await break_each(
                START,
                lambda: networks.attach(web),
                lambda: everything(networks, tmp_path, heard),
            )

    alone(body)


def test_a_connect_that_fails_at_any_step_leaves_the_container_as_it_was(tmp_path: Path) -> None:
    """The container is on no network yet: the connect brings links, routes, ports and the DNS server."""

    async def body() -> None:
        heard = EventRecorder()
        async with controller(tmp_path, heard, config=NetworkConfig(bridge="none")) as networks:
            await networks.create(NetworkCreate(name="blue"))
            web = request(tmp_path, "web", ports=PORTS)
            await networks.attach(web)
            await break_each(
                CONNECT,
                lambda: networks.connect(web.container_id, "blue", EndpointSettings()),
                lambda: everything(networks, tmp_path, heard),
            )

    alone(body)


def test_a_teardown_that_fails_half_way_blocks_no_other_container(tmp_path: Path) -> None:
    async def body() -> None:
        heard = EventRecorder()
        async with controller(tmp_path, heard) as networks:
            web = request(tmp_path, "web", ports=PORTS)
            before = await everything(networks, tmp_path, heard)
            await networks.attach(web)
            work, _ = broken_once(HostRules.unpublish, after=True)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(HostRules, "unpublish", work)
                with pytest.raises(Broken):
                    await networks.detach(web.container_id)
            now = await everything(networks, tmp_path, heard)
            assert now | {"events": []} == before | {"events": []}

    alone(body)


async def know_overlay(networks: NetworkController, root: Path) -> None:
    """The managers tell of an overlay, of a service there, and of the container's own place."""
    pool = OverlayPool(subnet="10.1.0.0/24", gateway="10.1.0.1")
    tasks = [OverlayTask(id=name, name=name, address="10.1.0.3", node=HERE) for name in ("first", "web")]
    change = OverlayChange(
        index=1,
        update=[Overlay(id="net", name="net", vni=300, local=HERE, pools=[pool])],
        update_services=[OverlayService(network_id="net", id="s", name="s", vip="10.1.0.2", tasks=tasks)],
    )
    assert await networks.apply(change)
    await networks.create(NetworkCreate(name=GATEWAY_NETWORK, options={OPTION_ICC: "false"}))
    first = request(root, "first", mode="net", endpoints={"net": ON_OVERLAY})
    await networks.attach(first)  # makes the overlay's own links, which stay for the next container
    await networks.detach(first.container_id)


def test_a_start_on_an_overlay_that_fails_at_any_step_leaves_nothing(tmp_path: Path) -> None:
    async def body() -> None:
        heard = EventRecorder()
        async with controller(tmp_path, heard) as networks:
            await know_overlay(networks, tmp_path)
            web = request(tmp_path, "web", mode="net", endpoints={"net": ON_OVERLAY}, ports=PORTS)
            await break_each(
                START,
                lambda: networks.attach(web),
                lambda: everything(networks, tmp_path, heard),
            )

    alone(body)


def test_a_connect_to_an_overlay_that_fails_at_any_step_leaves_the_container_as_it_was(tmp_path: Path) -> None:
    """The overlay brings `docker_gwbridge` along, and by it published ports."""

    async def body() -> None:
        heard = EventRecorder()
        async with controller(tmp_path, heard) as networks:
            await know_overlay(networks, tmp_path)
            await networks.create(NetworkCreate(name="inner", internal=True))
            web = request(tmp_path, "web", mode="inner", ports=PORTS)
            await networks.attach(web)
            await break_each(
                [step for step in CONNECT if step[1] not in ("serve", "write_files")],
                lambda: networks.connect(web.container_id, "net", ON_OVERLAY),
                lambda: everything(networks, tmp_path, heard),
            )

    alone(body)
