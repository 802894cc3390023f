"""All containers of this engine: the live objects, found by id, name or id prefix, each with its durable record.

Invariants: a name belongs to a single container or creation under way; a record is on disk before it is seen here,
except for records never written (`ContainerRecord.traceless`); states move along `states.TRANSITIONS` only.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import msgspec

from api.errors import Conflict, Internal, InvalidArgument, NotFound
from api.types.container import HostConfig
from base.ids import with_prefix
from worker.engine.containers.config.links import is_on_default_bridge, parse_link
from worker.engine.containers.config.names import random_name
from worker.engine.containers.model import TABLE, ContainerRecord, placeholder_record
from worker.engine.containers.newdata import NewData
from worker.engine.containers.states import LIVE, WITH_PROCESS, Status, may_follow
from worker.engine.database.records import Delete, Put, Records
from worker.engine.interfaces import Fence, Process, Stream

log = logging.getLogger(__name__)


class Container:
    """A container of this daemon. `record` is replaced, never changed."""

    def __init__(self, record: ContainerRecord) -> None:
        self.record = record
        self.lock = asyncio.Lock()
        """Held by start, stop, restart, pause, rename, update and remove; never by readers, nor by the end of a run."""
        self.writing = asyncio.Lock()
        """Held by the store during a write of the record: the end of a run comes at any time, under no other lock."""
        self.process: Process | None = None
        self.settled = asyncio.Event()
        """Clear while the remains of a run are cleaned away."""
        self.settled.set()
        self.removed = asyncio.Event()
        self._leaving: list[asyncio.Future[int]] = []
        self.run_ended = asyncio.Event()
        """Set when the end of the present run is written down (before a restart, too). Each run has a new event."""
        self.run_ended.set()
        self.outcome: asyncio.Future[int] | None = None
        """The exit code of the next run to end, for `wait`."""
        self.pending: list[asyncio.Future[Stream]] = []
        """Clients attached before the start of the process."""
        self.restart_task: asyncio.Task[None] | None = None
        self.execs: set[str] = set()
        self.thawed = asyncio.Event()
        """Clear while the container is paused for a copy of its volumes. New execs wait for that."""
        self.thawed.set()
        self.launching_execs = 0
        self.private_env: Sequence[str] = ()
        """Variables of the next run, kept in no record."""
        self.fence: Fence | None = None
        """Of the next run, kept in no record."""
        self.health: Any = None
        """The state of the health check (`health.Watch`); None without a check."""
        self.new_data: NewData | None = None
        """None if the run gets no early health checks. That includes an adopted run: the state of its volumes at the
        start is unknown, and a new daemon must not check all its tasks at once."""
        self.signals: dict[int, int] = {}
        """Those that clients have sent to this run and that may end it, each with the time in nanoseconds."""
        self.going = False
        """The container is being removed by force: its removal follows the end of its run."""
        self.damaged = False
        """The record on disk can't be read: `record` stands in for it, and only a removal is possible."""

    @property
    def id(self) -> str:
        return self.record.id

    @property
    def live(self) -> bool:
        return self.record.status in LIVE

    @property
    def running(self) -> bool:
        """A process exists, maybe paused."""
        return self.record.status in WITH_PROCESS

    def begin_run(self) -> None:
        """A process is about to run, so clients can wait for its end."""
        self.run_ended = asyncio.Event()
        self.signals.clear()
        self.next_exit()

    def next_exit(self) -> asyncio.Future[int]:
        """The exit code of the next run to end, also of a future run."""
        if self.outcome is None or self.outcome.done():
            self.outcome = asyncio.get_running_loop().create_future()
        return self.outcome

    def finish(self, *, again: bool = False) -> None:
        """A run has ended, or no run is due any more: deliver the exit code to everybody who waits. `again`: another
        run follows by itself, and later callers wait for that run."""
        if self.outcome is not None and not self.outcome.done():
            self.outcome.set_result(self.record.exit_code)
        if again:
            self.outcome = asyncio.get_running_loop().create_future()

    def removal(self) -> asyncio.Future[int]:
        """The exit code, delivered after the removal; Internal if the removal fails."""
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        if self.removed.is_set():
            future.set_result(self.record.exit_code)
        else:
            self._leaving.append(future)
        return future

    def leave(self, failure: str = "") -> None:
        """The container is gone, or could not be removed."""
        waiting, self._leaving = self._leaving, []
        for future in waiting:
            if future.done():
                continue
            if failure:
                future.set_exception(Internal(failure))
            else:
                future.set_result(self.record.exit_code)

    def attributes(self, **extra: str) -> dict[str, str]:
        """The container's attributes in events."""
        config = self.record.config
        return {**(config.labels or {}), "image": config.image, "name": self.record.name, **extra}


