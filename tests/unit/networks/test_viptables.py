"""Containers' tables follow the state, also after a missed change and after another program's change."""

import pytest

from api.types.dataplane import OverlayChange
from base.offload import Pool
from tests.support.overlay_state import overlay, service, task
from worker.engine.networks.kernel import nftelements
from worker.engine.networks.kernel.nft import apply_here, list_here
from worker.engine.networks.model import EndpointRecord, SandboxRecord
from worker.engine.networks.overlay.state import OverlayState
from worker.engine.networks.overlay.viptables import VipTables
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root


async def test_tables_follow_the_state(tmp_path) -> None:
    paths = [tmp_path / name for name in "ab"]
    endpoints = (EndpointRecord(id="e", network_id="net", network_name="net", overlay=True),)
    sandboxes = [
        SandboxRecord(
            id=path.name, container_id=path.name, container_name=path.name, mode="bridge", netns=str(path),
            directory="", endpoints=endpoints,
        )
        for path in paths
    ]  # fmt: skip
    state, pool = OverlayState(), Pool("test", 1)
    tables = VipTables(state, pool, lambda: sandboxes)

    def plan(*numbers: int):
        change = OverlayChange(index=1, update=[overlay()], update_services=[service(*map(task, numbers))])
        return tables.plan(state.apply(change))

    def backends() -> list[set[int]]:
        listings = (netns.call(path, lambda: list_here("ip shoal_lb")).replace(",", " ").split() for path in paths)
        return [{int(word[7:]) for word in words if word.startswith("10.1.0.")} - {2} for words in listings]

    def transactions() -> list[int]:
        return [netns.call(path, nftelements.read_generation) for path in paths]

    for path in paths:
        netns.create(path)
    try:
        plan(3)
        for sandbox in sandboxes:
            await tables.replace(sandbox)
        for numbers in ((3, 4, 5), (5, 6), range(3, 30), (7,), ()):
            before = transactions()
            assert await tables.write(plan(*numbers))
            assert backends() == [set(numbers)] * 2
            assert transactions() == [count + 1 for count in before]
        assert await tables.changed_by_others() == []

        plan(3, 4)  # its write was cancelled
        assert await tables.write(plan(3, 4, 5))
        assert backends() == [{3, 4, 5}] * 2

        netns.call(paths[0], lambda: apply_here("flush map ip shoal_lb vips_backends"))
        netns.call(paths[1], lambda: apply_here("add table ip own"))
        assert await tables.write(plan(3, 4, 5, 6))
        assert await tables.changed_by_others() == sandboxes
        assert [bool(await tables.check(sandbox)) for sandbox in sandboxes] == [True, False]
        assert (backends(), await tables.changed_by_others()) == ([{3, 4, 5, 6}] * 2, [])

        netns.call(paths[0], lambda: apply_here("flush ruleset"))
        assert await tables.write(plan(3))
        assert backends() == [{3}] * 2
    finally:
        pool.close()
        for path in paths:
            netns.remove(path)
