"""What was broken before a deployment, and so does not fail it. Pure.

Otherwise one lost host would keep every fix from being deployed, and `--atomic` would take a healthy one back.
"""

from collections.abc import Sequence

from api.rules.wording.waits import has_code
from api.types import waits
from api.types.progress import Baseline
from api.types.servicestatus import ServiceReport, WaitReport
from api.types.swarm_views import TaskView


def take_baseline(report: ServiceReport, *, replaces_tasks: bool, awaits_members: bool) -> Baseline:
    """An update that is not over, or a version that has never served, belongs to an earlier deployment that has not
    succeeded. To deploy again is the way to complete that one, so its result still counts.

    Args:
        awaits_members: whether that includes an update which is held back for a majority's sake. Such a service
            serves, and may wait for a host for days, so it must not keep a fix of another one from being deployed.
    """
    is_unfinished = report.rollout is not None and report.rollout.state in ("updating", "paused")
    is_settled = report.has_served and not is_unfinished
    is_excused = bool(_describe_held_update(report)) and not awaits_members
    keeps_tasks = not replaces_tasks and (is_settled or is_excused)
    missing_slots = [waiting.slot for waiting in report.waiting if waiting.slot]
    return Baseline(exists=True, keeps_tasks=keeps_tasks, missing_slots=missing_slots)


def _describe_held_update(report: ServiceReport) -> str:
    update = report.rollout
    return update.message if update is not None and has_code(update.wait, waits.MEMBERS) else ""


def _lacks_node(report: ServiceReport, waiting: WaitReport) -> bool:
    return has_code((report.waits or {}).get(waiting.task_id), waits.NO_NODE)


def find_excused_slots(baseline: Baseline, report: ServiceReport, tasks: Sequence[TaskView]) -> dict[int, str]:
    """Returns the slots that need not run, each with the reason."""
    if report.mode != "replicated":
        return {}
    excused = {}
    if baseline.exists:
        excused = {slot: f"waiting for node {node}" for slot, node in report.awaited_nodes.items()}
    has_slot = {task.slot for task in tasks if task.desired_state != "remove"}
    missing_slots = set(baseline.missing_slots)
    for waiting in report.waiting:
        if waiting.slot not in missing_slots or waiting.slot not in has_slot:
            continue
        # The deployment may be meant as the repair. That has failed if it leaves the service without any task.
        still_lacks_node = _lacks_node(report, waiting) and report.running_tasks > 0
        if baseline.keeps_tasks or still_lacks_node:
            excused.setdefault(waiting.slot, waiting.reason)
    # A canary that has no node would never be tried.
    if report.canary is not None and report.canary.waiting and not report.canary.running_tasks:
        return {}
    return excused


def needs_restart(report: ServiceReport, tasks: Sequence[TaskView], *, changes_others: bool) -> bool:
    """Whether a replica stays missing until someone restarts the service. A restart would interrupt a task that is
    starting, which may be a recovery.

    After a paused rollback the swarm keeps restarting the tasks itself, so only a deployment that changes nothing else
    tries that again.
    """
    if any(task.status.state == "starting" and task.desired_state == "running" for task in tasks):
        return False
    is_paused = report.rollout is not None and report.rollout.state == "rollback_paused"
    return (is_paused and not changes_others) or bool(find_given_up(report, tasks))


def find_given_up(report: ServiceReport, tasks: Sequence[TaskView]) -> list[TaskView]:
    """Returns the failed tasks that get no successor. The report is older than the tasks, so it may also name a task
    that has failed just now."""
    named = {waiting.task_id for waiting in report.waiting}
    continued = {task.slot or task.node_id for task in tasks if task.desired_state != "shutdown"}
    return [task for task in tasks if task.id in named and (task.slot or task.node_id) not in continued]


def has_unplaced_replica(report: ServiceReport, tasks: Sequence[TaskView]) -> bool:
    """Whether a replica has never had a node, and waits for no absent one: an earlier scaling has not succeeded."""
    placed = {task.slot for task in tasks if task.node_id}
    unplaced = (waiting for waiting in report.waiting if waiting.slot and waiting.slot not in placed)
    return any(_lacks_node(report, waiting) and waiting.slot not in report.awaited_nodes for waiting in unplaced)


def describe_missing(report: ServiceReport, excused: dict[int, str]) -> str:
    """Returns the warning about a service that the deployment has not waited for; empty if it lacks nothing."""
    if held := _describe_held_update(report):
        return f"its update is not finished, which does not fail the deployment: {held}"
    reasons = {waiting.slot: waiting.reason for waiting in report.waiting} | excused
    if not reasons:
        return ""
    listed = " / ".join(dict.fromkeys(reasons.values()))
    counts = f"{report.running_tasks} of {report.desired_tasks}"
    return f"runs {counts} tasks, which does not fail the deployment: {listed}"
