"""The problems of a swarm, in short sentences: the same for the web UI, `shoald doctor` and metrics. Pure.

Whatever only takes its time is no problem: a start, a download of an image, a step of an update.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Final

import msgspec
from cryptography import x509

from api.types.mountsharing import start_first_warning
from api.types.objects import Eviction, EvictionCause, Node, NodeState, Service, Task, TaskState, Waiting
from api.types.overview import Problem
from api.types.usage import BACKGROUND_PROBLEMS_MAX, NodeUsage
from api.wire import httplabels
from base.clock import NS
from manager.controlapi.pendingreasons import span, waiting
from manager.cron import schedule as cron
from manager.httpproxy.report import proxy_problems, service_problems
from manager.labels import names as label_names
from manager.labels.availability import DRAIN_TIMEOUT
from manager.labels.definitions import VOLUMES
from manager.labels.dependson import ABSENT, WAITING
from manager.orchestrator.progress import progress
from manager.overview.datapaths import path_problems
from manager.overview.ignoredlabels import HINT, label_problems
from manager.overview.localvolumes import moves, services_with_data
from manager.overview.publishedports import port_problems
from manager.spec import updatestatus
from manager.spec.checks import node_problem, service_problem, swarm_problem
from manager.store.view import View
from manager.volumes import problems as volume_problems

TOLERANCE_NS: Final = 20 * NS
"""For what takes a moment: the choice of a node, a task's arrival there, the first failures."""
LONG_NS: Final = 10 * 60 * NS
"""For what may take long: an image's download, a first health check, a restart delay."""
DOWNS: Final = 3
"""A node that was lost so often within `DOWNS_NS` is flaky."""
DOWNS_NS: Final = 30 * 60 * NS
REJOINED_NS: Final = 60 * 60 * NS
"""For this long, a manager that had to give up its log is reported."""
RENEWAL_SHARE: Final = 0.15
"""Certificates are renewed long before so little of their life is left."""
MESSAGE_CHARACTERS_MAX: Final = 500
PAUSED: Final = {updatestatus.PAUSED: "update paused", updatestatus.ROLLBACK_PAUSED: "rollback paused"}
_LEAVES: Final = {
    EvictionCause.DRAIN: "its node is drained",
    EvictionCause.CONSTRAINT: "its node no longer meets the constraints",
    EvictionCause.REBALANCE: "it is being moved",
}


class Split(msgspec.Struct, frozen=True):
    """Signs of a second swarm with this swarm's identity, after `--force-new-cluster` or `shoald restore`."""

    rival_addr: str = ""
    """On the manager that was forced: the leader of the old swarm."""
    seceded: Collection[int] = ()
    """In the old swarm: the Raft ids of managers that were forced."""


class Observations(msgspec.Struct, frozen=True):
    """What the store does not contain."""

    leader: str
    """The leading manager's node; "" without a leader."""
    silent: Collection[str] = ()
    """Nodes whose managers are silent to the leader."""
    usages: Mapping[str, NodeUsage] = msgspec.field(default_factory=dict)
    down_history: Mapping[str, Sequence[int]] = msgspec.field(default_factory=dict)
    """By node: the times of its losses, ns."""
    split: Split = Split()


def judge(view: View, services: Sequence[Service], observations: Observations, now: int) -> list[Problem]:
    """The problems of the swarm, of all its nodes, and of `services`; not yet grouped by cause."""
    found = [*_leaderless(observations), *_split(view, observations.split), *_nodes(view, observations, now)]
    found += _background(view, observations)
    found += proxy_problems(view, observations.usages)
    found += path_problems(view, observations.usages)
    found += port_problems(view, observations.usages)
    found += label_problems(view)
    return found + [problem for each in services for problem in of_service(view, each, now)]


def _leaderless(observations: Observations) -> Iterator[Problem]:
    if not observations.leader:
        yield swarm_problem(
            "no-leader",
            what="The swarm has no leader",
            why="changes fail until a majority of the managers is back; tasks keep running",
            hint="bring managers back, and run shoald doctor on each: the others may have a leader that this one can't "
            "reach. Only if most managers are lost permanently: docker swarm init --force-new-cluster",
        )


