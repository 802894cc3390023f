"""The one function that says whether a command's change of a service has failed. Pure.

During an update, the updater decides what a failed task leads to, as in Swarm, and this function reports that. It
decides by itself only where no update exists: for new services, added replicas and jobs.
"""

from collections import Counter
from collections.abc import Collection, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from api.rules.rollout import excuses
from api.rules.rollout.templates import decode_template, has_template
from api.rules.wording.waits import has_code
from api.types import waits
from api.types.progress import Phase, Progress, ProgressRequest
from api.types.readiness import PortCheck
from api.types.servicestatus import ServiceReport
from api.types.swarm_views import ContainerStatusView, TaskView

FAILURES_MAX: Final = 3
"""Of one slot. Many programs exit until their database accepts connections."""
_ENDED: Final = ("complete", "failed", "rejected")


def judge(
    change: ProgressRequest, report: ServiceReport, all_tasks: Sequence[TaskView], completed: Collection[str] = ()
) -> Progress:
    """`all_tasks`: the service's, the oldest first. `completed`: the IDs of those with `Task.has_completed`. Raises
    InvalidArgument for a malformed template."""
    if report.stopped_at:
        return Progress(phase=Phase.DONE, text="stopped")
    tasks = [task for task in all_tasks if (task.job_iteration or None) == change.iteration]
    excused = {} if change.baseline is None else excuses.find_excused_slots(change.baseline, report, tasks)
    rollout = _Rollout(change, report, tasks, excused, completed)
    progress = (
        rollout.find_failure() or rollout.find_success() or rollout.find_failing_tasks() or rollout.describe_wait()
    )
    if progress.wait is None and progress.task is not None:
        progress = replace(progress, wait=(report.waits or {}).get(progress.task.id))
    starting = [task for task in tasks if task.status.state == "starting" and task.desired_state == "running"]
    return replace(
        progress,
        starting=[task for task in starting if has_template(task, change.template)],
        crashed=rollout.list_crashed(),
        old_tasks=report.old_tasks,
        excused=excused,
        missing=excuses.describe_missing(report, excused),
        extra_watch_s=report.rollout.extra_watch_s if report.rollout is not None else 0,
    )


