"""The engine's comparison of kernel and state, while containers come and go."""

import asyncio
import threading
from pathlib import Path
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from api.errors import NotSupported
from api.types.dataplane import Overlay, OverlayChange, OverlayPool, OverlayService, OverlayTask
from base.clock import SystemClock
from tests.support.waiting import DEADLINE_S
from worker.engine.database.records import Delete, Put, Records
from worker.engine.networks.model import EndpointRecord, SandboxRecord
from worker.engine.networks.overlay import vxlan
from worker.engine.networks.overlay.esp import Esp
from worker.engine.networks.overlay.isolation import BridgeFilters
from worker.engine.networks.overlay.learning import Standby
from worker.engine.networks.overlay.overlays import Overlays
from worker.engine.networks.store import NetworkStore


def standby(directory: Path) -> Standby:
    return Standby(directory / "overlay", directory / "lock")


async def test_a_container_that_ends_during_the_check_is_no_failure(tmp_path: Path) -> None:
    """Its namespace is gone a moment after it was looked up; one that is still wanted and has none is a failure."""
    sandbox = SandboxRecord(
        id="s1", container_id="c1", container_name="web.1", mode="bridge", netns=str(tmp_path / "gone"), directory=""
    )
    held = [replace(sandbox, endpoints=(EndpointRecord(id="e1", network_id="net", network_name="net", overlay=True),))]
    esp = Esp(tmp_path, SystemClock())
    overlays = Overlays(cast(Any, None), tmp_path / "overlay", cast(Any, None), lambda: held, esp, standby(tmp_path))
    overlays.state.networks["net"] = _network("net")
    try:
        with pytest.raises(FileNotFoundError):
            await overlays.write_vip_table(held[0])
        del overlays.state.networks["net"]
        (failure,) = (await overlays.check()).failures
        assert failure.startswith("balancing of web.1: ")
        held.clear()
        report = await overlays.check()
        assert (report.failures, report.repairs) == ((), ())
    finally:
        await overlays.close()


async def test_an_encrypted_network_sends_nothing_where_nodes_have_ipv6(tmp_path: Path) -> None:
    """The policies of encryption know IPv4 alone, so the network would be in clear."""
    pools = [OverlayPool(subnet="10.1.0.0/24", gateway="10.1.0.1")]
    closed = Overlay(id="net", name="closed", vni=300, pools=pools, local="fd00::1", encrypted=True)
    overlays = Overlays(
        cast(Any, None), tmp_path, cast(Any, None), list, Esp(tmp_path, SystemClock()), standby(tmp_path)
    )
    overlays.state.networks["net"] = closed
    try:
        with pytest.raises(NotSupported, match="network closed is encrypted, which needs IPv4"):
            await overlays.require_encryption(["net"])
        with pytest.raises(NotSupported, match="needs IPv4"):
            await overlays._set_up("net")
        assert not overlays.path("net").exists()
    finally:
        await overlays.close()


