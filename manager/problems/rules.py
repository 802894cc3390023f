"""The problems of a swarm, in short sentences: the same for the web UI, `shoal doctor` and metrics. Pure.

Whatever only takes its time is no problem: a start, a download of an image, a step of an update.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Final

import msgspec
from cryptography import x509
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.specs.constraints import meets_placement
from api.rules.volumes.backups import refuse_password
from api.rules.wording.hints import advise_label, rollback_command
from api.rules.wording.hints import hint_for_task as hint_for
from api.rules.wording.taskerrors import WAITING_FOR_SERVICE
from api.types.labels import BACKUP_REPOSITORY, PREFER, VOLUMES
from api.types.levels import OLDEST_RELEASE
from api.types.mountsharing import start_first_warning
from api.types.objects import Eviction, EvictionCause, Hold, Node, NodeState, Service, Task, TaskState, Waiting
from api.types.overview import Problem
from api.types.usage import BACKGROUND_PROBLEMS_MAX, NodeUsage
from base.clock import NS
from base.hostsocket import DOCKER
from manager.access.expiry import expiry_problems
from manager.controlapi.pendingreasons import format_duration, list_waiting_tasks
from manager.cron import schedule as cron
from manager.httpproxy.report import proxy_problems, service_problems
from manager.labels import names as label_names
from manager.labels.availability import DRAIN_TIMEOUT
from manager.labels.backuppolicy import has_backups
from manager.labels.definitions import MOVE, is_replicated
from manager.orchestrator.progress import measure_progress
from manager.problems import failures, outages, stalls
from manager.problems.alertproblems import alert_problems
from manager.problems.datapaths import path_problems
from manager.problems.datarules import data_problems
from manager.problems.failures import TOLERANCE_NS
from manager.problems.hostfindings import TEXT_MAX, host_problems
from manager.problems.ignoredlabels import HINT, label_problems
from manager.problems.interrupted import deployment_problems
from manager.problems.leaderless import Contacts, is_autolock_on, leaderless_problems
from manager.problems.localvolumes import find_moves, left_behind_problem, services_with_data
from manager.problems.outages import LONG_NS
from manager.problems.planned import awaits_move_from
from manager.problems.publishedports import port_problems
from manager.site.report import SUSPENDED_CHECKS, site_problems
from manager.spec import releases, updatestatus
from manager.spec.checks import as_down, as_warning, check_of, node_problem, problem_key, service_problem, swarm_problem
from manager.startup.serving import is_serving
from manager.store.view import View
from manager.volumes import problems as volume_problems

DOWNS: Final = 3
"""A node that was lost so often within `DOWNS_NS` is flaky."""
DOWNS_NS: Final = 30 * 60 * NS
DRAINED_MANAGER_NS: Final = 60 * NS
"""Many managers are drained permanently, so a drain excuses only a short absence."""
JOIN_NS: Final = 60 * NS
"""A new node has this long for its first heartbeat."""
REPLICA_NS: Final = 2 * 60 * NS
"""For a replica that waits for another service, or starts slowly, while the other replicas serve."""
MEASURING_NS: Final = 40 * NS
"""For a node to find out who has filled its disk."""
MOVE_NS: Final = 60 * NS
"""For a task that waits for the last step of its volume's move."""
EVICTION_NS: Final = TOLERANCE_NS // 4
"""A task may wait this long to leave its node before that is reported."""
EVICTION_START_NS: Final = 3 * TOLERANCE_NS
"""Replaces `EVICTION_NS` while a replacement is starting."""
ROLLBACK_NS: Final = 24 * 60 * 60 * NS
"""For this long, an automatic rollback is reported."""
REJOINED_NS: Final = 60 * 60 * NS
"""For this long, a manager that had to give up its log is reported."""
RENEWAL_SHARE: Final = 0.15
"""Certificates are renewed long before so little of their life is left."""
SOUND_NS: Final = 2 * 60 * NS
"""How far `is_sound` looks ahead."""
MESSAGE_CHARACTERS_MAX: Final = 500
PAUSED: Final = {updatestatus.PAUSED: "update paused", updatestatus.ROLLBACK_PAUSED: "rollback paused"}
_LEAVES: Final = {
    EvictionCause.DRAIN: "its node is drained",
    EvictionCause.CONSTRAINT: "its node no longer meets the constraints",
    EvictionCause.REBALANCE: "it is being moved",
}


