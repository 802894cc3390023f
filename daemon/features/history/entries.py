"""Turns changes of the store into entries of the timeline. Pure.

Entries name the settings that an update has changed, but not their values, which may be passwords.
"""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from api.types.base import fields_of
from api.types.history import EVENT, TASK, TimelineEntry
from api.types.labels import STACK_LABEL
from api.types.objects import MISPLACED, Node, NodeState, Service, Task, TaskState
from api.types.overview import FAULT, WARNING
from api.types.swarm import ServiceSpec
from base.clock import NS
from daemon.features.history import features
from manager.cron import schedule as cron
from manager.events import KINDS, attributes_of
from manager.orchestrator.restart import was_lost_with_node
from manager.spec import updatestatus
from manager.store.memory import Change
from manager.store.view import View
from manager.updates import canary

TEXT_MAX: Final = 1000
_FAILED: Final = (TaskState.FAILED, TaskState.REJECTED, TaskState.ORPHANED)
_SIGNALS: Final = (137, 143)
"""The exit codes after SIGKILL and SIGTERM."""
_AWAY_MAX_NS: Final = 360 * NS
"""More than the time that a node announces for its reboot."""
_BUILD: Final = ("PinnedImage", "label com.docker.compose.image")
_NESTED: Final = ("task_template", "container_spec")
_OUTCOMES: Final = {
    updatestatus.COMPLETED: ("update completed", ""),
    updatestatus.PAUSED: ("update paused", FAULT),
    updatestatus.ROLLBACK_PAUSED: ("rollback paused", FAULT),
    updatestatus.ROLLED_BACK: ("rollback completed", ""),
}
_Event = tuple[str, str, str, str]
"""Action, text, reason and severity."""


def entries_of_changes(view: View, changes: Iterable[Change], now_ns: int) -> Iterator[TimelineEntry]:
    """`view`: the state after the changes."""
    for change in changes:
        if change.table in features.TABLES:
            yield from features.entries_of_change(view, change, now_ns)
        elif change.table != "tasks":
            yield from _entries_of_object(change, now_ns)
        elif change.new is not None and not (change.old is not None and change.old.status.state.terminal):
            yield from _entries_of_task(view, change.new)


def entries_of_state(view: View) -> Iterator[TimelineEntry]:
    """What the present objects show of the past, for a manager that has not seen it happen."""
    for service in view.all(Service):
        yield replace(next(_entries_of_object(Change(0, "services", service.id, None, service), 0)), reason="")
    for task in view.all(Task):
        yield from _entries_of_task(view, task)


def _entries_of_task(view: View, task: Task) -> Iterator[TimelineEntry]:
    yield from _entries_of_restarts(view, task)
    status = task.status
    failed = status.state in _FAILED and status.err != MISPLACED
    if not task.service_id or not (failed or (status.state is TaskState.COMPLETE and _is_restarted(task))):
        return
    node = view.get(Node, task.node_id)
    node_name = view.node_name(task.node_id)
    where = f" on {node_name}" if node_name else ""
    verb = {TaskState.FAILED: "failed", TaskState.COMPLETE: "exited"}.get(status.state, f"was {status.state.label}")
    slot = f".{task.shown_slot}" if task.shown_slot else ""
    entry = TimelineEntry(
        key=task.id,
        time_ns=status.timestamp or task.meta.updated_at,
        kind=TASK,
        type="service",
        id=task.service_id,
        name=task.service_name,
        action=status.state.label,
        text=f"{task.service_name}{slot} {verb}{where}",
        reason=(status.err or (status.message if failed else "exit status 0"))[:TEXT_MAX],
        severity=FAULT if failed else "",
        task_id=task.id,
        node_id=task.node_id,
        exit_code=status.exit_code,
    )
    planned = node is not None and 0 <= node.away_until - entry.time_ns < _AWAY_MAX_NS
    if planned and (status.exit_code in _SIGNALS or was_lost_with_node(task)):  # a reboot is no failure of the service
        entry = replace(entry, kind=EVENT, action="stop", text=f"had a task stopped with node {where}", severity="")
    yield entry


def _entries_of_restarts(view: View, task: Task) -> Iterator[TimelineEntry]:
    name = f"{task.service_name}.{task.shown_slot}" if task.shown_slot else task.service_name
    for restart in task.status.restarts:
        verb, state = ("failed", TaskState.FAILED) if restart.err else ("exited", TaskState.COMPLETE)
        yield TimelineEntry(
            key=f"{task.id}/{restart.number}",
            time_ns=min(restart.ended_at, task.meta.updated_at),  # the node's clock may be ahead
            kind=TASK,
            type="service",
            id=task.service_id,
            name=task.service_name,
            action=state.label,
            text=f"{name} {verb} on {view.node_name(task.node_id)}, which restarted it without a manager "
            f"(restart {restart.number})",
            reason=restart.err or "exit status 0",
            severity=FAULT if restart.err else "",
            task_id=task.id,
            node_id=task.node_id,
            exit_code=restart.exit_code,
        )


def _is_restarted(task: Task) -> bool:
    policy = task.spec.restart_policy
    always = (policy is None or policy.condition in ("", "any")) and not task.has_completed
    return always and task.job_iteration is None and not cron.is_labelled(task.labels)


