"""Operations find the leader through an election or a handover, and are sent again only when nothing was done."""

import asyncio
from dataclasses import dataclass
from typing import Any

import pytest

from api.errors import Unavailable
from api.rpc.codes import HandingOver, NotLeader
from manager import operations as ops
from manager.forward import FORWARD_TIMEOUT_S, LEADER_WAIT_S, NO_LEADER, LeaderLink
from raft.errors import LeadershipLost

pytestmark = pytest.mark.virtual_time


@dataclass
class Leads:
    is_leader: bool = True
    leader_id: int = 1
    leader_addr: str = ""
    raft_id: int = 1
    stall_s: float = 0
    read_s: float = 1000

    def status(self) -> Leads:
        return self

    async def read_barrier(self, timeout: float | None = 10.0) -> int:
        await asyncio.sleep(self.read_s)
        return 0

    def needs_read_barrier(self) -> bool:
        return True

    def disk_stall_s(self) -> float:
        return self.stall_s


def link(*outcomes: Any) -> tuple[LeaderLink, list[Any]]:
    """The way to a leader on which an operation comes to these outcomes, one after the other; what is left of them."""
    left = list(outcomes)

    async def run(operation: Any) -> Any:
        outcome = left.pop(0)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    made = LeaderLink(Leads(), lambda addr: pytest.fail("nobody else is asked"))
    made.set_handlers(dict.fromkeys(ops.OPERATIONS, run))
    return made, left


async def test_an_unexecuted_request_is_retried_at_the_next_leader() -> None:
    way, left = link(HandingOver(), NotLeader(), "done")
    assert await way.execute(ops.RotateRoot()) == "done"
    assert left == []


@pytest.mark.parametrize("error", [LeadershipLost(), Unavailable("too much is under way")])
async def test_a_request_that_may_have_been_executed_is_not_retried(error: Unavailable) -> None:
    way, left = link(error, "twice")
    with pytest.raises(Unavailable, match=error.message[:20]):
        await way.execute(ops.RotateRoot())
    assert left == ["twice"]


async def read(raft: Leads) -> None:
    await LeaderLink(raft, lambda addr: pytest.fail("nobody else is asked")).read_barrier()


@pytest.mark.parametrize(
    ("raft", "cause", "after_s"),
    [
        (Leads(stall_s=12), "waiting for the disk for 12 s", LEADER_WAIT_S),
        (Leads(leader_id=0), NO_LEADER, LEADER_WAIT_S),
        (Leads(), "the swarm has a leader, but", FORWARD_TIMEOUT_S),
    ],
)
async def test_a_read_that_fails_names_its_cause(raft: Leads, cause: str, after_s: float) -> None:
    loop = asyncio.get_running_loop()
    began = loop.time()
    with pytest.raises(Unavailable, match=cause):
        await read(raft)
    assert loop.time() - began == pytest.approx(after_s, abs=1.1)


async def test_a_read_waits_for_a_slow_leader_that_is_lost_for_moments() -> None:
    raft, loop = Leads(read_s=4 * LEADER_WAIT_S), asyncio.get_running_loop()
    loop.call_later(LEADER_WAIT_S - 2, setattr, raft, "leader_id", 0)
    loop.call_later(LEADER_WAIT_S + 2, setattr, raft, "leader_id", 1)
    began = loop.time()
    await read(raft)
    assert loop.time() - began == pytest.approx(raft.read_s, abs=1)


async def test_a_leader_that_refuses_for_long_is_not_called_missing() -> None:
    way, _ = link(*[HandingOver()] * 1000)
    with pytest.raises(Unavailable, match="the swarm has a leader, but"):
        await way.execute(ops.RotateRoot())