class _Rollout:
    """The tasks of one version. `judge` asks the methods in their order, and the first result counts."""

    def __init__(
        self,
        change: ProgressRequest,
        report: ServiceReport,
        tasks: Sequence[TaskView],
        excused: Collection[int],
        completed: Collection[str],
    ) -> None:
        self._change = change
        self._final = completed
        self._report = report
        self._tasks = tasks
        self._excused_count = len(excused)
        self._old = set(change.old_tasks)
        self._state = report.rollout.state if report.rollout is not None else ""
        self._is_job = report.mode.endswith("job")
        policy = decode_template(change.template).restart_policy
        self._restarts = (policy.condition if policy is not None else "") or "any"
        # Tasks of an earlier version say nothing about this change.
        self._current = [task for task in tasks if has_template(task, change.template) and task.slot not in excused]
        self._slots = {_slot_of(task): task for task in self._current if task.desired_state != "remove"}
        self._running = [task for task in self._current if task.status.state == task.desired_state == "running"]
        self._completed = [task for task in self._slots.values() if self._has_completed(task)]
        ended = [end for task in self._current if task.id not in self._old for end in _list_ends(task)]
        self._failures = [task for task in ended if not self._has_completed(task)]
        # A worker may exit with 0 after some jobs. That is no failure once its version has passed an update's watch.
        may_end = report.has_served and change.baseline is not None and change.baseline.exists
        counts = Counter(_slot_of(task) for task in self._failures if not (may_end and task.status.state == "complete"))
        self._failing_slots = {slot for slot in counts if counts[slot] >= FAILURES_MAX and not change.is_patient}
        self._refusing = [task for task in self._slots.values() if _has_failed_port_check(task)]
        self._last_failed = self._find_last_failed()
        self._up = {_slot_of(task) for task in self._completed}
        if not self._is_job:
            self._up |= {_slot_of(task) for task in self._running if not self._keeps_restarting(task)}
        self._wanted = self._count_wanted()

    def _keeps_restarting(self, task: TaskView) -> bool:
        """Such a task is `running` between its crashes too, so no poll finds its slot empty."""
        return task.status.restarts is not msgspec.UNSET and _slot_of(task) in self._failing_slots

    def _has_completed(self, task: TaskView) -> bool:
        """Exit status 0 is a success only for a program that may end. Any other would be restarted forever."""
        return task.status.state == "complete" and (self._is_job or self._restarts != "any" or task.id in self._final)

    @property
    def _has_turned_back(self) -> bool:
        return self._change.sent and self._state.startswith("rollback")

    def _find_last_failed(self) -> TaskView | None:
        if self._has_turned_back and not self._failures:
            return next((task for task in reversed(self._current) if _is_slow(task)), None)
        return next(reversed(self._refusing or self._failures), None)

    def _count_wanted(self) -> int:
        report = self._report
        wanted = report.desired_tasks - self._excused_count
        if report.mode == "global-job":  # the count leaves out what has completed, or was given up
            wanted = max(len(self._slots), 1)
        elif report.mode == "global":
            wanted = max(wanted, len(self._up), len({task.node_id for task in self._failures}))
        if report.canary is not None and report.canary.waiting:  # the other tasks keep their version until a promotion
            wanted = min(wanted, report.canary.count)
        return wanted

    def find_failure(self) -> Progress | None:
        """What the updater has decided, and a closed port outside an update."""
        if self._report.schedule is not None:  # no task has to run now
            return None
        if self._has_turned_back and self._state == "rollback_started":
            return Progress(phase=Phase.ROLLING_BACK, text="failed, rolling back", task=self._last_failed)
        if self._has_turned_back:
            outcome = "rolled back" if self._state == "rollback_completed" else "its rollback failed too"
            return self._fail(f"failed, {outcome}")
        if self._refusing and self._state != "updating":
            return self._fail("failed, update paused" if self._state == "paused" else "failed")
        is_paused = self._change.sent and self._state == "paused"
        if is_paused and (self._last_failed is not None or len(self._up) < self._wanted):
            return self._fail("failed, update paused")
        return None

    def _fail(self, text: str) -> Progress:
        return Progress(phase=Phase.FAILED, text=text, task=self._last_failed)

    def find_success(self) -> Progress | None:
        report = self._report
        if report.schedule is not None:
            return Progress(phase=Phase.DONE, text=f"scheduled, next run at {report.schedule.next_run or 'no time'}")
        # After a change of a route's port, the old tasks have the same template.
        awaits_port = any(task.status.state == "starting" and task.status.port_check for task in self._slots.values())
        if len(self._up) < self._wanted or awaits_port or (self._is_job and report.running_tasks):
            return None
        fresh = sorted(_name_run(task) for task in self._running if task.id not in self._old)
        if report.canary is not None and report.canary.waiting:
            text = f"canary running; shoal promote {report.name} updates the rest"
            return Progress(phase=Phase.DONE, text=text, fresh=fresh)
        verb = "completed" if self._completed and not self._running else "running"
        text = f"{self._wanted}/{self._wanted + self._excused_count} {verb}"
        # If every replica waits for a node, the update stays open until one returns.
        awaits_only_nodes = self._excused_count > 0 and not self._wanted
        is_under_way = self._state in ("updating", "rollback_started") and not awaits_only_nodes
        return Progress(phase=Phase.READY if is_under_way else Phase.DONE, text=text, fresh=fresh)

    def find_failing_tasks(self) -> Progress | None:
        if not self._failures:
            return None
        keeps_failing = bool(self._failing_slots)
        is_given_up = any(task in self._failures for task in excuses.find_given_up(self._report, self._tasks))
        if self._restarts == "none" or is_given_up or keeps_failing:
            return self._fail("failed")
        # A node rejects the same task again, as for a missing image. During an update, the updater decides.
        is_rejected = self._last_failed is not None and self._last_failed.status.state == "rejected"
        return self._fail("failed") if is_rejected and self._state != "updating" else None

    def list_crashed(self) -> dict[str, TaskView]:
        crashed = set(self._report.crashed_tasks)
        return {
            _name_run(task): task for task in self._failures if task.id in crashed and task.status.state == "failed"
        }

    def describe_wait(self) -> Progress:
        last, update = self._last_failed, self._report.rollout
        text = f"{len(self._up)}/{self._wanted} {'completed' if self._is_job else 'running'}"
        waiting = next((task for task in self._slots.values() if task.status.state not in ("running", *_ENDED)), None)
        if update is not None and update.wait is not None:
            # A successor with a new image is prepared before the stop that the managers hold back.
            is_prepared = waiting is not None and waiting.status.state == "ready"
            if waiting is None or (is_prepared and update.wait.code == waits.MEMBERS):
                return Progress(phase=Phase.WORKING, text=f"{text}, {update.message}", task=last, wait=update.wait)
        if waiting is None:
            return Progress(phase=Phase.WORKING, text=text, task=last)
        lacks_node = has_code((self._report.waits or {}).get(waiting.id), waits.NO_NODE)
        return Progress(
            phase=Phase.UNSCHEDULABLE if lacks_node else Phase.WORKING,
            text=f"{text}, {waiting.status.err or ('restarting' if last else _describe_state(waiting))}",
            task=waiting if _is_slow(waiting) else last or waiting,
        )


def _slot_of(task: TaskView) -> object:
    return task.slot or task.node_id


def _list_ends(task: TaskView) -> list[TaskView]:
    """Each restart in place as the ended task that it stands for, up to `FAILURES_MAX`, and then the task's own end."""
    status, restarts = task.status, task.status.restarts
    own = [task] if status.state in _ENDED else []
    if restarts is msgspec.UNSET:
        return own
    container = replace(status.container_status or ContainerStatusView(), pid=0, exit_code=restarts.exit_code)
    state = "failed" if restarts.err or restarts.exit_code else "complete"
    ended = replace(status, state=state, err=restarts.err or msgspec.UNSET, container_status=container)
    return [replace(task, status=ended)] * min(restarts.count, FAILURES_MAX) + own


def _name_run(task: TaskView) -> str:
    restarts = task.status.restarts
    return task.id if restarts is msgspec.UNSET else f"{task.id}.{restarts.count}"


def _is_slow(task: TaskView) -> bool:
    """Whether its node has reported that its start takes long. It may have been stopped since."""
    is_checked = task.status.listens is not msgspec.UNSET and task.status.state not in _ENDED
    return bool(task.status.port_check) or (is_checked and bool(task.status.err))


def _has_failed_port_check(task: TaskView) -> bool:
    return task.status.state == "starting" and task.status.port_check == PortCheck.FAILED


def _describe_state(task: TaskView) -> str:
    if task.status.state == "starting":
        return "starting"
    return "stopping the old task" if task.status.state == "ready" == task.desired_state else "preparing"
