"""Several OCI runtimes side by side. A container keeps the runtime of its creation to its end.

The default runtime works in the exec root itself, each other runtime below `r/<name>`, with a note of its command:
containers outlive the daemon, and the next daemon may have other runtimes in its settings. Only runtimes in use are
opened.
"""

import asyncio
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from api.errors import InvalidArgument
from base.clock import Clock
from worker.engine.interfaces import CheckLimits, CheckResult, ContainerPlan, Process, ProcessIO
from worker.engine.runtime.runtime import MonitorRuntime

Command = Sequence[str]
"""A program, and its first arguments."""
OWN_RUNTIMES = ("crun", "runc", "default", "io.containerd.runc.v2")
"""Names of the default runtime, known without a setting."""


class Runtimes:
    """`interfaces.Runtime`. `others` are found by the name in a plan."""

    def __init__(
        self, exec_root: Path, binary: str, others: Mapping[str, Command], clock: Clock, *, always_scope: bool = False
    ) -> None:
        self._default = MonitorRuntime(exec_root, binary=binary, clock=clock, always_scope=always_scope)
        self._root = exec_root / "r"
        left = {path.parent.name: json.loads(path.read_text()) for path in self._root.glob("*/command")}
        self._commands = left | dict(others)
        self._offered = frozenset(others)
        self._others = {
            name: MonitorRuntime(
                self._root / name, binary=command[0], arguments=command[1:], clock=clock, always_scope=always_scope
            )
            for name, command in self._commands.items()
        }
        self._open: set[str] = set()
        self._opening = asyncio.Lock()

    async def open(self) -> None:
        """As `MonitorRuntime.open`."""
        await self._default.open()
        for name in self._others:
            if (self._root / name).exists():
                await self._open_runtime(name)

    async def close(self) -> None:
        for name in self._open:
            await self._others[name].close()
        await self._default.close()

    async def _open_runtime(self, name: str) -> MonitorRuntime:
        async with self._opening:
            if name not in self._open:
                directory = self._root / name
                directory.mkdir(parents=True, exist_ok=True, mode=0o700)
                await self._others[name].open()
                (directory / "command").write_text(json.dumps(self._commands[name]))
                self._open.add(name)
        return self._others[name]

    def _runtime_of(self, container_id: str) -> MonitorRuntime:
        return next((self._others[name] for name in self._open if self._others[name].has(container_id)), self._default)

    def expect(self) -> None:
        self._default.expect()

    def looks_for_links(self, runtime: str) -> bool:
        return runtime in self._offered or self._default.looks_for_links()

    async def create(self, plan: ContainerPlan) -> Process:
        """Also raises InvalidArgument for a runtime no longer in the daemon's settings."""
        if plan.runtime in self._offered:
            return await (await self._open_runtime(plan.runtime)).create(plan)
        if plan.runtime not in ("", *OWN_RUNTIMES):
            raise InvalidArgument(f"unknown or invalid runtime name: {plan.runtime}")
        return await self._default.create(plan)

    async def start(self, container_id: str) -> None:
        await self._runtime_of(container_id).start(container_id)

    async def adopt(self, container_id: str, io: ProcessIO, exit_file: Path) -> Process | None:
        return await self._runtime_of(container_id).adopt(container_id, io, exit_file)

    async def kill(self, container_id: str, signal: int) -> None:
        await self._runtime_of(container_id).kill(container_id, signal)

    async def pause(self, container_id: str) -> None:
        await self._runtime_of(container_id).pause(container_id)

    async def resume(self, container_id: str) -> None:
        await self._runtime_of(container_id).resume(container_id)

    async def pids(self, container_id: str) -> list[int]:
        return await self._runtime_of(container_id).pids(container_id)

    def cgroup(self, pid: int) -> str:
        return next(filter(None, (runtime.cgroup(pid) for runtime in (self._default, *self._others.values()))), "")

    async def update(self, container_id: str, resources: dict[str, Any]) -> None:
        await self._runtime_of(container_id).update(container_id, resources)

    async def delete(self, container_id: str) -> None:
        await self._runtime_of(container_id).delete(container_id)

    async def exec(self, container_id: str, exec_id: str, process: dict[str, Any], io: ProcessIO) -> Process:
        return await self._runtime_of(container_id).exec(container_id, exec_id, process, io)

    async def run_check(self, container_id: str, process: dict[str, Any], limits: CheckLimits) -> CheckResult:
        return await self._runtime_of(container_id).run_check(container_id, process, limits)

    async def adopt_exec(self, container_id: str, exec_id: str) -> Process | None:
        return await self._runtime_of(container_id).adopt_exec(container_id, exec_id)

    async def forget_exec(self, container_id: str, exec_id: str) -> None:
        await self._runtime_of(container_id).forget_exec(container_id, exec_id)

    async def known_ids(self) -> list[str]:
        ids = await self._default.known_ids()
        for name in self._open:
            ids += await self._others[name].known_ids()
        return ids
