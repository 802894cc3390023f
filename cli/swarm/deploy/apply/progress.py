"""Decides from a service's tasks whether its rollout is in progress, ready or has failed. Pure."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Sequence
from enum import Enum
from functools import lru_cache
from typing import Any, Final

import msgspec

from api.rules.specform import normal_task
from api.rules.taskerrors import NO_SUITABLE_NODE, WAITING_FOR_MEMBERS, WAITING_FOR_SERVICE
from api.types import lenient
from api.types.readiness import PortCheck
from api.types.servicestatus import ServiceReport
from api.types.swarm import TaskSpec
from api.types.swarm_views import TaskView
from cli import output

Json = dict[str, Any]
FAILURES_MAX: Final = 3
"""Of one slot. Many programs exit until their database accepts connections."""
_ENDED: Final = ("complete", "failed", "rejected")


class Phase(Enum):
    WORKING = "working"
    UNSCHEDULABLE = "unschedulable"
    """No node fits a task. This may pass, as when an old task frees its resources."""
    READY = "ready"
    """Dependent services may start. The swarm may still be monitoring the update."""
    DONE = "done"
    ROLLING_BACK = "rolling back"
    FAILED = "failed"


class Progress(msgspec.Struct, frozen=True):
    phase: Phase
    text: str
    task: TaskView | None = None
    """The task that explains a failure or a wait."""
    fresh: frozenset[str] = frozenset()
    """The running tasks that this deployment has started."""


def judge(
    report: ServiceReport,
    tasks: Sequence[TaskView],
    template: Json,
    old: Collection[str],
    *,
    sent: bool,
    excused: Collection[int] = (),
    is_patient: bool = False,
) -> Progress:
    """
    Args:
        tasks: the service's, the oldest first. Of a job, those of its current run.
        template: the task template that was deployed.
        old: the IDs of the tasks from before the deployment.
        sent: whether this deployment has changed the service. If not, earlier rollbacks are not its concern.
        excused: the slots that need not run (`excuses.py`).
        is_patient: tasks that keep exiting are no failure yet, unless the swarm gives them up.
    """
    if report.schedule is not None:
        return Progress(Phase.DONE, f"scheduled, next run at {report.schedule.next_run or 'no time'}")
    # Tasks of an earlier version say nothing about this deployment.
    current = [task for task in tasks if _has_template(task, template) and task.slot not in excused]
    slots = {task.slot or task.node_id: task for task in current if task.desired_state != "remove"}
    running = [task for task in current if _state_of(task) == "running" and task.desired_state == "running"]
    restarts = template.get("RestartPolicy", {}).get("Condition", "any")
    is_job = report.mode.endswith("job")
    # Exit status 0 is a success only for a program that may end. Any other would be restarted forever.
    ends = is_job or restarts != "any"
    completed = [task for task in slots.values() if ends and _state_of(task) == "complete"]
    failures = [task for task in current if task.id not in old and _state_of(task) in _ENDED]
    failures = [task for task in failures if not (ends and _state_of(task) == "complete")]
    state = report.rollout.state if report.rollout is not None else ""
    last = failures[-1] if failures else None
    if sent and state.startswith("rollback") and last is None:
        last = next((task for task in reversed(current) if _is_slow(task)), None)
    elif refusing := [task for task in slots.values() if _state_of(task) == "starting" and _has_failed_check(task)]:
        last = refusing[-1]
        if state != "updating":  # during an update, the managers decide what follows
            return Progress(Phase.FAILED, "failed, update paused" if state == "paused" else "failed", last)
    if sent and state == "rollback_started":
        return Progress(Phase.ROLLING_BACK, "failed, rolling back", last)
    if sent and state.startswith("rollback"):
        outcome = "rolled back" if state == "rollback_completed" else "its rollback failed too"
        return Progress(Phase.FAILED, f"failed, {outcome}", last)
    up = {task.slot or task.node_id for task in (completed if is_job else [*running, *completed])}
    wanted = report.desired_tasks - len(excused)
    if report.mode == "global-job":  # the count leaves out what has completed, or was given up
        wanted = max(len(slots), 1)
    elif report.mode == "global":
        wanted = max(wanted, len(up), len({task.node_id for task in failures}))
    if report.canary is not None and report.canary.waiting:  # the other tasks keep their version until a promotion
        wanted = min(wanted, report.canary.count)
    if sent and state == "paused" and (last is not None or len(up) < wanted):
        return Progress(Phase.FAILED, "failed, update paused", last)
    # After a change of a route's port, the old tasks have the same template.
    awaits_port = any(_state_of(task) == "starting" and task.status.port_check for task in slots.values())
    if len(up) >= wanted and not awaits_port and not (is_job and report.running_tasks):
        return _judge_ready_service(
            report, wanted, len(excused), running, old, completed=bool(completed) and not running
        )
    counts = Counter(task.slot or task.node_id for task in failures)
    given_up = [task for task in find_given_up(report, tasks) if task in failures]
    keeps_failing = not is_patient and max(counts.values(), default=0) >= FAILURES_MAX
    if failures and (restarts == "none" or given_up or keeps_failing):
        return Progress(Phase.FAILED, "failed", last)
    # A node rejects the same task again, as for a missing image. During an update, the managers decide what follows.
    if last is not None and _state_of(last) == "rejected" and state != "updating":
        return Progress(Phase.FAILED, "failed", last)
    text = f"{len(up)}/{wanted} {'completed' if is_job else 'running'}"
    waiting = next((task for task in slots.values() if _state_of(task) not in ("running", *_ENDED)), None)
    message = report.rollout.message if report.rollout is not None else ""
    # A successor with a new image is prepared before the stop that the managers hold back.
    if message.startswith(WAITING_FOR_MEMBERS) and (waiting is None or _state_of(waiting) == "ready"):
        return Progress(Phase.WORKING, f"{text}, {message}", last)
    if waiting is None:
        if message.startswith(WAITING_FOR_SERVICE):
            text = f"{text}, {message}"
        return Progress(Phase.WORKING, text, last)
    error = waiting.status.err or ""
    phase = Phase.UNSCHEDULABLE if error.startswith(NO_SUITABLE_NODE) else Phase.WORKING
    explaining = waiting if _is_slow(waiting) else last or waiting
    return Progress(phase, f"{text}, {error or ('restarting' if last else _describe_state(waiting))}", explaining)


def extra_watch_s(report: ServiceReport) -> int:
    """Returns how much longer than `monitor` the managers watch the update. That time belongs to no wait of a command:
    the new version already serves, and an old task that is kept for so long may have the room of a new one."""
    return report.rollout.extra_watch_s if report.rollout is not None else 0


def _judge_ready_service(
    report: ServiceReport,
    wanted: int,
    missing: int,
    running: Sequence[TaskView],
    old: Collection[str],
    *,
    completed: bool,
) -> Progress:
    fresh = frozenset(task.id for task in running if task.id not in old)
    if report.canary is not None and report.canary.waiting:
        return Progress(
            Phase.DONE, f"canary running; {output.program} promote {report.name} updates the rest", fresh=fresh
        )
    text = f"{wanted}/{wanted + missing} {'completed' if completed else 'running'}"
    under_way = report.rollout is not None and report.rollout.state in ("updating", "rollback_started")
    # The update stays open until a node returns.
    under_way = under_way and not (missing and not wanted)
    return Progress(Phase.READY if under_way else Phase.DONE, text, fresh=fresh)


def find_given_up(report: ServiceReport, tasks: Sequence[TaskView]) -> list[TaskView]:
    """Returns the failed tasks that get no successor. The report is older than the tasks, so it may also name a task
    that has failed just now."""
    named = {waiting.task_id for waiting in report.waiting}
    continued = {task.slot or task.node_id for task in tasks if task.desired_state != "shutdown"}
    return [task for task in tasks if task.id in named and (task.slot or task.node_id) not in continued]


def find_starting(tasks: Sequence[TaskView], template: Json) -> list[TaskView]:
    """Returns the tasks of this version that have a container, and do not run yet."""
    starting = (task for task in tasks if _state_of(task) == "starting" and task.desired_state == "running")
    return [task for task in starting if _has_template(task, template)]


def _has_template(task: TaskView, template: Json) -> bool:
    """A task with another placement stays if its node still fits."""
    ignored = {"Runtime": "", "Placement": None}
    return is_same_template(task.spec | ignored, template | ignored)


def is_same_template(one: Json, other: Json) -> bool:
    """Whether the managers take two task templates from the API for the same."""
    return one == other or _normalize_template(json.dumps(one)) == _normalize_template(json.dumps(other))


@lru_cache(maxsize=64)
def _normalize_template(template: str) -> TaskSpec:
    return normal_task(lenient.decode(template.encode(), TaskSpec))


def _state_of(task: TaskView) -> str:
    return task.status.state


def _is_slow(task: TaskView) -> bool:
    """Whether its node has reported that its start takes long. It may have been stopped since."""
    is_checked = task.status.listens is not msgspec.UNSET and _state_of(task) not in _ENDED
    return bool(task.status.port_check) or (is_checked and bool(task.status.err))


def _has_failed_check(task: TaskView) -> bool:
    return task.status.port_check == PortCheck.FAILED


def _describe_state(task: TaskView) -> str:
    if _state_of(task) == "starting":
        return "starting"
    return "stopping the old task" if _state_of(task) == "ready" == task.desired_state else "preparing"


def describe_task_reason(task: TaskView) -> str:
    """Why a task ended or waits, with the manager's hint."""
    if _state_of(task) == "complete":
        return 'it exited with 0. If the service should run only once, set restart: "no"'
    return ". ".join(filter(None, (task.status.err or f"it is {_state_of(task)}", task.hint or "")))