class Split(msgspec.Struct, frozen=True):
    """Signs of a second swarm with this swarm's identity, after `--force-new-cluster` or `shoal restore`."""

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
    since: Mapping[str, int] = msgspec.field(default_factory=dict)
    """By key: the start times of known problems, ns."""
    split: Split = Split()
    http_errors: Sequence[Problem] = ()
    """From `FailingRequests`."""
    contacts: Contacts = Contacts()
    """Only without a leader."""
    turned_away: Collection[str] = ()
    """The IDs of the services whose visitors get a 503 because no task runs. From `FailingRequests`."""


def find_problems(view: View, services: Sequence[Service], observations: Observations, now: int) -> list[Problem]:
    """The problems of the swarm, of all its nodes, and of `services`; not yet grouped by cause."""
    problems = [*find_observed_problems(view, observations, now), *find_stored_problems(view)]
    return problems + [problem for service in services for problem in check_service(view, service, now)]


def find_stored_problems(view: View) -> list[Problem]:
    """Those of the swarm that depend neither on the time nor on reports, and so change only with the store."""
    return [*label_problems(view), *data_problems(view)]


def find_observed_problems(view: View, observations: Observations, now: int) -> list[Problem]:
    """The other problems of the swarm, and those of its nodes."""
    problems: list[Problem] = []
    if not observations.leader:
        problems += leaderless_problems(view, observations.contacts, observations.usages.get(observations.contacts.own))
    problems += [*_find_split_problems(view, observations.split), *_check_nodes(view, observations, now)]
    problems += _check_background_tasks(view, observations)
    problems += proxy_problems(view, observations.usages)
    problems += observations.http_errors
    problems += outages.find_new_sites_down(view, observations.turned_away, now)
    problems += host_problems(view, observations.usages)
    # Without a leader nobody marks lost hosts as down, so this node's probes would blame a firewall.
    reports = {node_id: usage for node_id, usage in observations.usages.items() if node_id != observations.contacts.own}
    problems += path_problems(view, reports, now)
    problems += port_problems(view, observations.usages)
    problems += deployment_problems(view, now)
    problems += alert_problems(view)
    problems += expiry_problems(view, now)
    problems += site_problems(view, now)
    problems = [problem for problem in problems if not _is_muted_by_stop(view, problem)]
    return [as_warning(problem) if _is_away(view, problem, now) else problem for problem in problems]


def _is_muted_by_stop(view: View, problem: Problem) -> bool:
    """A stopped service is down on purpose. Only the hazards for its data remain."""
    service = view.get(Service, problem.id) if problem.kind == "service" else None
    return service is not None and bool(service.stopped_at) and problem.about != "volumes"


def _is_away(view: View, problem: Problem, now: int) -> bool:
    """Whether requests fail because the service's nodes reboot, although they do not count as down yet."""
    if check_of(problem) not in ("route", "http-errors", "site-down"):
        return False
    nodes = [view.get(Node, task.node_id) for task in view.tasks_of_service(problem.id) if task.wanted]
    return bool(nodes) and all(node is not None and now < node.away_until for node in nodes)


def _find_split_problems(view: View, split: Split) -> Iterator[Problem]:
    if split.rival_addr:
        yield swarm_problem(
            "split",
            what=f"A new cluster was forced here, but the old swarm was still running, led from {split.rival_addr}",
            why="there are two swarms; this one takes no nodes from the old one",
            hint=f"to keep the old swarm: {DOCKER} swarm leave --force here, and join it again. To keep this one: stop "
            f"the old managers, then run {DOCKER} swarm init --force-new-cluster here again",
        )
    for node in view.all(Node):
        if node.manager_status is not None and node.manager_status.raft_id in split.seceded:
            yield node_problem(
                "split",
                node,
                f"Manager {node.shown_name} has forced a new cluster, and runs a second swarm",
                "this swarm has a quorum and ignores it",
                f"{DOCKER} swarm leave --force on {node.shown_name}; here: docker node demote {node.id}, "
                f"docker node rm --force {node.id}; then join it again",
            )


