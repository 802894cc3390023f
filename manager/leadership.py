"""The loops of the leading manager.

Each loop is supervised, and restarts alone. Losing leadership cancels all loops, and waits for their end before
anything of the next term begins. If a loop is stalled or keeps failing, another manager gets to try.
"""

import asyncio
import logging
from collections.abc import Mapping
from functools import partial

from msgspec.structs import replace

from api.errors import OutOfSequence, ShoalError, Unavailable
from api.types.usage import BackgroundProblem, NodeUsage
from base import taskhealth
from base.supervise import OnFailure, TaskOwner, Work, cancel_and_wait, run_supervised
from base.taskhealth import Problem, State
from raft.node import LeadershipChange, RaftNode

log = logging.getLogger(__name__)

PREFIX = "leader/"
"""Of the names of the leader's tasks."""
CHECK_S = 5.0
FAILURES_MAX = 8
"""A loop that has failed so often in a row, for longer than `taskhealth.STALL_S`, makes no progress."""
HANDOVER_PAUSE_S = 600.0
"""Between two handovers by one manager. The cause may be in the store, and then stops every leader."""

Loops = Mapping[str, Work[None]]


class Leadership:
    """Starts and ends the leader's loops."""

    def __init__(self, raft: RaftNode, prepare: Work[None], loops: Loops) -> None:
        """
        Args:
            prepare: a new leader's work before its loops.
            loops: each is called at the start of a term, and again after a failure.
        """
        self._raft = raft
        self._prepare = prepare
        self._loops = loops
        self._next_handover_s = 0.0

    async def run(self) -> None:
        """Follow the leadership until cancelled."""
        owner = TaskOwner("leader")
        term: asyncio.Task[None] | None = None
        try:
            async for change in self._raft.watch_leadership():
                if term is not None:
                    await cancel_and_wait(term)
                    term = None
                if change.is_leader:
                    term = owner.supervise(
                        partial(self._run_leader_loops, change), name="term", on_failure=OnFailure.RESTART
                    )
        finally:
            await owner.close()

    async def _run_leader_loops(self, change: LeadershipChange) -> None:
        log.info("this manager is the leader term=%d", change.term)
        async with asyncio.TaskGroup() as group:
            group.create_task(_run_supervised("progress", self._watch_progress))
            await _run_supervised("prepare", self._prepare)
            for name, run in self._loops.items():
                group.create_task(_run_supervised(name, run))

    async def _watch_progress(self) -> None:
        while True:
            await asyncio.sleep(CHECK_S)
            stuck = [problem for problem in taskhealth.list_problems() if _makes_no_progress(problem)]
            if stuck and not await self._transfer_leadership(stuck[0]):
                for problem in stuck:
                    if problem.state is State.STALLED:
                        taskhealth.interrupt(problem.task, TimeoutError(f"no progress for {problem.seconds:.0f} s"))

    async def _transfer_leadership(self, cause: Problem) -> bool:
        now = asyncio.get_running_loop().time()
        if now < self._next_handover_s:
            return False
        self._next_handover_s = now + HANDOVER_PAUSE_S
        log.error("handing leadership over: %s", cause.message)
        try:
            await self._raft.transfer_leadership()
        except ShoalError as error:
            log.warning("failed to transfer leadership reason=%s", error)
            return False
        return True


def with_leader_problems(usages: Mapping[str, NodeUsage], node_id: str) -> dict[str, NodeUsage]:
    """The nodes' reports, and in the leader's own the present problems of its loops. A heartbeat cannot be relied on to
    bring them: the dispatcher may be the loop that fails."""
    loops = [problem for problem in taskhealth.list_problems() if problem.task.startswith(PREFIX)]
    if not loops:
        return dict(usages)
    own = usages.get(node_id, NodeUsage())
    problems = [BackgroundProblem(message=problem.message, object_id=problem.object_id) for problem in loops]
    return {**usages, node_id: replace(own, background=problems + without_leader_problems(own).background)}


def without_leader_problems(usage: NodeUsage) -> NodeUsage:
    others = [problem for problem in usage.background if not problem.object_id and f" {PREFIX}" not in problem.message]
    return replace(usage, background=others)


def _makes_no_progress(problem: Problem) -> bool:
    if not problem.task.startswith(PREFIX) or problem.object_id:
        return False
    return problem.seconds > taskhealth.STALL_S and (problem.state is State.STALLED or problem.failures >= FAILURES_MAX)


async def _run_supervised(name: str, run: Work[None]) -> None:
    # Raft refuses proposals during a handover and under back-pressure, and fails them at the end of a term.
    await run_supervised(run, name=PREFIX + name, on_failure=OnFailure.RESTART, expected=(Unavailable, OutOfSequence))
