"""A worker whose promotion cannot complete, because the managers do not reach its advertised address."""

import asyncio

import pytest
from msgspec.structs import replace

from api.errors import Unavailable
from api.types.cluster import SwarmJoin
from tests.support.waiting import eventually
from tests.unit.daemon.nodes import Node
from tests.unit.manager.swarm import Swarm, free_addr

pytestmark = pytest.mark.virtual_time


async def test_a_node_whose_promotion_failed_accepts_demotion_and_can_leave(tmp_path):
    (tmp_path / "worker").mkdir()
    async with Swarm(tmp_path) as swarm, Node(tmp_path / "worker").up() as membership:
        control = swarm.first.control()
        token = str((await control.get_cluster()).join_tokens.worker)
        request = SwarmJoin(
            join_token=token, remote_addrs=[swarm.first.addr], listen_addr=free_addr(), advertise_addr=free_addr()
        )
        await membership.join(request)

        async def set_role(role):
            node = await control.get_node(membership.info().node_id)
            await control.update_node(node.id, replace(node.spec, role=role), node.meta.version)

        await set_role("manager")
        # The second attempt finds the Raft ID of the first, and starts without the swarm's state.
        await eventually(lambda: membership.info().control_available, interval_s=1)
        assert not membership.info().warnings
        with pytest.raises(Unavailable, match="participating as a manager"):
            await membership.leave(force=False)

        await set_role("worker")
        async with asyncio.timeout(15):
            await eventually(lambda: not membership.info().control_available)
        await membership.leave(force=False)