def _check_background_tasks(view: View, observations: Observations) -> Iterator[Problem]:
    """Background tasks of daemons. Only the leader can blame a service: other nodes speak for themselves."""
    for node_id, usage in observations.usages.items():
        if not usage.background or (node := view.get(Node, node_id)) is None:
            continue
        hint = f"see the log of {node.shown_name}: sudo journalctl -u shoald"
        for problem in usage.background[:BACKGROUND_PROBLEMS_MAX]:
            why = problem.message[:MESSAGE_CHARACTERS_MAX]
            if node_id == observations.leader and (service := view.get(Service, problem.object_id)) is not None:
                yield unprocessable_problem(service, why, hint)
            else:
                yield node_problem("daemon", node, f"The daemon of {node.shown_name} has a problem", why, hint)


def unprocessable_problem(service: Service, why: str, hint: str = "") -> Problem:
    """An unexpected error about one service."""
    name = service.spec.name
    hint = "; ".join(filter(None, (f"undo the last change of {name}", hint)))
    what = f"The managers cannot process {name}"
    return service_problem("unprocessable", service, what, why, hint)


# --- nodes ------------------------------------------------------------------------------------------------------------


def _check_nodes(view: View, observations: Observations, now: int) -> Iterator[Problem]:
    nodes = view.all(Node)
    for node in nodes:
        if node.status.state is not NodeState.READY or node.id in observations.silent:
            yield _absent_node_problem(view, node, observations, now)
    for node in releases.find_blocking_nodes(nodes):
        what = f"Node {node.shown_name} runs a release that is too old"
        why = "upgraded managers accept no changes and replace no tasks"
        yield node_problem("old-release", node, what, why, releases.REMEDY)
    for node in (node for node in nodes if node.status.state is NodeState.READY):
        losses = [at for at in node.losses if now - at < DOWNS_NS]
        if len(losses) >= DOWNS:
            yield node_problem(
                "flapping",
                node,
                f"Node {node.shown_name} is flapping: down {len(losses)} times in {format_duration(now - losses[0])}",
                "",
                _hint_for_flapping(view, node),
            )
        usage = observations.usages.get(node.id)
        if usage is not None and usage.tight:
            yield _full_disk(node, usage, observations, now)
        yield from _check_certificate(node, now)
        yield from _check_identity(node, now)


def _full_disk(node: Node, usage: NodeUsage, observations: Observations, now: int) -> Problem:
    """The node's own finding adds who has the space, and what frees it. An alert is sent once, so it waits."""
    remedy = next((finding.hint[:TEXT_MAX] for finding in usage.findings if finding.check == "disk"), None)
    problem = node_problem(
        "disk",
        node,
        f"The disk of {node.shown_name} is {usage.disk_bytes / usage.disk_size:.0%} full",
        "",
        remedy or f"to see what has the space, run on {node.shown_name}: {DOCKER} system df -v",
    )
    is_new = now - observations.since.get(problem.key, now) < MEASURING_NS
    return as_warning(problem) if is_new and remedy is None else problem


