"""Changes of Raft's membership: one at a time, and whoever meets another waits."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest

from api.errors import Conflict, Unavailable
from api.types.objects import ManagerStatus, Node
from api.types.swarm import NodeSpec
from manager.cluster import membership
from manager.cluster.membership import Membership
from raft.errors import LeadershipLost
from raft.node import RaftNode
from raft.status import Member
from tests.support.manager_store import new_store, put
from tests.support.waiting import DEADLINE_S


class BusyRaft:
    """Refuses as Raft does, in turn; then it does as told."""

    def __init__(self, *refusals: Exception) -> None:
        self.refusals = list(refusals)
        self.removed: list[int] = []

    async def remove(self, raft_id: int) -> None:
        if self.refusals:
            raise self.refusals.pop(0)
        self.removed.append(raft_id)


def under(raft: BusyRaft) -> Membership:
    return Membership(new_store()[0], cast(RaftNode, cast(Any, raft)))


async def test_a_removal_waits_for_the_change_that_is_under_way(monkeypatch: pytest.MonkeyPatch) -> None:
    """As when a node is removed while another one joins."""
    monkeypatch.setattr(membership, "TURN_S", 0.001)
    raft = BusyRaft(*[Unavailable("another membership change is under way")] * 3)
    await under(raft).remove(7)
    assert raft.removed == [7]


@pytest.mark.parametrize("refusal", [LeadershipLost(), Conflict("this would result in a loss of quorum")])
async def test_a_permanent_refusal_is_reported_at_once(refusal: Exception) -> None:
    raft = BusyRaft(refusal)
    with pytest.raises(type(refusal)):
        await under(raft).remove(7)
    assert raft.removed == []


async def test_a_learner_that_died_keeps_nobody_from_being_demoted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(membership, "KEEP_S", 0.02)

    class WithLearner(BusyRaft):
        raft_id = 1

        def status(self) -> SimpleNamespace:
            members = {
                raft_id: Member(
                    addr=f"m{raft_id}", learner=raft_id == 4, match=1, recent_active=True, is_leader=raft_id == 1
                )
                for raft_id in (1, 2, 3, 4)
                if raft_id not in self.removed
            }
            return SimpleNamespace(is_leader=True, former=frozenset(self.removed), members=members)

        async def promote(self, raft_id: int) -> None:
            assert raft_id == 4
            waiting.set()
            await asyncio.Event().wait()

    store, _ = new_store()
    nodes = [
        Node(
            id=f"n{raft_id}",
            role="manager",
            spec=NodeSpec(role="manager"),
            manager_status=ManagerStatus(raft_id=raft_id),
        )
        for raft_id in (1, 2, 3, 4)
    ]
    await put(store, *nodes, by=membership.Component.MANAGER)
    waiting, raft = asyncio.Event(), WithLearner()
    keeping = asyncio.get_running_loop().create_task(Membership(store, cast(RaftNode, cast(Any, raft))).run())
    async with asyncio.timeout(DEADLINE_S):
        await waiting.wait()

        def demote(batch: Any) -> None:
            node = batch.view.get(Node, "n3")
            batch.put(msgspec.structs.replace(node, spec=NodeSpec(role="worker")))

        await store.update(membership.Component.CONTROL_API, demote)
        while (node := store.view().get(Node, "n3")) is None or node.manager_status is not None:
            await asyncio.sleep(0.01)
    keeping.cancel()
    await asyncio.wait([keeping])
    assert raft.removed == [3]