@pytest.mark.parametrize("slow", ["ensure", "remove"])
async def test_a_change_of_the_managers_waits_for_no_namespace(
    slow: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel takes seconds for them on a busy host, and all tasks of the node come with such changes."""
    begun, go_on = threading.Event(), threading.Event()

    def wait(*_: object, **options: object) -> bool:
        begun.set()
        return go_on.wait(60)

    monkeypatch.setattr(vxlan, slow, wait)
    place = EndpointRecord(id="e1", network_id="net", network_name="net", address="10.1.0.2", overlay=True)
    sandbox = SandboxRecord(
        id="s1", container_id="c1", container_name="web.1", mode="net", netns="", directory="", endpoints=(place,)
    )
    held = [sandbox] if slow == "ensure" else []
    (tmp_path / "net").touch()
    overlays = Overlays(
        _Records(), tmp_path, NetworkStore(), lambda: held, Esp(tmp_path, SystemClock()), standby(tmp_path)
    )
    if slow == "ensure":
        overlays.state.networks["net"] = _network("net")
    try:
        async with asyncio.TaskGroup() as group:
            work = group.create_task(overlays.join(sandbox) if slow == "ensure" else overlays.leave(sandbox))
            try:
                await asyncio.to_thread(begun.wait, 60)
                async with asyncio.timeout(DEADLINE_S):
                    assert await overlays.apply(OverlayChange(index=2, update=[_network("other")]))
                assert not work.done()
                assert "other" in overlays.state.networks
            finally:
                go_on.set()
    finally:
        await overlays.close()


async def test_a_change_reaches_the_kernel_although_its_session_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next session repeats the change, but the state has it by then, so that has no effect."""
    saving, go_on, forwarding = asyncio.Event(), asyncio.Event(), dict[str, str]()

    class SlowRecords(_Records):
        async def write(self, *changes: Put | Delete, deferrable: bool = False, transient: bool = False) -> None:
            saving.set()
            await go_on.wait()

    monkeypatch.setattr(vxlan, "change", lambda path, missing, surplus: forwarding.update(missing))
    monkeypatch.setattr(BridgeFilters, "write", AsyncMock())
    overlays = Overlays(SlowRecords(), tmp_path, NetworkStore(), list, Esp(tmp_path, SystemClock()), standby(tmp_path))
    overlays.state.networks["net"] = _network("net")
    overlays._peers["net"] = {"10.1.0.2": "192.0.2.2"}
    task = OverlayTask(id="t1", name="web.1", address="10.1.0.2", node="198.18.0.2")
    service = OverlayService(network_id="net", id="web", name="web", tasks=[task])
    change = OverlayChange(index=2, complete=True, update=[_network("net")], update_services=[service])
    try:
        async with asyncio.TaskGroup() as group:
            session = group.create_task(overlays.apply(change))
            await saving.wait()
            session.cancel()
            go_on.set()
        assert session.cancelled()
        assert await overlays.apply(change)
        assert forwarding == {"10.1.0.2": "198.18.0.2"}
    finally:
        await overlays.close()


async def test_a_network_is_removed_in_the_background_but_before_its_vxlan_id_is_reused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    go_on, order = threading.Event(), list[str]()

    def remove(path: Path) -> None:
        go_on.wait(60)
        order.append(f"no {path.name}")

    def ensure(path: Path, _: Overlay, **options: object) -> bool:
        order.append(path.name)
        return True

    monkeypatch.setattr(vxlan, "remove", remove)
    monkeypatch.setattr(vxlan, "ensure", ensure)
    place = EndpointRecord(id="e1", network_id="new", network_name="new", address="10.1.0.2", overlay=True)
    sandbox = SandboxRecord(
        id="s1", container_id="c1", container_name="web.1", mode="new", netns="", directory="", endpoints=(place,)
    )
    overlays = Overlays(
        _Records(), tmp_path, NetworkStore(), lambda: [sandbox], Esp(tmp_path, SystemClock()), standby(tmp_path)
    )
    overlays.state.networks["old"] = _network("old")
    (tmp_path / "old").touch()
    try:
        async with asyncio.timeout(DEADLINE_S):
            assert await overlays.apply(OverlayChange(index=2, remove=["old"], update=[_network("new")]))
        async with asyncio.TaskGroup() as group:
            group.create_task(overlays.join(sandbox))
            await asyncio.sleep(0)
            go_on.set()
        assert order == ["no old", "new"]
    finally:
        await overlays.close()


class _Records(Records):
    """Keeps nothing."""

    def __init__(self) -> None: ...

    async def write(self, *changes: Put | Delete, deferrable: bool = False, transient: bool = False) -> None: ...


def _network(network_id: str) -> Overlay:
    pools = [OverlayPool(subnet="10.1.0.0/24", gateway="10.1.0.1")]
    return Overlay(id=network_id, name=network_id, vni=300, pools=pools, local="192.0.2.1")


async def test_encryption_stays_while_a_container_joins_a_network_that_goes(tmp_path: Path) -> None:
    """Its link may come after the check, and must not send in clear."""
    place = EndpointRecord(id="e1", network_id="net", network_name="net", address="10.1.0.2", overlay=True)
    sandbox = SandboxRecord(
        id="s1", container_id="c1", container_name="web.1", mode="net", netns="", directory="", endpoints=(place,)
    )
    held, cleared = [sandbox], list[bool]()

    class Keys(Esp):
        async def clear(self) -> None:
            cleared.append(True)

    overlays = Overlays(
        _Records(), tmp_path, NetworkStore(), lambda: held, Keys(tmp_path / "keys", SystemClock()), standby(tmp_path)
    )
    try:
        await overlays.check()
        assert not cleared
        held.clear()
        await overlays.check()
        assert cleared
    finally:
        await overlays.close()
