"""An engine of dictionaries that behaves as the Protocol says, with faults a test can order."""

import asyncio
import socket
import time
from collections.abc import AsyncGenerator, Collection, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from api.errors import NotFound, ShoalError
from api.server.app import App
from api.types.dataplane import OverlayChange
from api.types.logs import LogPiece, LogsWanted
from api.types.objects import Task
from api.types.readiness import ClosedPort, Listener, PageRequest
from api.types.stream import LogOptions
from api.types.usage import CounterSample, NetworkUsage
from base.clock import NS, rfc3339nano
from worker.engine.logs.entries import LogLine
from worker.exec.dependencies import DependencyStore
from worker.exec.logs import read
from worker.exec.step import Observation, Phase


@dataclass
class Box:
    """One container."""

    id: str
    phase: Phase = Phase.CREATED
    exit_code: int = 0
    health: str = ""
    was_stopped: bool = False
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    """It ended, or its health is another."""
    log: list[LogLine] = field(default_factory=list)
    written: asyncio.Event = field(default_factory=asyncio.Event)


class FakeEngine:
    """Satisfies worker.exec.controller.TaskEngine. `calls` is the record of what was asked, in order."""

    def __init__(self) -> None:
        self.boxes: dict[str, Box] = {}
        self.calls: list[tuple[str, str]] = []
        self.graces: list[int] = []
        self.errors: dict[str, list[ShoalError]] = {}
        self.pull_held = asyncio.Event()
        self.pull_held.set()
        self.networks: list[OverlayChange] = []
        self.dependencies = DependencyStore()
        self.made = 0
        self.may_restart = False
        self.start_exit_code = 0
        """Of a container that could not be started."""
        self.health = ""
        """Of new containers; empty: they have no health check."""
        self.closed: ClosedPort | None = None
        self.busy = 0.0
        self.reading = 0
        """So many logs are being read now."""
        self.read_lines = 0
        self.api: App | None = None
        """Answers who visits a container."""

    def fail(self, call: str, *errors: ShoalError) -> None:
        """The next calls of this name raise these, one each."""
        self.errors.setdefault(call, []).extend(errors)

    async def reach(self, container_id: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        assert self.api is not None
        self._call("reach", container_id)
        ours, theirs = socket.socketpair()
        await asyncio.get_running_loop().connect_accepted_socket(self.api.protocol_factory(), theirs)
        return await asyncio.open_unix_connection(sock=ours)

    def exit(self, task_id: str, code: int) -> None:
        """The container's process ends by itself."""
        box = self.boxes[task_id]
        assert box.phase is Phase.RUNNING
        box.phase, box.exit_code = Phase.EXITED, code
        box.changed.set()

    def judge(self, task_id: str, health: str) -> None:
        """The container's health check comes to another opinion."""
        self.boxes[task_id].health = health
        self.boxes[task_id].changed.set()

    async def closed_port(self, container_id: str, ports: Sequence[int]) -> ClosedPort | None:
        return self.closed

    async def request_port(self, container_id: str, address: str, port: int, host: str) -> int:
        return 200

    async def request_status(self, address: str, request: PageRequest) -> int:
        return 200

    async def is_changing_data(self, task_id: str) -> bool:
        return False

    async def tcp_listeners(self, container_id: str) -> list[Listener]:
        return []

    def unreachable_nodes(self) -> list[str]:
        return []

    def network_usage(self) -> NetworkUsage:
        return NetworkUsage()

    async def set_node_addresses(self, addresses: Sequence[str]) -> None:
        pass

    async def announce_departure(self) -> None:
        pass

    def http_proxy_usage(self) -> None:
        return None

    async def apply_networks(self, change: OverlayChange) -> bool:
        self.networks.append(change)
        return True

    def _call(self, name: str, subject: str) -> None:
        self.calls.append((name, subject))
        if self.errors.get(name):
            raise self.errors[name].pop(0)

    def _box(self, container_id: str) -> tuple[str, Box]:
        for task_id, box in self.boxes.items():
            if box.id == container_id:
                return task_id, box
        raise NotFound(f"No such container: {container_id}")

    async def observe(self, task: Task) -> Observation:
        if self.errors.get("observe"):
            raise self.errors["observe"].pop(0)
        box = self.boxes.get(task.id)
        if box is None:
            return Observation(Phase.ABSENT)
        running = box.phase is Phase.RUNNING
        health = (box.health or self.health) if running else ""
        return Observation(
            box.phase, box.id, 7 if running else 0, box.exit_code, health=health, was_stopped=box.was_stopped
        )

    def counters(self, pid: int) -> CounterSample | None:
        """All containers have the same main process, and keep `busy` of a CPU busy."""
        return CounterSample(int(time.monotonic() * self.busy * NS), 0)

    async def prepare(self, task: Task) -> None:
        self._call("prepare", task.id)
        await self.pull_held.wait()
        assert task.id not in self.boxes, "prepared twice"
        self.made += 1
        self.boxes[task.id] = Box(f"container-{self.made}")

    async def start(self, container_id: str) -> None:
        task_id, box = self._box(container_id)
        box.exit_code = self.start_exit_code
        self._call("start", task_id)
        box.exit_code = 0
        assert box.phase is Phase.CREATED or (self.may_restart and box.phase is Phase.EXITED), "started twice"
        if box.phase is Phase.EXITED:
            box.health, box.was_stopped = "", False
        box.phase = Phase.RUNNING

    async def start_fenced(self, container_id: str, lease: Path) -> None:
        await self.start(container_id)

    async def wait_for_exit_or_health(self, container_id: str) -> None:
        _, box = self._box(container_id)
        await box.changed.wait()
        if box.phase is Phase.RUNNING:
            box.changed.clear()

    async def stop(self, container_id: str, grace_ns: int) -> None:
        task_id, box = self._box(container_id)
        self._call("stop", task_id)
        self.graces.append(grace_ns)
        if box.phase is Phase.RUNNING:
            box.was_stopped = True
            self.exit(task_id, 143)

    async def remove(self, container_id: str) -> None:
        task_id, _ = self._box(container_id)
        self._call("remove", task_id)
        del self.boxes[task_id]

    async def strays(self, known: Collection[str]) -> Sequence[str]:
        return [box.id for task_id, box in self.boxes.items() if task_id not in known]

    def write(self, task_id: str, *lines: str) -> None:
        """The container's process says something."""
        box, now = self.boxes[task_id], rfc3339nano(time.time_ns())
        box.log += [LogLine(f"{line}\n", "stdout", now) for line in lines]
        box.written.set()

    def logs(
        self, task_id: str, container_id: str, wanted: LogsWanted, over: asyncio.Event
    ) -> AsyncGenerator[LogPiece]:
        return read(self, task_id, container_id, wanted, over)

    def log_attributes(self, ref: str) -> dict[str, str]:
        task_id, _ = self._box(ref)
        self._call("logs", task_id)
        return {}

    async def log_lines(self, ref: str, options: LogOptions, over: asyncio.Event) -> AsyncGenerator[list[LogLine]]:
        """One list a look, as the engine's reader gives them; `tail` and `since` count as there."""
        _, box = self._box(ref)
        self.reading += 1
        try:
            at = 0
            if options.tail >= 0:
                at = len(box.log)
                yield box.log[at - min(at, options.tail) :]
            while True:
                ended = not options.follow or over.is_set()
                box.written.clear()
                while at < len(box.log):
                    some = box.log[at : at + 100]
                    at += len(some)
                    self.read_lines += len(some)
                    yield [line for line in some if line.time_ns >= options.since_ns]
                if ended:
                    return
                await box.written.wait()
        finally:
            self.reading -= 1
