"""Operations find the leader through an election or a handover, and are sent again only when nothing was done."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import pytest

from api.errors import Unavailable
from manager import operations as ops
from manager.forward import LeaderLink
from raft.errors import HandingOver, LeadershipLost, NotLeader


@dataclass
class Leads:
    is_leader: bool = True
    leader_id: int = 1
    leader_addr: str = ""
    raft_id: int = 1
    stall_s: float = 0

    def status(self) -> Leads:
        return self

    async def read_barrier(self, timeout: float = 10.0) -> int:
        if self.stall_s or not self.leader_id:
            raise Unavailable("no leader answers")
        return 0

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
    way, left = link(HandingOver(), NotLeader(), Unavailable(HandingOver().message), "done")
    assert await way.execute(ops.RotateRoot()) == "done"
    assert left == []


@pytest.mark.parametrize("error", [LeadershipLost(), Unavailable("too much is under way")])
async def test_a_request_that_may_have_been_executed_is_not_retried(error: Unavailable) -> None:
    way, left = link(error, "twice")
    with pytest.raises(Unavailable, match=error.message[:20]):
        await way.execute(ops.RotateRoot())
    assert left == ["twice"]


@pytest.mark.parametrize(
    ("raft", "cause"), [(Leads(stall_s=12), "waiting for the disk for 12 s"), (Leads(leader_id=0), "too few managers")]
)
async def test_a_read_that_fails_names_a_stalled_disk(raft: Leads, cause: str) -> None:
    with pytest.raises(Unavailable, match=cause):
        await LeaderLink(raft, lambda addr: pytest.fail("nobody else is asked")).read_barrier()
