"""Reads the facts for `rules.py` every few seconds. Heartbeats carry the findings."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from api.errors import Unavailable
from api.types.usage import FINDINGS_MAX, HostFinding
from base import openfiles
from daemon.engine import Engine
from daemon.hostchecks import rules
from daemon.hostchecks.rules import Space
from worker.engine.files import pathcalls
from worker.engine.runtime.cgroups import CGROUPS

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember

CHECK_S: Final = 10.0
DISK_S: Final = 2.0
"""A file system that takes longer is reported as stalled."""
SERVICE_ID_LABEL: Final = "com.docker.swarm.service.id"


class HostChecks:
    """One per daemon."""

    def __init__(
        self, data_root: Path, engine: Engine, refused_logins: Callable[[], Mapping[str, tuple[str, str]]]
    ) -> None:
        """`refused_logins`: see `TaskImages.refused_logins`."""
        self._data_root = data_root
        self._engine = engine
        self._refused_logins = refused_logins
        self.findings: list[HostFinding] = []
        """Empty outside a swarm."""

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""
        try:
            while True:
                found = [*await asyncio.to_thread(self._of_kernel), *await self._of_other_disks(), *self._of_engine()]
                if (clock := member.agent.clock) is not None:
                    found += rules.clock(clock.ahead_s, clock.round_trip_s)
                self.findings = member.findings = found[:FINDINGS_MAX]
                await asyncio.sleep(CHECK_S)
        finally:
            self.findings = member.findings = []

    def _of_kernel(self) -> list[HostFinding]:
        found = [
            *rules.network(
                forwarding=_text("/proc/sys/net/ipv4/ip_forward").strip() != "0",
                connections=_number("/proc/sys/net/netfilter/nf_conntrack_count"),
                connections_max=_number("/proc/sys/net/netfilter/nf_conntrack_max"),
            ),
            *rules.open_files(*openfiles.usage(os.getpid())),
            *(list(rules.memory(*cgroup_memory(CGROUPS))) or rules.memory(*_host_memory())),
        ]
        with suppress(OSError):
            found += rules.inodes(str(self._data_root), _space(str(self._data_root)))
        return found

    async def _of_other_disks(self) -> list[HostFinding]:
        """The file systems to which running containers write, through volumes and bind mounts."""
        users = {
            mount.source: f"volume {mount.name}" if mount.type == "volume" else mount.source
            for record in self._engine.containers.running_records()
            for mount in record.mounts
            if mount.rw and mount.source and mount.type in ("volume", "bind")
        }
        mounts = rules.writable_mounts(await asyncio.to_thread(_text, "/proc/self/mountinfo")) if users else {}
        seen = {"", mounts.get(rules.mount_point_of(os.path.abspath(self._data_root), mounts), "")}
        found: list[HostFinding] = []
        for path, user in sorted(users.items()):
            mount_point = rules.mount_point_of(path, mounts)
            if (device := mounts.get(mount_point, "")) in seen:
                continue
            seen.add(device)
            if not pathcalls.in_progress(path):
                with suppress(OSError, Unavailable):  # also TimeoutError
                    async with asyncio.timeout(DISK_S):
                        found += rules.other_disk(mount_point, user, await pathcalls.run(path, partial(_space, path)))
        return found

    def _of_engine(self) -> Iterator[HostFinding]:
        yield from rules.stalled(pathcalls.stalled())
        receivers = {
            (record.config.labels or {}).get(SERVICE_ID_LABEL, ""): (record.host_config.log_config.type, error)
            for record, error in self._engine.containers.unsent_logs()
        }
        yield from (rules.log_receiver(service_id, *each) for service_id, each in receivers.items() if service_id)
        running = {
            (each.config.labels or {}).get(SERVICE_ID_LABEL) for each in self._engine.containers.running_records()
        }
        for service_id, (digest, error) in self._refused_logins().items():
            if service_id in running:
                yield rules.registry_login(service_id, digest, error)


def cgroup_memory(root: Path) -> tuple[int, int]:
    """Bytes in use and the limit, of a host that is itself a container. The limit is 0 without one."""
    if (root / "memory.max").exists():
        directory, limit, usage, prefix = root, "memory.max", "memory.current", ""
    else:
        directory, limit, usage, prefix = root / "memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_"
    stat = dict(line.split() for line in _text(directory / "memory.stat").splitlines())
    caches = sum(int(stat.get(prefix + name, 0)) for name in ("active_file", "inactive_file", "slab_reclaimable"))
    return _number(directory / usage) - caches, _number(directory / limit)


def _host_memory() -> tuple[int, int]:
    sizes = {words[0]: int(words[1]) * 1024 for words in map(str.split, _text("/proc/meminfo").splitlines())}
    total = sizes.get("MemTotal:", 0)
    return total - sizes.get("MemAvailable:", total), total


def _space(path: str) -> Space:
    found = os.statvfs(path)
    used = found.f_blocks - found.f_bfree
    return Space(used * found.f_frsize, (used + found.f_bavail) * found.f_frsize, found.f_files, found.f_favail)


def _text(path: str | Path) -> str:
    with suppress(OSError):
        return Path(path).read_text(errors="replace")
    return ""


def _number(path: str | Path) -> int:
    text = _text(path).strip()
    return int(text) if text.isdecimal() else 0
