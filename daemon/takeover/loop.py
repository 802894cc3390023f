"""Finds the deployments whose client has gone, and runs one program for each while this manager leads."""

import asyncio
import secrets
import time
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.errors import OutOfSequence, Unavailable
from api.types.stacks import StackLock, StackRevision
from api.types.takeover import Takeover
from base.clock import NS
from base.supervise import TaskOwner, run_alongside
from daemon.swarm.node import SwarmMember
from daemon.takeover.loader import RunProgram
from manager.stacks import takeover
from manager.store.store import Batch, Store
from manager.store.transitions import Component

LOOK_S: Final = 2.0
GRACE_S: Final = 10.0
"""A lock also expires during an election. A client that still lives renews it within this time, and continues."""
PROGRAMS_MAX: Final = 4
"""At a time. Each is a Python process, and a manager may be a small host."""
PER_CERTIFICATE_MAX: Final = 2
"""Previews that never start must not keep the verdict from the other stacks."""
ERROR_CHARACTERS_MAX: Final = 300


class _Run(NamedTuple):
    task: asyncio.Task[None]
    certificate: str


class TakeoverLoop:
    def __init__(self, member: SwarmMember, run_program: RunProgram) -> None:
        self._member = member
        self._run_program = run_program

    async def run(self) -> None:
        """Runs until cancelled."""
        while True:
            await self._member.wait_until_manager()
            if (store := self._store_if_leading()) is not None:
                await self._run_while_leading(store)
            await asyncio.sleep(LOOK_S)

    def _store_if_leading(self) -> Store | None:
        manager = self._member.manager
        try:
            return manager.store if manager is not None and manager.raft.status().is_leader else None
        except Unavailable:  # the manager has stopped
            return None

    async def _run_while_leading(self, store: Store) -> None:
        owner = TaskOwner("takeovers")
        running: dict[str, _Run] = {}
        abandoned_since: dict[str, float] = {}
        try:
            while self._store_if_leading() is store:
                running = {stack: run for stack, run in running.items() if not run.task.done()}
                found = takeover.find_abandoned(store.view(), store.clock.now_ns())
                idle = [revision for revision in found if revision.stack not in running]
                now_s = time.monotonic()
                # A program that ends without a result is started again after the same pause.
                abandoned_since = {revision.id: abandoned_since.get(revision.id, now_s) for revision in idle}
                for revision in sorted(idle, key=lambda revision: abandoned_since[revision.id]):
                    certificate = revision.pending.certificate if revision.pending is not None else ""
                    if now_s - abandoned_since[revision.id] >= GRACE_S and _has_room(running.values(), certificate):
                        task = owner.spawn(self._take_over(store, revision), name="takeover")
                        running[revision.stack] = _Run(task, certificate)
                        del abandoned_since[revision.id]
                await asyncio.sleep(LOOK_S)
        finally:
            await owner.close()

    async def _take_over(self, store: Store, revision: StackRevision) -> None:
        try:
            order = await store.update(Component.CONTROL_API, partial(_lock, revision.id, secrets.token_hex(16)))
        except Unavailable, OutOfSequence:  # as at any change of leader
            return
        if order is None:
            return
        # Without its lock the program can change nothing, but it may wait for long before it notices that.
        async with run_alongside(self._run_program(order)) as program:
            while not program.done() and _has_lock(store, order):
                await asyncio.wait([program], timeout=LOOK_S)
            # It releases the lock just before it exits, and its error must not be lost then.
            await asyncio.wait([program], timeout=LOOK_S)
            if program.done() and (error := program.result()):
                with suppress(Unavailable, OutOfSequence):  # the next leader tries again
                    await store.update(Component.CONTROL_API, partial(_record_error, revision.id, error))


def _has_room(running: Collection[_Run], certificate: str) -> bool:
    own = [run for run in running if certificate and run.certificate == certificate]
    return len(running) < PROGRAMS_MAX and len(own) < PER_CERTIFICATE_MAX


def _has_lock(store: Store, order: Takeover) -> bool:
    lock = store.view().get(StackLock, order.stack)
    return lock is not None and lock.token == order.token


def _lock(revision_id: str, token: str, batch: Batch) -> Takeover | None:
    """Returns None if a client has come first."""
    for revision in takeover.find_abandoned(batch.view, batch.now):
        if revision.id == revision_id and revision.pending is not None:
            batch.put(takeover.lock_for_leader(batch.view, revision, token, batch.now))
            age_s = max(batch.now - revision.time, 0) / NS
            return Takeover(
                stack=revision.stack, revision=revision.number, token=token, age_s=age_s, pending=revision.pending
            )
    return None


def _record_error(revision_id: str, error: str, batch: Batch) -> None:
    """The error is no fault if the revision has its result, or if a client has taken the stack meanwhile."""
    error = error[:ERROR_CHARACTERS_MAX]
    for revision in takeover.find_abandoned(batch.view, batch.now):
        if revision.id == revision_id and revision.pending is not None and revision.pending.error != error:
            batch.put(replace(revision, pending=replace(revision.pending, error=error)))
