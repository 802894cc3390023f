"""POST /containers/{id}/update: new limits and restart policy, at once for a running container. All of it or
nothing, except for the real-time runtime."""

import contextlib
from typing import Any

import msgspec

from api.errors import Conflict, InvalidArgument
from api.types.container import DEVICE_LIMITS, HostConfig, UpdateBody, WarningsResponse
from base import cpus
from worker.engine.containers.config.hostconfig import (
    NO_KERNEL_MEMORY,
    check_realtime,
    parse_device_limits,
    resources_ok,
)
from worker.engine.containers.config.restartpolicy import check_policy
from worker.engine.containers.deps import Deps
from worker.engine.containers.lifecycle.oci import build_resources
from worker.engine.containers.lifecycle.start import device_throttles
from worker.engine.containers.states import Status
from worker.engine.containers.store import Container
from worker.engine.runtime import devicelimits
from worker.engine.runtime.cgroups import find_groups
from worker.engine.runtime.host import memory_nodes
from worker.engine.runtime.spec import Resources, Throttle, oci_resources, resource_warnings

_FIELDS = (
    "blkio_weight",
    "cpu_shares",
    "cpu_period",
    "cpu_quota",
    "cpuset_cpus",
    "cpuset_mems",
    "memory",
    "memory_swap",
    "memory_reservation",
    "memory_swappiness",
    "pids_limit",
    "nano_cpus",
    "cpu_realtime_period",
    "cpu_realtime_runtime",
)
_REALTIME_STORED = (
    "The real-time runtime is stored, but the kernel refused it for the running container. Its next start will fail "
    "unless the parent cgroup has enough cpu.rt_runtime_us."
)


class Updater:
    def __init__(self, deps: Deps) -> None:
        self._deps = deps

    async def update(self, ref: str, body: UpdateBody) -> WarningsResponse:
        """0, "" or an absent field change nothing. In `PidsLimit`, 0 removes the limit.

        Raises InvalidArgument; Conflict for settings that exclude each other, and during the removal of the container.
        """
        # A value that is invalid for any container is reported before a missing container, and before a value that does
        # not fit this one. dockerd leaves weights to the kernel, so they are checked with the container's other limits.
        if body.restart_policy is not None and body.restart_policy.name:
            check_policy(body.restart_policy)
        swap = body.memory_swap if body.memory else 0
        alone = msgspec.structs.replace(body, memory_swap=swap, cpu_shares=0, blkio_weight=0)
        resources_ok(alone, cpus.cpus_for_containers(), [], memory_nodes())
        container = self._deps.store.get(ref)
        warnings: list[str] = []
        async with container.lock:
            if container.record.status in (Status.REMOVING, Status.DEAD):
                raise Conflict(f"Container {container.id} is marked for removal and cannot be updated")
            before = container.record.host_config
            try:
                after = merge(before, body)
            except Conflict as error:
                raise Conflict(f"Cannot update container {container.id}: {error.message}") from None
            check_realtime(body, supported=self._deps.host.realtime)
            # A reservation above the limit can't be asked for in one request, but the kernel takes it.
            together = body.memory and body.memory_reservation
            checked = after if together else msgspec.structs.replace(after, memory_reservation=0)
            resources_ok(checked, cpus.cpus_for_containers(), [], memory_nodes())
            if body.kernel_memory:
                warnings.append(NO_KERNEL_MEMORY)
            # Only the changed limits cause warnings: users heard of the others when they were set.
            warnings += resource_warnings(build_resources(merge(HostConfig(), body)), self._deps.host)
            try:
                if parse_device_limits(after) != parse_device_limits(before):
                    warnings += await self._deps.disk.run(self._change_devices, container, after)
                if container.running and _limits_of(after) != _limits_of(before):
                    warnings += await self._apply_resource_limits(container, before, after)
                await self._deps.store.save(container, host_config=after)
            finally:  # as with dockerd, there is an event for limits that the kernel refuses, too
                self._deps.events.publish("container", "update", container.id, container.attributes())
        return WarningsResponse(warnings=warnings)

    async def _apply_resource_limits(self, container: Container, before: HostConfig, after: HostConfig) -> list[str]:
        """Change the limits of a running container. Returns warnings. Raises Conflict."""
        runtime, host = self._deps.runtime, self._deps.host
        others = msgspec.structs.replace(build_resources(after), cpu_realtime_runtime=None)
        await runtime.update(container.id, oci_resources(others, host))
        await self._deps.disk.run(_lift_limits, runtime.cgroup(container.record.pid), before, after)
        if after.cpu_realtime_runtime != before.cpu_realtime_runtime:
            try:
                await runtime.update(container.id, oci_resources(build_resources(after), host))
            except Conflict:  # dockerd only stores it, so its clients expect no error
                return [_REALTIME_STORED]
        return []

    def _change_devices(self, container: Container, after: HostConfig) -> list[str]:
        """Returns warnings. Blocking. Raises InvalidArgument."""
        host, wanted = self._deps.host, parse_device_limits(after)
        new = device_throttles(wanted, host)
        if cgroup := self._deps.runtime.cgroup(container.record.pid if container.running else 0):
            groups, old = find_groups(cgroup), device_throttles(parse_device_limits(container.record.host_config), host)
            try:
                devicelimits.change(groups, old, new)
            except OSError as error:
                with contextlib.suppress(OSError):
                    devicelimits.change(groups, new, old)
                raise InvalidArgument(f"cannot limit the devices of container {container.id}: {error}") from None
        return resource_warnings(Resources(throttles={name: [Throttle(0, 0, 0)] for name in wanted}), host)