def _split(view: View, split: Split) -> Iterator[Problem]:
    if split.rival_addr:
        yield swarm_problem(
            "split",
            what=f"A new cluster was forced here, but the old swarm was still running, led from {split.rival_addr}",
            why="there are two swarms; this one takes no nodes from the old one",
            hint="to keep the old swarm: docker swarm leave --force here, and join it again. To keep this one: stop "
            "the old managers, then run docker swarm init --force-new-cluster here again",
        )
    for node in view.all(Node) if split.seceded else ():
        if node.manager_status is not None and node.manager_status.raft_id in split.seceded:
            yield node_problem(
                "split",
                node,
                f"Manager {_name(node)} has forced a new cluster, and runs a second swarm",
                "this swarm has a quorum and ignores it",
                f"docker swarm leave --force on {_name(node)}; here: docker node demote {node.id}, "
                f"docker node rm --force {node.id}; then join it again",
            )


def _background(view: View, observations: Observations) -> Iterator[Problem]:
    """Background tasks of daemons. Only the leader can blame a service: other nodes speak for themselves."""
    for node_id, usage in observations.usages.items():
        if not usage.background or (node := view.get(Node, node_id)) is None:
            continue
        hint = f"see the log of {_name(node)}: journalctl -u shoald"
        for each in usage.background[:BACKGROUND_PROBLEMS_MAX]:
            why = each.message[:MESSAGE_CHARACTERS_MAX]
            if node_id == observations.leader and (service := view.get(Service, each.object_id)) is not None:
                yield unprocessable(service, why, hint)
            else:
                yield node_problem("daemon", node, f"The daemon of {_name(node)} has a problem", why, hint)


def unprocessable(service: Service, why: str, hint: str = "") -> Problem:
    """An unexpected error about one service."""
    name = service.spec.name
    hint = "; ".join(filter(None, (f"undo the last change of {name}, or remove it", hint)))
    what = f"The managers cannot process {name}"
    return service_problem("unprocessable", service, what, why, hint)


# --- nodes ------------------------------------------------------------------------------------------------------------


def _nodes(view: View, observations: Observations, now: int) -> Iterator[Problem]:
    nodes = view.all(Node)
    for node in nodes:
        if node.status.state is not NodeState.READY:
            yield node_problem(
                "node-down",
                node,
                f"Node {_name(node)} is {node.status.state.value}",
                node.status.message,
                _hint_for_lost(view, node),
            )
    ready = [node for node in nodes if node.status.state is NodeState.READY]
    for node in ready:
        if node.id in observations.silent:
            unreachable = node_problem(
                "node-down",
                node,
                f"Manager {_name(node)} is unreachable",
                "it does not respond to the leader; its tasks keep running",
                "run shoald doctor on that node, and check that no firewall blocks its swarm port",
            )
            yield msgspec.structs.replace(unreachable, about="managers")
        losses = [at for at in observations.down_history.get(node.id, ()) if now - at < DOWNS_NS]
        if len(losses) >= DOWNS:
            yield node_problem(
                "flapping",
                node,
                f"Node {_name(node)} is flapping: down {len(losses)} times in {span(now - losses[0])}",
                "",
                _hint_for_flapping(view, node),
            )
        usage = observations.usages.get(node.id)
        if usage is not None and usage.tight:
            yield node_problem(
                "disk",
                node,
                f"The disk of {_name(node)} is {usage.disk_bytes / usage.disk_size:.0%} full",
                "",
                "run docker system prune -a on that node to remove unused data",
            )
        yield from _certificate(node, now)
        yield from _identity(node, now)


def _hint_for_lost(view: View, node: Node) -> str:
    if services := services_with_data(view.tasks_on_node(node.id)):
        return f"start its shoald: it has the local volumes of {', '.join(services)}, which are empty on other nodes"
    return f"start its shoald; if the node won't come back: docker node rm --force {_name(node)}"


