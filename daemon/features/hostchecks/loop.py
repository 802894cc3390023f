"""Reads the facts for `rules.py` every few seconds. Heartbeats carry the findings."""

import asyncio
import os
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from api.errors import Unavailable
from api.types.labels import SERVICE_ID_LABEL
from api.types.usage import FINDINGS_MAX, HostFinding
from base import openfiles
from daemon.engine import Engine
from daemon.features.hostchecks import rules
from daemon.features.hostchecks.diskusers import DiskUsers
from daemon.features.hostchecks.meter import Meter
from daemon.features.hostchecks.processshares import share_process_ids
from daemon.features.hostchecks.rules import Space
from worker.engine.files import pathcalls
from worker.engine.networks.firewall.foreign import uplinks_without_forwarding
from worker.engine.reserve.usage import read_number, read_text

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember

CHECK_S: Final = 10.0
DISK_S: Final = 2.0
"""A file system that takes longer is reported as stalled."""


class HostChecks:
    """One per daemon."""

    def __init__(
        self, data_root: Path, engine: Engine, refused_logins: Callable[[], Mapping[str, tuple[str, str]]]
    ) -> None:
        """`refused_logins`: see `TaskImages.refused_logins`."""
        self._data_root = data_root
        self._engine = engine
        self._refused_logins = refused_logins
        self._meter = Meter(engine.reserve, engine.runtime.cgroup)
        self._disk_users = DiskUsers(engine, data_root)
        self.findings: list[HostFinding] = []
        """Empty outside a swarm."""

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._disk_users.run(), name="disk users")
                group.create_task(share_process_ids(self._engine), name="process shares")
                while True:
                    self.findings = member.findings = (await self._collect_findings(member))[:FINDINGS_MAX]
                    await asyncio.sleep(CHECK_S)
        finally:
            self.findings = member.findings = []

    async def _collect_findings(self, member: SwarmMember) -> list[HostFinding]:
        containers = self._engine.containers
        findings = [
            *await asyncio.to_thread(self._check_kernel),
            *await asyncio.to_thread(
                self._meter.collect_findings, containers.running_records(), list(containers.host_kills)
            ),
            *self._disk_users.findings(),
            *await self._check_other_disks(),
            *self._check_engine(),
        ]
        if member.manager is not None:
            findings += rules.slow_disk(member.manager.raft.slow_write_s())
        if (clock := member.agent.clock) is not None:
            findings += rules.check_clock(clock.ahead_s, clock.round_trip_s)
        return findings

    def _check_kernel(self) -> list[HostFinding]:
        findings = [
            *rules.check_network(
                forwarding=read_text("/proc/sys/net/ipv4/ip_forward").strip() != "0",
                connections=read_number("/proc/sys/net/netfilter/nf_conntrack_count"),
                connections_max=read_number("/proc/sys/net/netfilter/nf_conntrack_max"),
            ),
            *map(rules.closed_uplink, uplinks_without_forwarding()),
            *rules.open_files(*openfiles.read_usage(os.getpid())),
        ]
        with suppress(OSError):
            findings += rules.check_inodes(str(self._data_root), _measure_space(str(self._data_root)))
        return findings

    async def _check_other_disks(self) -> list[HostFinding]:
        """The file systems to which running containers write, through volumes and bind mounts."""
        users = {
            mount.source: f"volume {mount.name}" if mount.type == "volume" else mount.source
            for record in self._engine.containers.running_records()
            for mount in record.mounts
            if mount.rw and mount.source and mount.type in ("volume", "bind")
        }
        mounts = rules.writable_mounts(await asyncio.to_thread(read_text, "/proc/self/mountinfo")) if users else {}
        seen = {"", mounts.get(rules.mount_point_of(os.path.abspath(self._data_root), mounts), "")}
        findings: list[HostFinding] = []
        for path, user in sorted(users.items()):
            mount_point = rules.mount_point_of(path, mounts)
            if (device := mounts.get(mount_point, "")) in seen:
                continue
            seen.add(device)
            if not pathcalls.is_in_progress(path):
                with suppress(OSError, Unavailable):  # also TimeoutError
                    async with asyncio.timeout(DISK_S):
                        findings += rules.other_disk(
                            mount_point, user, await pathcalls.run(path, partial(_measure_space, path))
                        )
        return findings

    def _check_engine(self) -> Iterator[HostFinding]:
        yield from rules.restored_settings(self._engine.networks.restored_settings, time.monotonic())
        yield from rules.report_stalled_mounts(pathcalls.list_stalled())
        receivers = {
            (record.config.labels or {}).get(SERVICE_ID_LABEL, ""): (record.host_config.log_config.type, error)
            for record, error in self._engine.containers.unsent_logs()
        }
        yield from (
            rules.log_receiver(service_id, *receiver) for service_id, receiver in receivers.items() if service_id
        )
        running = {
            (record.config.labels or {}).get(SERVICE_ID_LABEL) for record in self._engine.containers.running_records()
        }
        for service_id, (digest, error) in self._refused_logins().items():
            if service_id in running:
                yield rules.registry_login(service_id, digest, error)


def _measure_space(path: str) -> Space:
    stats = os.statvfs(path)
    used = stats.f_blocks - stats.f_bfree
    return Space(used * stats.f_frsize, (used + stats.f_bavail) * stats.f_frsize, stats.f_files, stats.f_favail)
