"""Autoscaling decisions: the replica count of a service follows the resource usage of its tasks. Pure.

The usage of a service's tasks determines how many tasks would reach the target usage. The count grows soon after the
usage, and shrinks only after minutes of lower usage. Tasks without metrics are idle for the one, and busy for the
other.
"""

import math
import re
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from api.errors import InvalidArgument
from api.types.labels import SCALE
from api.types.labelstate import ScalingStep
from api.types.objects import Service, Task, TaskState
from api.types.swarm import ReplicatedService, ResourceRequirements, Resources, ServiceSpec, TaskSpec
from api.types.usage import TaskUsage
from base.clock import NS
from base.text import parse_whole_number
from manager.cron import schedule as cron
from manager.spec import updatestatus

GROW_S: Final = 15.0
"""For so long the tasks have to be too few before there are more."""
SHRINK_S: Final = 300.0
"""For so long they have to be too many before there are fewer."""
TOLERANCE: Final = 1.1
"""A use above the requested use by less than this factor makes no more tasks."""
WARM_UP_S: Final = 15.0
"""The usage of a task does not count while it starts."""
_RANGE: Final = re.compile(r"(\d{1,6})-(\d{1,6})", re.ASCII)
_RIGHT: Final = "'2-10 cpu=60%'"


class Scale(NamedTuple):
    least: int
    most: int
    wanted: Mapping[str, int]
    """Percent, by `cpu` and `memory`."""


def parse_scale_policy(labels: Mapping[str, str]) -> Scale | None:
    """None without the label. Raises InvalidArgument."""
    text = labels.get(SCALE)
    if text is None:
        return None
    first, *rest = text.split() or [""]
    match = _RANGE.fullmatch(first)
    least, most = (int(match[1]), int(match[2])) if match is not None else (0, 0)
    if not 0 < least < most:
        raise InvalidArgument(f"label {SCALE}: {first!r} is not a range of replicas that starts at 1 or more: {_RIGHT}")
    wanted = dict[str, int]()
    for word in rest:
        name, _, share = word.partition("=")
        percent = parse_whole_number(share.removesuffix("%"))
        if name not in ("cpu", "memory") or name in wanted or not percent or percent > 100:
            raise InvalidArgument(f"label {SCALE}: {word!r} is not a cpu or memory target from 1% to 100%: {_RIGHT}")
        wanted[name] = percent
    if not wanted:
        raise InvalidArgument(f"label {SCALE}: {text!r} has no cpu or memory target: {_RIGHT}")
    return Scale(least, most, wanted)


def check_scale(spec: ServiceSpec) -> None:
    """Raises InvalidArgument for a wrong label, and for a service without a number of tasks to change."""
    policy = parse_scale_policy(spec.labels)
    if policy is None:
        return
    if spec.mode.is_job or spec.mode.on_each_node or cron.schedule_or_none(spec.labels) is not None:
        raise InvalidArgument(f"label {SCALE}: only a replicated service without a schedule can be autoscaled")
    if "memory" in policy.wanted and not _whole_of(spec.task_template)["memory"]:
        raise InvalidArgument(f"label {SCALE}: a memory target needs a memory limit: set --limit-memory")


def policy_or_none(labels: Mapping[str, str]) -> Scale | None:
    """As `parse_scale_policy`; None also for a wrong label, which an older release let pass."""
    try:
        return parse_scale_policy(labels)
    except InvalidArgument:
        return None


def _whole_of(template: TaskSpec) -> dict[str, int]:
    """What 100% is: a task's limit, or else its reservation; for the cpu, or else a whole CPU."""
    requested = template.resources or ResourceRequirements()
    limits, reserved = requested.limits or Resources(), requested.reservations or Resources()
    return {
        "cpu": limits.nano_cpus or reserved.nano_cpus or NS,
        "memory": limits.memory_bytes or reserved.memory_bytes,
    }


def keep_replica_count(spec: ServiceSpec, before: ServiceSpec | None) -> ServiceSpec:
    """A user's spec that names no number of tasks leaves the number as it is, so that a stack can be deployed again.

    Args:
        before: the service's present spec, if there is a service.
    """
    policy, mode = policy_or_none(spec.labels), spec.mode
    if policy is None or mode.is_job or mode.on_each_node:
        return spec
    if mode.replicated is not None and mode.replicated.replicas is not None:
        return spec
    replicated = before.mode.replicated if before is not None else None
    present = replicated.replicas if replicated is not None else None
    return _with_count(spec, policy.least if present is None else present)