def merge(host: HostConfig, body: UpdateBody) -> HostConfig:
    """The host configuration with the fields of the body. The caller has checked the restart policy. Raises
    Conflict."""
    changes: dict[str, Any] = {name: getattr(body, name) for name in _FIELDS if getattr(body, name)}
    changes |= {name: getattr(body, name) for name in DEVICE_LIMITS if getattr(body, name) is not None}
    if body.pids_limit is not None:
        changes["pids_limit"] = body.pids_limit
    for name, value in (("CPU Period", "cpu_period"), ("CPU Quota", "cpu_quota")):
        if body.nano_cpus and getattr(host, value) > 0:
            raise Conflict(f"Conflicting options: Nano CPUs cannot be updated as {name} has already been set")
        if getattr(body, value) > 0 and host.nano_cpus:
            raise Conflict(f"Conflicting options: {name} cannot be updated as NanoCPUs has already been set")
    if body.memory and host.memory_swap > 0 and not body.memory_swap and body.memory > host.memory_swap:
        raise Conflict(
            "Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same time"
        )
    if body.restart_policy is not None and body.restart_policy.name:
        if host.auto_remove and body.restart_policy.name != "no":
            raise Conflict("Restart policy cannot be updated because AutoRemove is enabled for the container")
        changes["restart_policy"] = body.restart_policy
    return msgspec.structs.replace(host, **changes)


def _lift_limits(cgroup: str, before: HostConfig, after: HostConfig) -> None:
    """Remove limits directly: crun can't. Blocking."""
    if not cgroup:
        return
    groups = find_groups(cgroup)
    with contextlib.suppress(FileNotFoundError):  # the container has ended
        if (before.pids_limit or 0) > 0 >= (after.pids_limit or 0):
            (groups.directory("pids") / "pids.max").write_text("max")
        if before.cpu_quota > 0 > after.cpu_quota:
            name, unlimited = ("cpu.cfs_quota_us", "-1") if groups.version == 1 else ("cpu.max", "max")
            (groups.directory("cpu") / name).write_text(unlimited)


def _limits_of(host: HostConfig) -> list[Any]:
    return [getattr(host, name) for name in _FIELDS]