def _absent_node_problem(view: View, node: Node, observations: Observations, now: int) -> Problem:
    """A fault, unless the node announced its stop or its drain has finished."""
    name, manager = node.shown_name, node.manager_status is not None
    if node.description is None and now - node.meta.created_at < JOIN_NS:
        return as_warning(node_problem("node-down", node, f"Node {name} is joining"))
    if ready := node.status.state is NodeState.READY:
        asker = "the leader" if observations.leader else view.node_name(observations.contacts.own)
        what, why = f"Manager {name} is unreachable", [f"it does not respond to {asker}"]
        if services := services_with_data(view, node.id):
            why.append(f"it has the local volumes of {', '.join(services)}")
        hint = "check that it is running, and that no firewall blocks its swarm port"
    else:
        what, why = f"Node {name} is {node.status.state.value}", [node.status.message]
        hint = _hint_for_lost(view, node)
    if manager and is_autolock_on(view):  # a locked manager looks like one that is off
        hint = f"if {name} has restarted, it is locked: run {DOCKER} swarm unlock there. Otherwise {hint}"
    absent_ns = now - observations.since.get(problem_key("node-down", node.id), now)
    drained = node.spec.availability == "drain" and (not manager or absent_ns < DRAINED_MANAGER_NS)
    # The user expects that service on another node, and it stays down until this one returns or a failover.
    drained = drained and not awaits_move_from(view, node)
    if now < node.away_until and not node.has_returned:
        why = [f"it was stopped, and is expected back within {format_duration(node.away_until - now)}"]
    elif drained:
        why.append("it is drained")
    elif node.away_until > now - absent_ns and not node.has_returned:
        why = ["it was stopped, and has not come back"]
    elif not ready:
        why.append("it may be off, or only cut off")
    if node.is_outdated and not ready:  # a start alone does not help, because an upgraded leader refuses it
        why.append(f"its release is before {OLDEST_RELEASE}, so it cannot return, and its tasks may still run")
        hint = f"{releases.REMEDY}, then {hint}"
    if manager and observations.leader and _spare_managers(view, observations) == 0:
        why.append("the loss of one more manager ends the quorum")
    problem = node_problem("node-down", node, what, "; ".join(filter(None, why)), hint)
    problem = msgspec.structs.replace(problem, about="managers") if ready else problem
    return as_warning(problem) if now < node.away_until or drained else problem