def _with_count(spec: ServiceSpec, count: int) -> ServiceSpec:
    mode = msgspec.structs.replace(spec.mode, replicated=ReplicatedService(replicas=count))
    return msgspec.structs.replace(spec, mode=mode)


class Sample(NamedTuple):
    """The replica count that the usage of a service's tasks calls for at one moment."""

    at: float
    least: int
    """So many tasks are needed for sure."""
    most: int
    """No more tasks than these are needed for sure."""
    why: str


def take_sample(
    service: Service, policy: Scale, tasks: Sequence[Task], usages: Mapping[str, TaskUsage], now: int, at: float
) -> Sample:
    """
    Args:
        now: ns, by the clock that gives the tasks their times.
        at: seconds, by a clock that never jumps.
    """
    count = count_of(service)
    ripe = [
        usages[task.id]
        for task in tasks
        if task.id in usages
        and task.desired_state is TaskState.RUNNING
        and task.status.state is TaskState.RUNNING
        and now - task.meta.updated_at >= WARM_UP_S * NS
    ]
    unknown = max(count - len(ripe), 0)
    full, estimates = _whole_of(service.spec.task_template), list[Sample]()
    for name, percent in policy.wanted.items():
        used = [usage.nano_cpus if name == "cpu" else usage.memory_bytes for usage in ripe]
        needed = sum(used) * 100 / (full[name] * percent) if full[name] else 0.0
        mean = round(100 * sum(used) / (full[name] * len(used))) if used and full[name] else 0
        least = math.ceil(needed) if needed > count * TOLERANCE else min(math.ceil(needed), count)
        estimates.append(Sample(at, least, math.ceil(needed) + unknown, f"{name} at {mean}%, {percent}% wanted"))
    return max(estimates, key=lambda estimate: (estimate.least, estimate.most))._replace(
        most=max(estimate.most for estimate in estimates)
    )


def count_of(service: Service) -> int:
    replicated = service.spec.mode.replicated
    return 1 if replicated is None or replicated.replicas is None else replicated.replicas


def may_scale(service: Service) -> bool:
    """Not while an update runs or is paused, nor while the service is stopped or scaled to 0."""
    if service.stopped_at:
        return False
    status = service.update_status
    return count_of(service) > 0 and (status is None or status.state in updatestatus.OVER)


def next_step(policy: Scale, count: int, looks: Sequence[Sample]) -> tuple[int, str] | None:
    """Another number of tasks, and the reason. None: it is right, or nobody knows yet.

    Args:
        looks: at the present tasks, the last one last.
    """
    if not policy.least <= count <= policy.most:
        return min(max(count, policy.least), policy.most), f"{policy.least} to {policy.most} tasks are allowed"
    if not looks:
        return None
    now = looks[-1].at
    if looks[0].at <= now - GROW_S:
        needed = min((sample for sample in looks if sample.at >= now - GROW_S), key=lambda sample: sample.least)
        if (more := min(needed.least, 2 * count, policy.most)) > count:
            return more, needed.why
    if looks[0].at <= now - SHRINK_S:
        needed = max((sample for sample in looks if sample.at >= now - SHRINK_S), key=lambda sample: sample.most)
        if (fewer := max(needed.most, -(-count // 2), policy.least)) < count:
            return fewer, needed.why
    return None


def with_replica_count(service: Service, count: int, why: str, now: int) -> Service:
    """The service with another number of tasks. A rollback keeps this number, if the spec before was scaled, too."""
    before = service.previous_spec
    if before is not None and policy_or_none(before.labels) is not None:
        before = _with_count(before, count)
    canary = service.canary
    if canary is not None and canary.promoted_spec is not None:
        canary = msgspec.structs.replace(canary, promoted_spec=_with_count(canary.promoted_spec, count))
    step = ScalingStep(at=now, before=count_of(service), after=count, reason=why)
    return msgspec.structs.replace(
        service, spec=_with_count(service.spec, count), previous_spec=before, canary=canary, last_scaling=step
    )