def _hint_for_flapping(view: View, node: Node) -> str:
    if services := services_with_data(view.tasks_on_node(node.id)):
        return (
            f"check its network and load. It has the local volumes of {', '.join(services)}: "
            f"the service label {VOLUMES}=stay keeps their tasks with the data"
        )
    return f"check its network and load; docker node update --availability drain {_name(node)} moves its tasks"


def _identity(node: Node, now: int) -> Iterator[Problem]:
    """Signs of a data root that was copied, or put back."""
    if node.clone_addr:
        yield node_problem(
            "clone",
            node,
            f"Node {_name(node)} is cloned: the hosts at {node.status.addr} and {node.clone_addr} have its identity",
            f"the second host, at {node.clone_addr}, is refused and gets no tasks",
            "on the copy, where docker info shows the error: docker swarm leave --force, then join it as a new node",
        )
    rejoined_at = node.manager_status.rejoined_at if node.manager_status is not None else 0
    if rejoined_at and now - rejoined_at < REJOINED_NS:
        yield node_problem(
            "raft-log",
            node,
            f"The Raft log of {_name(node)} was rolled back, lost or damaged",
            f"the manager set it aside and joined again {span(now - rejoined_at)} ago",
            "nothing, if its disk was restored from a snapshot; otherwise check that disk",
        )


def _certificate(node: Node, now: int) -> Iterator[Problem]:
    begins, ends = _life(node.certificate.certificate_pem) if node.certificate.certificate_pem else (0, 0)
    left = ends - now
    if ends and left < RENEWAL_SHARE * (ends - begins):
        when = f"expires in {span(left)}" if left > 0 else "has expired"
        yield node_problem(
            "node-certificate",
            node,
            f"The certificate of {_name(node)} {when}, and was not renewed",
            "",
            "see the cause in that node's log: journalctl -u shoald",
        )


@lru_cache(maxsize=10_000)
def _life(certificate_pem: bytes) -> tuple[int, int]:
    """Begin and end, ns."""
    certificate = x509.load_pem_x509_certificate(certificate_pem)
    times = (certificate.not_valid_before_utc, certificate.not_valid_after_utc)
    begins, ends = (int(each.timestamp()) * NS for each in times)
    return begins, ends


def _name(node: Node) -> str:
    return node.description.hostname if node.description is not None else node.id


# --- services ---------------------------------------------------------------------------------------------------------


def of_service(view: View, service: Service, now: int) -> Iterator[Problem]:
    """A paused update, tasks that fail or wait, and local volumes at risk."""
    try:
        yield from _of_service(view, service, now)
    except Exception as error:  # noqa: BLE001 - one service must not hide the problems of all others
        yield unprocessable(service, repr(error))