def _spare_managers(view: View, observations: Observations) -> int:
    managers = [node for node in view.all(Node) if node.manager_status is not None]
    present = sum(node.status.state is NodeState.READY and node.id not in observations.silent for node in managers)
    return present - (len(managers) // 2 + 1)


def _hint_for_lost(view: View, node: Node) -> str:
    # The other members of a replicated service have its data, and the node's removal replaces its member.
    if services := [name for name in services_with_data(view, node.id) if not _is_replicated(view, name)]:
        hint = f"start its shoald: it has the local volumes of {', '.join(services)}"
        if commands := volume_problems.failover_hints(view, node.id):
            return f"{hint}. If it does not come back, {'; '.join(commands)}. A standby copy lacks the latest writes"
        return f"{hint}. {_advise_without_standby(view, services)}"
    return f"start its shoald; if the node won't come back: shoal node remove {node.shown_name}"


def _advise_without_standby(view: View, names: Sequence[str]) -> str:
    """A service with a backup has data that matters, so it is never advised to start empty."""
    services = [service for name in names if (service := view.service_named(name)) is not None]
    backed_up = [service.spec.name for service in services if has_backups(view, service)]
    sentences = []
    if restores := [f"shoal volume restore --replace {name}" for name in backed_up]:
        sentences.append(f"If it does not come back, make sure that it is off, and run {'; '.join(restores)}")
    if others := [service.spec for service in services if service.spec.name not in backed_up]:
        # With several services, the user must choose: one of them may be the database.
        spec = others[0] if len(others) == 1 else replace(others[0], name="SERVICE")
        sentences.append(
            f"If a service can do without its data, as a cache can, {advise_label(spec, VOLUMES, PREFER)}: it then "
            "starts empty on another node, unless a constraint ties it to this one"
        )
    return ". ".join(sentences)


def _is_replicated(view: View, name: str) -> bool:
    service = view.service_named(name)
    return service is not None and is_replicated(service.spec.labels)


def _hint_for_flapping(view: View, node: Node) -> str:
    hint, names = "check its network and load", services_with_data(view, node.id)
    if not names:
        return f"{hint}; docker node update --availability drain {node.shown_name} moves its tasks"
    hint += f". It has the local volumes of {', '.join(names)}"
    # A standby copy needs the value `move`, so such a service must not get `stay`.
    if any(service.spec.labels.get(VOLUMES) == MOVE for service in filter(None, map(view.service_named, names))):
        return f"{hint}: shoal volume move takes those with {VOLUMES}={MOVE} to another node"
    return f"{hint}: the service label {VOLUMES}=stay keeps their tasks with the data"


def _check_identity(node: Node, now: int) -> Iterator[Problem]:
    """Signs of a data root that was copied, or put back."""
    if node.clone_addr:
        yield node_problem(
            "clone",
            node,
            f"Node {node.shown_name} is cloned: the hosts at {node.status.addr} and {node.clone_addr} "
            "have its identity",
            f"the second host, at {node.clone_addr}, is refused and gets no tasks",
            f"on the copy, where {DOCKER} info shows the error: {DOCKER} swarm leave --force, then "
            "join it as a new node",
        )
    rejoined_at = node.manager_status.rejoined_at if node.manager_status is not None else 0
    if rejoined_at and now - rejoined_at < REJOINED_NS:
        yield node_problem(
            "raft-log",
            node,
            f"The Raft log of {node.shown_name} was rolled back, lost or damaged",
            f"the manager set it aside and joined again {format_duration(now - rejoined_at)} ago",
            "nothing, if its disk was restored from a snapshot; otherwise check that disk",
        )


def _check_certificate(node: Node, now: int) -> Iterator[Problem]:
    begins, ends = _validity_period(node.certificate.certificate_pem) if node.certificate.certificate_pem else (0, 0)
    left = ends - now
    if ends and left < RENEWAL_SHARE * (ends - begins):
        when = f"expires in {format_duration(left)}" if left > 0 else "has expired"
        problem = node_problem(
            "node-certificate",
            node,
            f"The certificate of {node.shown_name} {when}, and was not renewed",
            "",
            "see the cause in that node's log: sudo journalctl -u shoald",
        )
        yield problem if left > 0 else as_down(problem)


@lru_cache(maxsize=10_000)
def _validity_period(certificate_pem: bytes) -> tuple[int, int]:
    """Begin and end, ns."""
    certificate = x509.load_pem_x509_certificate(certificate_pem)
    times = (certificate.not_valid_before_utc, certificate.not_valid_after_utc)
    begins, ends = (int(moment.timestamp()) * NS for moment in times)
    return begins, ends


# --- services ---------------------------------------------------------------------------------------------------------


def check_service(view: View, service: Service, now: int) -> Iterator[Problem]:
    """A paused update, tasks that fail or wait, and local volumes at risk."""
    try:
        for problem in _run_service_checks(view, service, now):
            if (view.is_site or check_of(problem) not in SUSPENDED_CHECKS) and not _is_muted_by_stop(view, problem):
                yield problem
    except Exception as error:  # noqa: BLE001 - one service must not hide the problems of all others
        yield unprocessable_problem(service, repr(error))


def _run_service_checks(view: View, service: Service, now: int) -> Iterator[Problem]:
    name, tasks = service.spec.name, view.tasks_of_service(service.id)

    def problem(check: str, what: str, why: str, hint: str, part: str = "") -> Problem:
        return service_problem(check, service, what, why, hint, part=part)

    yield from service_problems(view, service, now)
    if ignored := label_names.find_warnings(service.spec):
        yield problem("label", f"{name} has a label without effect", "; ".join(ignored), HINT)
    try:
        refuse_password(service.spec.labels.get(BACKUP_REPOSITORY, ""))
    except InvalidArgument as refusal:  # release 0.2.0 accepted it
        what = f"{name} has a login in its label {BACKUP_REPOSITORY}"
        yield problem("label", what, refusal.message, "change that password, and remove it from the label", "login")
    status = service.update_status
    if status is not None and status.state in PAUSED:
        far = measure_progress(service, tasks)
        what = f"{name}: {PAUSED[status.state]}" + (f" at {far.done} of {far.of} tasks" if far is not None else "")
        yield problem(
            "update", what, status.message, f"{rollback_command(service.spec)}, or fix the service and update it again"
        )
    elif status is not None and status.failure and now - status.started_at < ROLLBACK_NS:
        hints = [hint_for(task) for task in tasks if task.status.err and task.status.err in status.failure]
        advice = next(filter(None, hints), f"see the output: shoal logs {name}")
        yield problem(
            "update",
            f"The update of {name} failed, and was rolled back",
            status.failure,
            f"{advice}. Fix the cause and update again; any change of the service ends this report",
        )
    if failures.runs_to_end(service):
        problems = [*failures.run_problems(service, tasks, now), *_check_missing_tasks(view, service, tasks, now)]
        problems += stalls.schedule_problems(view, service, tasks, now)
    else:
        problems = [*failures.crash_loop(view, service, tasks, now), *_check_missing_tasks(view, service, tasks, now)]
        problems = outages.add_outage(view, service, tasks, problems, now)
    yield from problems
    yield from stalls.update_problems(service, tasks, now)
    yield from stalls.backup_problems(service, now)
    for (node_id, cause), held in _held_evictions(tasks, now).items():
        first, node = min(held, key=lambda eviction: eviction.deadline), view.node_name(node_id)
        what = (
            f"The drain of {node} is waiting" if cause is EvictionCause.DRAIN else f"A move away from {node} is waiting"
        )
        remedy = f"free capacity for {name} on another node"
        if WAITING_FOR_SERVICE in first.reason:
            remedy = f"let {first.reason.partition(WAITING_FOR_SERVICE)[2].partition(',')[0]} run"
        yield problem(
            "eviction",
            f"{what} for {name}",
            f"{first.reason}; the wait ends in {format_duration(max(first.deadline - now, 0))}",
            f"{remedy}, or end the wait: docker service update -d --label-add {DRAIN_TIMEOUT}=0s {name}",
            f"{node_id}/{cause}",
        )
    if error := cron.error_of(service.spec.labels):
        yield problem("schedule", f"{name} starts no scheduled runs", error, "correct the label, or update tzdata")
    yield from (left_behind_problem(view, service, move) for move in find_moves(service, tasks, now))
    yield from volume_problems.find_volume_problems(view, service, now)
    if warning := start_first_warning(service.spec):
        why, _, hint = warning.partition(". ")
        yield problem("volume-shared", f"{name} can run two tasks on one local volume", why, hint.removesuffix("."))


def _check_missing_tasks(view: View, service: Service, tasks: Sequence[Task], now: int) -> Iterator[Problem]:
    """Tasks that wait for too long, or were given up. A warning if they all wait for a drained or paused node."""
    by_id, late = {task.id: task for task in tasks}, []
    # Without a serving task, the service's outage is the problem, and a first start may take long.
    is_incomplete = any(map(is_serving, tasks)) and now - service.meta.created_at > LONG_NS
    for entry in list_waiting_tasks(tasks):
        task = by_id[entry.task_id]
        if failures.runs_to_end(service):
            reported = task.status.state.terminal or task.failures > 1
        else:
            held = task.desired_state is TaskState.READY and failures.is_periodic(view, task)
            reported = held or failures.is_in_crash_loop(view, task, now)
        if not reported and _is_late(task, entry, now, is_incomplete=is_incomplete):
            late.append(entry)
    if late:
        what = f"{service.spec.name} is missing {'1 task' if len(late) == 1 else f'{len(late)} tasks'}"
        reasons, hints = dict.fromkeys(wait.reason for wait in late), dict.fromkeys(wait.hint for wait in late)
        problem = service_problem("missing-tasks", service, what, " / ".join(reasons), "; ".join(filter(None, hints)))
        yield as_warning(problem) if all(_awaits_activation(view, by_id[wait.task_id]) for wait in late) else problem


def _awaits_activation(view: View, task: Task) -> bool:
    """Whether the task waits for a node that a user has drained or paused."""
    if node_id := task.home or ("" if task.slot else task.node_id):
        nodes = [node for node in view.all(Node) if node.id == node_id]
    else:
        nodes = [node for node in view.all(Node) if meets_placement(node, task.spec)]
        placed = [other for other in view.tasks_of_slot(task.service_id, task.slot, "") if other.node_id]
        last = max(placed, key=lambda other: other.meta.created_at, default=None)
        # The other nodes have no room for a task that a drain has stopped.
        if last is not None and task.status.state is TaskState.PENDING:
            nodes = [node for node in nodes if node.id == last.node_id and node.spec.availability == "drain"] or nodes
    return bool(nodes) and all(node.spec.availability != "active" for node in nodes)


def _is_leaving(task: Task) -> bool:
    return task.eviction is not None and task.wanted


def _held_evictions(tasks: Sequence[Task], now: int) -> dict[tuple[str, EvictionCause], list[Eviction]]:
    """By node and cause: those that take longer than the start of a replacement should."""
    starting = any(task.wanted and TaskState.ASSIGNED <= task.status.state < TaskState.RUNNING for task in tasks)
    held: dict[tuple[str, EvictionCause], list[Eviction]] = {}
    for task in filter(_is_leaving, tasks):
        assert task.eviction is not None
        if not task.eviction.deadline:  # it waits for its volumes, which have their own problems
            continue
        if now - task.eviction.since > (EVICTION_START_NS if starting else EVICTION_NS):
            held.setdefault((task.node_id, task.eviction.cause), []).append(task.eviction)
    return held


def with_reason(view: View, task: Task, now: int) -> Task:
    """The task as clients see it: while its predecessors fail again and again, or it waits to leave its node, the
    task says so in `status.err`.

    `docker service ps` shows this field as ERROR. An error of the task's own stays: clients compare these texts.
    """
    status, eviction = task.status, task.eviction
    if eviction is not None and eviction.reason and task.desired_state <= TaskState.RUNNING and not status.err:
        left = f"; it stops within {format_duration(max(eviction.deadline - now, 0))}" if eviction.deadline else ""
        reason = eviction.reason if task.unreachable else f"{_LEAVES[eviction.cause]}, but {eviction.reason}{left}"
        return msgspec.structs.replace(task, status=msgspec.structs.replace(status, message=reason, err=reason))
    if status.err or status.state.terminal or not failures.is_in_crash_loop(view, task, now):
        return task
    if now - failures.series_of(task)[1] <= TOLERANCE_NS:
        return task
    reason = failures.loop_text(view, task, now)
    return msgspec.structs.replace(task, status=msgspec.structs.replace(status, err=reason))


def is_sound(view: View, service: Service, now: int) -> bool:
    """Whether a service has no problem within `SOUND_NS` from now, unless the store changes."""
    tasks = view.tasks_of_service(service.id)
    status = service.update_status
    # The problems of these can begin and end again within that time.
    if updatestatus.is_under_way(service) or (status is not None and status.failure):
        return False
    if any(find_moves(service, tasks)) or list_waiting_tasks(tasks):
        return False
    if any(_is_leaving(task) or failures.may_loop(task) for task in tasks):
        return False
    # All others exist now, or begin at a deadline and then stay, as with a certificate or an overdue backup.
    return not any(check_service(view, service, now)) and not any(check_service(view, service, now + SOUND_NS))


def _is_late(task: Task, entry: Waiting, now: int, *, is_incomplete: bool) -> bool:
    if task.status.state.terminal:  # given up
        return True
    is_slow = task.status.state is TaskState.STARTING and task.status.listens is not None and bool(task.status.err)
    if task.status.hold is Hold.SERVICE or is_slow:
        return now - entry.since > (REPLICA_NS if is_incomplete else LONG_NS)
    if task.status.hold is Hold.MOVE:
        return now - entry.since > MOVE_NS
    if task.status.state is TaskState.PENDING and task.status.err:  # no node takes the task
        return True
    short = task.status.state <= TaskState.ASSIGNED and task.desired_state is not TaskState.READY
    return now - entry.since > (TOLERANCE_NS if short else LONG_NS)
