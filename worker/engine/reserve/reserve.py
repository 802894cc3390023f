"""Limits the cgroup that contains all containers, so that the kernel ends a container before the host runs short.

The limits last until the host reboots, so each start of the daemon sets them.
"""

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from api.errors import Internal
from base import decoding
from base.text import human_size
from worker.engine.reserve import limits, usage
from worker.engine.reserve.limits import MIB, Capacity
from worker.engine.runtime import scopes
from worker.engine.runtime.cgroups import find_groups

APPLIED: Final = "reserve.json"
"""In the exec root: the limits that a daemon has set. Any others are the administrator's, and stay."""
COPIES: Final = "copies"
CONTAINERS_BYTES_MIN: Final = 64 * MIB
DAEMON_MEMORY_MIN: Final = 200 * MIB
"""`MemoryMin` in the daemon's unit."""
_NONE: Final = Capacity(0, 0)


class HostReserve:
    """One per daemon."""

    def __init__(self, reserve_bytes: int | None, cgroup: str, exec_root: Path) -> None:
        """
        Args:
            reserve_bytes: 0 for no reserve, None for the default size.
            cgroup: the parent of all containers; empty if they have none that belongs to the daemon.
        """
        host = usage.host_capacity()
        self.cgroup = cgroup
        self._applied = exec_root / APPLIED
        self.problem = ""
        """Why the reserve is not in force."""
        self.containers: Capacity | None = None
        """What containers may use together. None without a reserve."""
        if reserve_bytes is None:
            reserve_bytes = limits.default_reserve(host)
        if reserve_bytes and host.memory_bytes - reserve_bytes < CONTAINERS_BYTES_MIN:
            self.problem = f"host-reserve leaves containers nothing of this host's {human_size(host.memory_bytes)}"
        elif reserve_bytes:
            self.containers = limits.capacity_for_containers(host, reserve_bytes)

    @property
    def task_pids_limit(self) -> int:
        return limits.task_pids_limit(self.containers) if self.containers is not None else 0

    @property
    def cgroup_of_copies(self) -> Path | None:
        """The directory of a cgroup within the containers' memory limit, for programs that copy volumes."""
        if self.containers is None or not self.cgroup:
            return None
        if self.cgroup.endswith(".slice"):  # systemd owns a slice, but leaves the inside of this scope to the daemon
            return find_groups(f"{scopes.SHARED.cgroup}/{COPIES}").directory("memory")
        groups = find_groups(self.cgroup)
        # Cgroup v2 allows no process in a cgroup that has children with controllers.
        return groups.directory("memory") / (COPIES if groups.version == 2 else "")

    async def apply(self) -> None:
        """After the runtime is open. A failure only sets `problem`: the daemon must start."""
        try:
            if self.cgroup:
                await self._limit_containers()
            if self.containers is not None and scopes.is_systemd_running() and scopes.has_cgroup_v2():
                await _protect_daemon()
        except (OSError, Internal) as error:
            self.problem = f"host-reserve is not in force: {error}"

    async def _limit_containers(self) -> None:
        applied = _NONE
        with suppress(OSError, msgspec.DecodeError):
            applied = decoding.from_json(self._applied.read_bytes(), Capacity)
        wanted = self.containers or _NONE
        if wanted == applied == _NONE:
            return
        groups = find_groups(self.cgroup)
        memory, pids = usage.cgroup_memory(groups), usage.cgroup_pids(groups)
        # The kernel would kill containers that run today.
        if 0 < wanted.memory_bytes <= memory.used:
            raise Internal(f"containers already use {human_size(memory.used)}, which is more than it leaves them")
        new = Capacity(
            _choose_limit(wanted.memory_bytes, memory.limit, applied.memory_bytes),
            _choose_limit(wanted.pids, pids.limit, applied.pids),
        )
        # systemd owns a slice, and would overwrite limits that are written to its files.
        if self.cgroup.endswith(".slice"):
            properties = {"MemoryMax": new.memory_bytes or scopes.INFINITY, "TasksMax": new.pids or scopes.INFINITY}
            await scopes.set_properties(self.cgroup.strip("/"), properties)
        else:
            await asyncio.to_thread(_write_limits, self.cgroup, new)
        self._applied.write_bytes(msgspec.json.encode(wanted))


def _choose_limit(wanted: int, present: int, applied: int) -> int:
    """0 is no limit. An administrator's limit is never raised."""
    if present in (0, applied):
        return wanted
    return min(present, wanted or present)


def _write_limits(cgroup: str, new: Capacity) -> None:
    groups = find_groups(cgroup)
    if groups.version == 2:
        (groups.root / "cgroup.subtree_control").write_text("+memory +pids")
    for controller in ("memory", "pids"):
        groups.directory(controller).mkdir(exist_ok=True)
    usage.memory_limit_file(groups).write_text(str(new.memory_bytes or ("max" if groups.version == 2 else -1)))
    (groups.directory("pids") / "pids.max").write_text(str(new.pids or "max"))


async def _protect_daemon() -> None:
    """A unit's `MemoryMin` has an effect only up to that of its slice."""
    if usage.read_number(find_groups("/system.slice").directory("memory") / "memory.min") < DAEMON_MEMORY_MIN:
        await scopes.set_properties("system.slice", {"MemoryMin": DAEMON_MEMORY_MIN})