def _entries_of_object(change: Change, now_ns: int) -> Iterator[TimelineEntry]:
    old, new, kind = change.old, change.new, KINDS[change.table]
    attributes = attributes_of(change)
    events: Iterable[_Event]
    if kind == "node" and new is not None and (old is None or old.description is None):
        time_ns, version = new.meta.created_at, ""
        events = [("create", "joined", "", "")] if new.description is not None else []  # it has no name before
    elif old is None:
        image = f"image {_format_image(new.spec, digest=False)}" if isinstance(new, Service) else ""
        time_ns, version, events = new.meta.created_at, "", [("create", "created", image, "")]
    elif new is None:
        time_ns, version, events = now_ns, "", [("remove", "removed", "", "")]
    else:
        time_ns, version = new.meta.updated_at, f"{new.meta.version}/{new.meta.updated_at}"
        events = (
            _events_of_service(old, new) if kind == "service" else _events_of_node(old, new) if kind == "node" else ()
        )
    for action, text, reason, severity in events:
        yield TimelineEntry(
            key=f"{change.id}/{version}/{action}",
            time_ns=time_ns,
            kind=EVENT,
            type=kind,
            id=change.id,
            name=attributes["name"],
            action=action,
            text=text,
            reason=reason[:TEXT_MAX],
            severity=severity,
            node_id=change.id if kind == "node" else "",
            stack=(new or old).spec.labels.get(STACK_LABEL) if kind == "service" else None,
        )


def _events_of_service(old: Service, new: Service) -> Iterator[_Event]:
    before, after = (side.update_status.state if side.update_status else "" for side in (old, new))
    message = new.update_status.message if new.update_status else ""
    changes = ", ".join(_list_differences(old.spec, new.spec))
    if after == updatestatus.ROLLING_BACK and old.spec != new.spec and old.update_status != new.update_status:
        manual = message.startswith("manually")
        if manual:
            yield "rollback", "rolled back", f"changed {changes}", ""
        else:
            cause = message.removeprefix("update rolled back due to ")
            yield "rollback", "rolled back automatically", f"{cause}; changed {changes}", WARNING
    elif old.spec != new.spec and replace(old.spec, mode=new.spec.mode) == new.spec and old.spec.mode.replicated:
        if not cron.is_labelled(new.spec.labels):
            step = new.last_scaling if new.last_scaling != old.last_scaling else None
            yield (
                "scale",
                f"scaled from {_replica_count_of(old)} to {_replica_count_of(new)}",
                step.reason if step else "",
                "",
            )
    elif changes and not (cron.is_labelled(new.spec.labels) and changes in ("ForceUpdate", "ForceUpdate, Mode")):
        is_canary = canary.promoted_spec(new) is not None and old.spec.task_template != new.spec.task_template
        yield "update", "canary deployed" if is_canary else "updated", f"changed {changes}", ""
    if old.stopped_at != new.stopped_at:
        yield ("stop", "stopped", "", "") if new.stopped_at else ("start", "started", "", "")
    promoted = canary.promoted_spec(old)
    if promoted and canary.promoted_spec(new) is None and new.spec.task_template == old.spec.task_template:
        yield "promote", "canary promoted", "", ""
    if after != before and after in _OUTCOMES:
        text, severity = _OUTCOMES[after]
        yield text.replace(" ", "-"), text, message if severity else "", severity
    for slot, status in new.slots.items():
        backup, earlier = status.backup, old.slots[slot].backup if slot in old.slots else None
        if backup and backup.snapshot and backup.snapshot != (earlier.snapshot if earlier else ""):
            yield f"backup-{slot}", f"slot {slot} backed up", f"snapshot {backup.snapshot[:8]}", ""


def _events_of_node(old: Node, new: Node) -> Iterator[_Event]:
    state = new.status.state
    if state is not old.status.state and state in (NodeState.DOWN, NodeState.READY):
        down = state is NodeState.DOWN
        if down and new.meta.updated_at < new.away_until and not new.has_returned:
            yield "state", "was stopped", "it has announced its return", ""
        elif down or old.status.state is NodeState.DOWN:
            yield "state", f"is {state.value}", new.status.message if down else "", WARNING if down else ""
    if (availability := new.spec.availability or "active") != (old.spec.availability or "active"):
        yield "availability", f"availability set to {availability}", "", ""
    if new.role != old.role:
        yield "role", f"became a {new.role}", "", ""
    if new.spec.labels != old.spec.labels:
        yield "update", "labels changed", "", ""


def _replica_count_of(service: Service) -> int:
    mode = service.spec.mode.replicated
    return 1 if mode is None or mode.replicas is None else mode.replicas


def _format_image(spec: ServiceSpec, *, digest: bool) -> str:
    name, _, digits = spec.task_template.container_spec.image.partition("@sha256:")
    return f"{name}@{digits[:12]}" if digest and digits else name


def _list_differences(old: ServiceSpec, new: ServiceSpec) -> list[str]:
    names = sorted(set(_changed_fields(old, new)))
    digest = _format_image(old, digest=False) == _format_image(new, digest=False)
    image = (
        [f"image from {_format_image(old, digest=digest)} to {_format_image(new, digest=digest)}"]
        if "Image" in names
        else []
    )
    if not image and "PinnedImage" in names:
        image = [f"the build of image {_format_image(new, digest=False)}"]
    return [*image, *(name for name in names if name != "Image" and not (image and name in _BUILD))]


def _changed_fields(old: Struct, new: Struct) -> Iterator[str]:
    for field in fields_of(type(old)):
        before: Any = getattr(old, field.name)
        after: Any = getattr(new, field.name)
        if before == after:
            continue
        if field.name in _NESTED:
            yield from _changed_fields(before, after)
        elif field.name == "env":
            yield from (f"variable {variable.partition('=')[0]}" for variable in set(before) ^ set(after))
        elif field.name == "labels":
            yield from (f"label {name}" for name, _ in before.items() ^ after.items())
        else:
            yield field.encode_name