class ContainerStore:
    """The table and its indexes. Reading never waits."""

    def __init__(self, records: Records) -> None:
        self._records = records
        self._containers: dict[str, Container] = {}
        self._names: dict[str, str] = {}
        self._newest_first: list[Container] | None = None
        """None after a change of `_containers`."""

    async def load(self) -> None:
        """Read the table once, at start."""
        good, bad = await self._records.partition_readable(TABLE, ContainerRecord)
        for record in good.values():
            self._containers[record.id] = Container(record)
            self._names[record.name] = record.id
        for record in (await self._records.strays(TABLE, ContainerRecord)).values():
            log.warning("container found again by its directory container=%s name=%s", record.id[:12], record.name)
            if record.name in self._names:
                record = msgspec.structs.replace(record, name=record.id)
            await self._records.write(Put(TABLE, record.id, record))
            self._containers[record.id] = Container(record)
            self._names[record.name] = record.id
        for key, damaged in bad.items():
            record = placeholder_record(key, damaged, self._names)
            container = self._containers[key] = Container(record)
            container.damaged = True
            self._names[record.name] = key
        self._newest_first = None

    def all(self) -> list[Container]:
        """Newest first."""
        if self._newest_first is None:
            containers = self._containers.values()
            self._newest_first = sorted(containers, key=lambda container: container.record.created_ns, reverse=True)
        return list(self._newest_first)

    def get(self, ref: str) -> Container:
        """By id, name, `container/alias` of a link, or unique prefix of an id. Raises NotFound; InvalidArgument for an
        ambiguous prefix."""
        container = self._find_by_id_or_name(ref) or self._find_link_target(ref)
        if container is not None:
            return container
        matches = with_prefix(ref, self._containers)
        if len(matches) > 1:
            raise InvalidArgument(f"Multiple IDs found with provided prefix: {ref}")
        if not matches:
            raise NotFound(f"No such container: {ref}")
        return self._containers[matches[0]]

    def network_owner(self, ref: str) -> Container:
        """The container whose network the container has: another one with the mode `container:`. Raises as `get`."""
        owner = self.get(ref)
        seen = set()
        # Containers that were created before the one that they name can form a circle. None of them can start.
        while (mode := owner.record.host_config.network_mode).startswith("container:") and owner.id not in seen:
            seen.add(owner.id)
            owner = self.get(mode.removeprefix("container:"))
        return owner

    def _find_by_id_or_name(self, ref: str) -> Container | None:
        return self._containers.get(ref) or self._containers.get(self._names.get(ref.removeprefix("/"), ""))

    def _find_link_target(self, ref: str) -> Container | None:
        """The target of a link on the default bridge."""
        parent, _, alias = ref.removeprefix("/").partition("/")
        holder = self._find_by_id_or_name(parent) if alias else None
        host = holder.record.host_config if holder is not None else HostConfig()
        links = map(parse_link, (host.links or ()) if is_on_default_bridge(host) else ())
        return next((self._find_by_id_or_name(name) for name, known in links if known == alias), None)

    def find(self, ref: str) -> Container | None:
        """Like `get`, None instead of NotFound."""
        try:
            return self.get(ref)
        except NotFound:
            return None

    @contextlib.contextmanager
    def reserve(self, name: str | None, holder: str) -> Iterator[str]:
        """Keep a (checked) name for `holder` during its creation; None takes a free random name. Raises Conflict."""
        attempt = 0
        chosen = name or random_name()
        while chosen in self._names:
            if name is not None:
                raise Conflict(
                    f'Conflict. The container name "/{name}" is already in use by container "{self._names[name]}". '
                    "You have to remove (or rename) that container to be able to reuse that name."
                )
            attempt += 1
            chosen = random_name(attempt)
        self._names[chosen] = holder
        try:
            yield chosen
        finally:
            existing = self._containers.get(holder)
            if existing is None or existing.record.name != chosen:
                del self._names[chosen]

    async def add(self, record: ContainerRecord) -> Container:
        """Keep a new container; durable on return. Its name is reserved."""
        await self._write(record, Put(TABLE, record.id, record))
        container = self._containers[record.id] = Container(record)
        self._newest_first = None
        return container

    async def save(self, container: Container, **changes: Any) -> None:
        """Change fields of the record; on disk before anybody sees the change, unless the disk is full: the state of a
        container never depends on a write."""
        await self.change(container, lambda _: changes)

    async def change(
        self,
        container: Container,
        decide: Callable[[ContainerRecord], Mapping[str, Any] | None],
        *,
        transient: bool = False,
    ) -> bool:
        """Change the fields returned by `decide`, which sees the latest record. `transient`: the next change of the
        container takes this one to the disk, and nothing is answered before.

        Returns:
            False if nothing was written: `decide` answered None, or the container is gone.
        """
        async with container.writing:
            before = container.record
            changes = None if container.removed.is_set() else decide(before)
            if changes is None:
                return False
            after = msgspec.structs.replace(before, **changes)
            if container.damaged and after.status is not Status.REMOVING:
                raise Conflict(f"{before.error}: container {before.id} can only be removed")
            assert may_follow(before.status, after.status), f"{before.id}: from {before.status} to {after.status}"
            await self._write(after, Put(TABLE, after.id, after), deferrable=True, transient=transient)
            container.damaged = False
            container.record = after
            if after.name != before.name:
                self._names.pop(before.name, None)
                self._names[after.name] = after.id
            return True

    async def _write(
        self, record: ContainerRecord, change: Put | Delete, *, deferrable: bool = False, transient: bool = False
    ) -> None:
        if not record.traceless:
            await self._records.write(change, transient=transient or record.transient, deferrable=deferrable)

    async def forget(self, container: Container) -> None:
        """Remove the container from the table and the indexes."""
        async with container.writing:
            await self._write(container.record, Delete(TABLE, container.id))
            self._containers.pop(container.id, None)
            self._newest_first = None
            if self._names.get(container.record.name) == container.id:
                del self._names[container.record.name]
            container.removed.set()
            container.leave()
