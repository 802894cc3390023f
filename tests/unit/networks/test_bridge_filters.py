"""Which failures to write the ingress network's filter are tolerated."""

from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from api.errors import Internal
from api.types.dataplane import Overlay, OverlayChange, OverlayPool
from worker.engine.networks.overlay.isolation import BridgeFilters
from worker.engine.networks.overlay.state import OverlayState

POOL = OverlayPool(subnet="10.77.0.0/24", gateway="10.77.0.1")
INGRESS = Overlay(id="net", name="ingress", vni=300, local="10.99.0.11", pools=[POOL], ingress=True)
UNSUPPORTED = Internal("nftables: Error: Could not process rule: Operation not supported")


def filters_with(*results):
    """`results`: of the kernel's transactions."""
    state, pool = OverlayState(), AsyncMock()
    state.apply(OverlayChange(index=1, update=[INGRESS]))
    pool.run.side_effect = results
    return BridgeFilters(state, pool, Path("overlays"), list)


async def test_a_kernel_without_the_bridge_family_gets_a_warning(caplog):
    await filters_with(UNSUPPORTED).write(INGRESS.id)
    assert "tasks can reach each other" in caplog.text


@pytest.mark.parametrize(
    "message",
    [
        "Error: Could not process rule: Cannot allocate memory",
        "failed to start the helper process: [Errno 2] No such file or directory",
    ],
)
async def test_other_failures_are_raised(message):
    with pytest.raises(Internal):
        await filters_with(Internal(f"nftables: {message}")).write(INGRESS.id)


async def test_every_failure_to_replace_a_table_is_raised():
    filters = filters_with(None, UNSUPPORTED)
    await filters.write(INGRESS.id)
    with pytest.raises(Internal):
        await filters.write(INGRESS.id, force=True)