def _of_service(view: View, service: Service, now: int) -> Iterator[Problem]:
    name, tasks = service.spec.name, view.tasks_of_service(service.id)

    def problem(check: str, what: str, why: str, hint: str, part: str = "") -> Problem:
        return service_problem(check, service, what, why, hint, part=part)

    yield from service_problems(view, service, now)
    if ignored := label_names.warnings(service.spec):
        yield problem("label", f"{name} has a label without effect", "; ".join(ignored), HINT)
    status = service.update_status
    if status is not None and status.state in PAUSED:
        far = progress(service, tasks)
        what = f"{name}: {PAUSED[status.state]}" + (f" at {far.done} of {far.of} tasks" if far is not None else "")
        yield problem(
            "update", what, status.message, f"docker service rollback {name}, or fix the service and update it again"
        )
    by_id = {task.id: task for task in tasks}
    entries = waiting(tasks)
    loops = [by_id[each.task_id] for each in entries if by_id[each.task_id].failures > 1]
    loops += [task for task in tasks if _ends_soon(view, task, now)]
    if loops and now - min(task.failing_since for task in loops) > TOLERANCE_NS:
        worst = max(loops, key=lambda task: task.failures)
        last = _before(view, worst)
        hint = next((each.hint for each in entries if each.task_id == worst.id and each.hint), "")
        yield problem(
            "crash-loop",
            f"{name} {_loop(worst, last, now)}",
            last.status.err if last is not None and "non-zero exit" not in last.status.err else "",
            hint or f"see its output: docker service logs {name}",
        )
    late = [each for each in entries if by_id[each.task_id].failures <= 1 and _is_late(by_id[each.task_id], each, now)]
    if late:
        count = "1 task" if len(late) == 1 else f"{len(late)} tasks"
        reasons, hints = (
            dict.fromkeys(texts) for texts in ([x.reason for x in late], [x.hint for x in late if x.hint])
        )
        yield problem("missing-tasks", f"{name} is missing {count}", " / ".join(reasons), "; ".join(hints))
    for (node_id, cause), held in _held_evictions(tasks, now).items():
        first, node = min(held, key=lambda eviction: eviction.deadline), _name_of(view, node_id)
        what = (
            f"The drain of {node} is waiting" if cause is EvictionCause.DRAIN else f"A move away from {node} is waiting"
        )
        yield problem(
            "eviction",
            f"{what} for {name}",
            f"{first.reason}; the wait ends in {span(max(first.deadline - now, 0))}",
            f"free capacity for {name} on another node, or end the wait: "
            f"docker service update -d --label-add {DRAIN_TIMEOUT}=0s {name}",
            f"{node_id}/{cause}",
        )
    if error := cron.error_of(service.spec.labels):
        yield problem("schedule", f"{name} starts no scheduled runs", error, "correct the label, or update tzdata")
    for move in moves(tasks, labelled=VOLUMES in service.spec.labels, now=now):
        old, new = (_name_of(view, node_id) for node_id in (move.from_node, move.task.node_id))
        yield problem(
            "volume-left",
            f"{name}.{move.task.slot} moved from {old} to {new} without its local volumes",
            f"the data of {', '.join(move.volumes)} stayed on {old}",
            f"if it needs that data, copy it or run the task on {old} again (a constraint does that). Then "
            f"docker service update --label-add {VOLUMES}=stay {name} keeps each task with its volumes",
            f"{move.task.slot}/{move.from_node}",
        )
    yield from volume_problems.of_service(view, service, now)
    if warning := start_first_warning(service.spec):
        why, _, hint = warning.partition(". ")
        yield problem("volume-shared", f"{name} can run two tasks on one local volume", why, hint.removesuffix("."))


def _is_leaving(task: Task) -> bool:
    return task.eviction is not None and task.wanted


def _held_evictions(tasks: Sequence[Task], now: int) -> dict[tuple[str, EvictionCause], list[Eviction]]:
    """By node and cause: those that take longer than the start of a replacement should."""
    starting = any(task.wanted and TaskState.ASSIGNED <= task.status.state < TaskState.RUNNING for task in tasks)
    found: dict[tuple[str, EvictionCause], list[Eviction]] = {}
    for task in filter(_is_leaving, tasks):
        assert task.eviction is not None
        if not task.eviction.deadline:  # it waits for its volumes, which have their own problems
            continue
        if now - task.eviction.since > (3 * TOLERANCE_NS if starting else TOLERANCE_NS // 4):
            found.setdefault((task.node_id, task.eviction.cause), []).append(task.eviction)
    return found


def _name_of(view: View, node_id: str) -> str:
    node = view.get(Node, node_id)
    return _name(node) if node is not None else node_id


def with_reason(view: View, task: Task, now: int) -> Task:
    """The task as clients see it: while its predecessors fail again and again, or it waits to leave its node, the
    task says so in `status.err`.

    `docker service ps` shows this field as ERROR. An error of the task's own stays: clients compare these texts.
    """
    status, eviction = task.status, task.eviction
    if eviction is not None and eviction.reason and task.desired_state <= TaskState.RUNNING and not status.err:
        left = f"; it stops within {span(max(eviction.deadline - now, 0))}" if eviction.deadline else ""
        reason = eviction.reason if task.unreachable else f"{_LEAVES[eviction.cause]}, but {eviction.reason}{left}"
        return msgspec.structs.replace(task, status=msgspec.structs.replace(status, message=reason, err=reason))
    again = task.failures > 1 and task.desired_state <= TaskState.RUNNING and not status.state.terminal
    if not again or status.err or now - task.failing_since <= TOLERANCE_NS:
        return task
    if status.state is TaskState.RUNNING and not _ends_soon(view, task, now):
        return task
    reason = _loop(task, _before(view, task), now)
    return msgspec.structs.replace(task, status=msgspec.structs.replace(status, err=reason))


def is_sound(view: View, service: Service) -> bool:
    """Whether no problem can arise from a service before its next change."""
    tasks = view.tasks_of_service(service.id)
    paused = service.update_status is not None and service.update_status.state in PAUSED
    if start_first_warning(service.spec) or any(moves(tasks, labelled=VOLUMES in service.spec.labels)):
        return False
    if volume_problems.is_watched(service) or cron.error_of(service.spec.labels) or any(map(_is_leaving, tasks)):
        return False
    if label_names.warnings(service.spec):
        return False
    if httplabels.HOST in service.spec.labels:  # its certificates expire
        return False
    return not paused and not waiting(tasks) and not any(_runs_again(task) for task in tasks)


def _runs_again(task: Task) -> bool:
    """Whether a task of a slot that failed before runs, or has just ended and has no successor yet."""
    here = task.status.state in (TaskState.RUNNING, TaskState.FAILED, TaskState.REJECTED)
    return here and task.failures > 1 and task.desired_state <= TaskState.RUNNING


def _ends_soon(view: View, task: Task, now: int) -> bool:
    """Whether a running task has not yet outlived its predecessors, which ended soon after their start."""
    if not _runs_again(task):
        return False
    if task.status.state.terminal:
        return True
    last = _before(view, task)
    lived = last.status.timestamp - last.status.ran_at if last is not None and last.status.ran_at else 0
    return now - task.status.ran_at < 2 * lived + TOLERANCE_NS // 4


def _before(view: View, task: Task) -> Task | None:
    """The task's predecessor."""
    ended = [
        other for other in view.tasks_of_slot(task.service_id, task.slot, task.node_id) if other.status.state.terminal
    ]
    return max(ended, key=lambda other: other.status.timestamp, default=None)


def _loop(task: Task, last: Task | None, now: int) -> str:
    """How the predecessors of a task end, and how often. `last`: the latest of them."""
    return f"{_end(last)}, {task.failures} times in {span(now - task.failing_since)}"


def _end(last: Task | None) -> str:
    """How a task ended, after the name of its service."""
    if last is None:
        return "ended"
    status = last.status
    if "No such image" in status.err:
        return f"cannot pull its image {last.spec.container_spec.image}"
    if not status.ran_at and "non-zero exit" not in status.err:
        return "fails to start"
    # What ends at once may never have been seen to run.
    lived_ns = status.timestamp - status.ran_at if status.ran_at else 0
    lived = f"after {span(lived_ns)}" if lived_ns >= NS else "immediately"
    if "unhealthy" in status.err:
        return f"becomes unhealthy {lived}"
    if "out of memory" in status.err:
        return f"runs out of memory {lived}"
    return f"exits with code {status.exit_code} {lived}"


def _is_late(task: Task, entry: Waiting, now: int) -> bool:
    if task.status.state.terminal:  # given up
        return True
    # A service that exists has its own problems.
    if task.status.err.startswith(WAITING) and not task.status.err.endswith(ABSENT):
        return now - entry.since > LONG_NS
    if task.status.state is TaskState.PENDING and task.status.err:  # no node takes the task
        return True
    short = task.status.state <= TaskState.ASSIGNED and task.desired_state is not TaskState.READY
    return now - entry.since > (TOLERANCE_NS if short else LONG_NS)
