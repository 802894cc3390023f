"""The next step for a task, by its last status and by the engine's observation. Pure.

A step is either a new status or a single action on the engine, never both; the controller (worker.exec.controller)
reports or acts and asks again. So after a crash between any two steps, the daemon goes on from the engine's state: a
running container is adopted, never started twice. Statuses only move forward.
"""

import enum

import msgspec
from msgspec.structs import replace

from api.rules.rollout import pagestatus
from api.rules.wording.taskerrors import UNHEALTHY_CONTAINER, non_zero_exit
from api.types.labels import DEPLOYED_BY, STACK_LABEL
from api.types.mountsharing import has_writable_data
from api.types.objects import Task, TaskState, TaskStatus
from api.types.readiness import ClosedPort, Listener, PortCheck, StartChecks
from api.types.swarm import STOP_GRACE_NS, PortConfig
from base.clock import NS
from worker.exec import listening, readiness, responses, slowstart
from worker.exec.responses import PageError
from worker.exec.slowstart import FailedChecks

STARTING, HEALTHY, UNHEALTHY = "starting", "healthy", "unhealthy"
"""The results of a health check (v1.24 section 3.1, `Health.Status`)."""

WATCH_MIN_S = 0.5


class Phase(enum.Enum):
    """Of a task's container."""

    ABSENT = "absent"
    CREATED = "created"
    RUNNING = "running"
    EXITED = "exited"


class Observation(msgspec.Struct, frozen=True):
    """The engine's facts about a task's container."""

    phase: Phase
    container_id: str = ""
    pid: int = 0
    exit_code: int = 0
    error: str = ""
    """The engine's words when the container could not be started or was killed for want of memory."""
    health: str = ""
    """`starting`, `healthy` or `unhealthy`; empty without a health check."""
    failed_checks: FailedChecks = FailedChecks()
    exposes_port: bool = False
    """Its image has `EXPOSE`."""
    listens: bool | None = None
    """Whether it has a listening TCP socket. Checked only if `needs_listeners`."""
    open_ports: tuple[int, ...] = ()
    """As in `TaskStatus`. Checked together with `listens`."""
    listeners: tuple[Listener, ...] = ()
    """Likewise."""
    changes_data: bool = False
    """As `worker.exec.datachanges`. Checked only if `needs_data_changes`."""
    ports: tuple[PortConfig, ...] = ()
    """Ports of the host in use by the running container."""
    closed: tuple[ClosedPort, ...] = ()
    """The routed ports that refuse connections. Checked only if `needs_ports`."""
    was_stopped: bool = False
    """It has exited after a request to the engine, such as `docker stop` or `docker kill`."""
    early_ns: int = 0
    """As in `TaskStatus`."""
    anonymous_volumes: tuple[str, ...] = ()
    """As in `TaskStatus`."""
    start_period_end_ns: int = 0
    """Of a running container."""
    page_error: PageError | None = None
    """Checked only if `needs_pages`."""


class Action(enum.Enum):
    """A request to the engine."""

    PREPARE = "prepare"
    """Pull a missing image, create the container."""
    HOLD = "hold"
    """Until an earlier task on this node has exited."""
    START = "start"
    WAIT = "wait"
    """Until the container has ended or its health has changed."""
    WATCH = "watch"
    """As `WAIT`, but only until the next look at the program's ports."""
    PAUSE = "pause"
    """Until the next check of the ports that the task awaits."""
    STOP = "stop"
    """By signal, then by force after the grace period."""
    REMOVE = "remove"
    IDLE = "idle"
    """Nothing to do until the task changes."""
    DONE = "done"
    """Nothing to do ever again: the container is gone."""


class Step(msgspec.Struct, frozen=True):
    """Exactly one of the two."""

    status: TaskStatus | None = None
    action: Action | None = None


_MESSAGES = {
    TaskState.ACCEPTED: "accepted",
    TaskState.PREPARING: "preparing",
    TaskState.READY: "prepared",
    TaskState.STARTING: "starting",
    TaskState.RUNNING: "started",
    TaskState.COMPLETE: "finished",
    TaskState.SHUTDOWN: "shutdown",
}
"""The words in `docker service ps`. A failure keeps the message of the state before."""


def next_step(task: Task, status: TaskStatus, seen: Observation, now_ns: int, hold: str = "") -> Step:
    """The next step for a task.

    Args:
        status: the last status recorded on this node, maybe unknown to the managers.
        seen: freshly observed, after the last action.
        hold: why the container must not start yet (`worker.exec.predecessors`); empty if it may.
    """
    if status.state.terminal:
        return _step_when_ended(task, seen)
    if task.desired_state > TaskState.RUNNING:
        return _step_when_stopping(task, status, seen, now_ns)
    if hold and is_about_to_start(task, status, seen):
        return Step(action=Action.HOLD) if status.err == hold else Step(status=replace(status, err=hold))
    return _STEPS[max(status.state, TaskState.ASSIGNED)](task, status, seen, now_ns)


def is_about_to_start(task: Task, status: TaskStatus, seen: Observation) -> bool:
    """Whether the task is prepared and should run, and its container has not been started."""
    prepared = status.state in (TaskState.READY, TaskState.STARTING)
    return prepared and task.desired_state is TaskState.RUNNING and seen.phase is Phase.CREATED


def needs_ports(task: Task, status: TaskStatus, seen: Observation) -> bool:
    """Whether the routed ports must be tried: to let the task run, or for its successor to know which are open."""
    if seen.phase is not Phase.RUNNING or task.desired_state is not TaskState.RUNNING:
        return False
    if seen.health in (STARTING, UNHEALTHY):
        return _is_probed_before_healthy(task, status)
    if status.state is TaskState.RUNNING:
        # A task's only port was open at its start, unless it has run without waiting for it.
        return len(readiness.ports_to_check(task)) > 1 or bool(status.closed_ports)
    return status.state is TaskState.STARTING


def needs_listeners(task: Task, status: TaskStatus, seen: Observation) -> bool:
    """Whether a rule asks if the program listens: for this start, for the verdict of its deployment, or for the start
    of the service's next version."""
    # Any stack may be the next one of `shoal deploy`, or one that an earlier release has deployed.
    if seen.phase is not Phase.RUNNING or STACK_LABEL not in task.labels:
        return False
    if status.state is TaskState.RUNNING:  # a check can pass before the port opens
        return _may_open_more(task, status) or (seen.health == HEALTHY and status.listens is None)
    if status.state is not TaskState.STARTING:
        return False
    if task.listen_wait is not None or (task.response_check is not None and not task.response_check.pages):
        return True
    if status.listens:
        return False
    if seen.health:
        return seen.health == HEALTHY or _may_start_slowly(task, seen)
    return bool(readiness.ports_to_check(task))


def needs_pages(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> bool:
    """Whether only its health check or a worse response than the old version's can still keep the task from running."""
    if task.response_check is None or status.state is not TaskState.STARTING or not needs_ports(task, status, seen):
        return False
    return _step_until_ports_open(task, status, seen, now_ns) is None


def needs_data_changes(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> bool:
    """Whether the start would fail now, unless the task is still changing its data."""
    if status.state is not TaskState.STARTING or seen.phase is not Phase.RUNNING or seen.health == HEALTHY:
        return False
    # With `NEVER` there is no earlier version, and the only failure is a check that cannot run. No wait changes that.
    is_spared = _is_deployed_server(task) and not (seen.health and task.start_checks is StartChecks.NEVER)
    if not is_spared or not has_writable_data(task.spec.container_spec.mounts):
        return False
    following = next_step(task, status, seen, now_ns).status
    return following is not None and (following.state is TaskState.FAILED or following.port_check is PortCheck.FAILED)


def watch_s(status: TaskStatus, now_ns: int) -> float:
    """Returns the pause of `Action.WATCH`. A running task may never open its port, so its pauses grow."""
    if status.state is not TaskState.RUNNING:
        return slowstart.LOOK_S
    return max((now_ns - status.timestamp) / NS / 4, WATCH_MIN_S)


def _is_deployed_server(task: Task) -> bool:
    return DEPLOYED_BY in task.labels and task.job_iteration is None


def _is_probed_before_healthy(task: Task, status: TaskStatus) -> bool:
    """A default health check needs 90 s to fail, which is longer than requests wait."""
    is_alone = task.response_check is not None and task.response_check.is_alone
    return is_alone and status.state is TaskState.STARTING and bool(status.listens)


def _may_open_more(task: Task, status: TaskStatus) -> bool:
    return _is_deployed_server(task) and listening.may_open_more(task, status)


def _may_start_slowly(task: Task, seen: Observation) -> bool:
    """Whether `worker.exec.slowstart` decides which failed health checks count."""
    if task.start_checks is StartChecks.BY_IMAGE:
        return seen.exposes_port
    return task.start_checks is not StartChecks.ALWAYS


def failure_status(status: TaskStatus, error: str, now_ns: int) -> TaskStatus:
    """The status after an action failed: rejected before the start was tried, failed from then on."""
    state = TaskState.FAILED if status.state >= TaskState.STARTING else TaskState.REJECTED
    error = error.encode(errors="backslashreplace").decode()  # a file name may not be UTF-8, which no record can hold
    ended = replace(status, state=state, err=error, timestamp=now_ns, pid=0, ports=[])
    return replace(ended, port_check=PortCheck.NONE, check_output="", held=None)


def shutdown_status(status: TaskStatus, seen: Observation, now_ns: int) -> TaskStatus:
    """The status of a stopped task whose container cannot be removed."""
    ended = _step_to_state(TaskState.SHUTDOWN, status, seen, now_ns).status
    assert ended is not None
    return ended


def stop_grace_ns(task: Task) -> int:
    """How long a container may take to obey the stop signal."""
    grace = task.spec.container_spec.stop_grace_period
    return STOP_GRACE_NS if grace is None else max(0, grace)


# --- by state ----------------------------------------------------------------------------------------------------


def _step_when_ended(task: Task, seen: Observation) -> Step:
    if seen.phase is Phase.RUNNING:
        return Step(action=Action.STOP)
    if task.desired_state < TaskState.REMOVE:
        return Step(action=Action.IDLE)  # the container stays for its logs until the task is history
    return Step(action=Action.DONE if seen.phase is Phase.ABSENT else Action.REMOVE)


def _step_when_stopping(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step:
    """A task that is being removed ends only when its container is gone, or its removal has failed. A client that
    waits for that end goes on to remove the task's volumes."""
    if seen.phase is Phase.RUNNING:
        return Step(action=Action.STOP)
    if task.desired_state is TaskState.REMOVE and seen.phase is not Phase.ABSENT:
        if seen.phase is Phase.EXITED and status.exit_code != seen.exit_code:  # it would go with the container
            return Step(status=replace(status, exit_code=seen.exit_code))
        return Step(action=Action.REMOVE)
    return _step_to_state(TaskState.SHUTDOWN, status, seen, now_ns)


def _step_when_assigned(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step:
    return _step_to_state(TaskState.ACCEPTED, status, seen, now_ns)


def _step_when_accepted(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step:
    return _step_to_state(TaskState.PREPARING, status, seen, now_ns)


def _step_when_preparing(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step:
    if seen.phase is Phase.ABSENT:
        return Step(action=Action.PREPARE)
    return _step_to_state(TaskState.READY, status, seen, now_ns)


def _step_when_ready(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step:
    if seen.phase is Phase.ABSENT:
        return _step_when_vanished(status, now_ns)
    if task.desired_state < TaskState.RUNNING:
        return Step(action=Action.IDLE)  # prepared ahead; the restart delay or an update holds the task here
    return _step_to_state(TaskState.STARTING, status, seen, now_ns)


def _step_when_starting(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step:
    if seen.phase is Phase.CREATED:
        return Step(action=Action.START)
    if seen.phase is Phase.RUNNING:
        if seen.health in (STARTING, UNHEALTHY):
            return _step_when_not_healthy_yet(task, status, seen, now_ns)
        if (waiting := _step_until_ports_open(task, status, seen, now_ns)) is not None:
            return waiting
        if (waiting := _step_until_responding(task, status, seen, now_ns)) is not None:
            return waiting
        # That the program had no port earlier in its start says nothing about the version.
        started = replace(status, listens=status.listens or None, early_ns=seen.early_ns)
        return _step_to_state(TaskState.RUNNING, replace(started, closed_ports=_closed_ports(seen)), seen, now_ns)
    return _step_when_exited(status, seen, now_ns)


def _step_when_not_healthy_yet(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step:
    """The container runs; the task runs after a successful health check."""
    is_unhealthy = seen.health == UNHEALTHY
    if is_unhealthy and seen.changes_data:
        if status.err == slowstart.CHANGING_DATA:
            return Step(action=Action.WATCH)
        spared = replace(status, err=slowstart.CHANGING_DATA, check_output=seen.failed_checks.summary)
        return Step(status=replace(spared, container_id=seen.container_id))
    if not _may_start_slowly(task, seen):
        return _step_when_unhealthy(status, seen, now_ns) if is_unhealthy else Step(action=Action.WAIT)
    if is_unhealthy and slowstart.has_failed(task, status, seen.failed_checks):
        return _step_when_unhealthy(status, seen, now_ns)
    is_probed = _is_probed_before_healthy(task, status)
    if is_probed and (refusing := _step_when_probe_fails(task, status, seen, now_ns)) is not None:
        return refusing
    listens = bool(seen.listens)
    waiting = slowstart.update_status(status, seen.failed_checks, now_ns, listens=listens, is_unhealthy=is_unhealthy)
    if waiting != status:
        return Step(status=replace(waiting, container_id=seen.container_id))
    # The health of an unhealthy container does not change with the further checks that fail.
    return Step(action=Action.WATCH if is_unhealthy or is_probed or not status.listens else Action.WAIT)


def _step_when_probe_fails(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step | None:
    """For a task that is not healthy yet. The probe can fail it, but never lets it run. A program that says that it is
    not ready has the time that its health check allows."""
    if now_ns < seen.start_period_end_ns:  # also that of its image
        return None
    if readiness.find_awaited(task, seen.closed) is not None:
        return _step_when_port_closed(task, status, seen, now_ns) or Step(action=Action.WATCH)
    if seen.page_error is not None and pagestatus.is_from_program(seen.page_error.status):
        return _step_until_responding(task, status, seen, now_ns) or Step(action=Action.WATCH)
    if status.port_check is PortCheck.CLOSED:
        return Step(status=replace(status, err="", port_check=PortCheck.NONE, held=None))
    return None


def _step_when_running(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step:
    if seen.phase is Phase.RUNNING:
        # A task that release 0.4.0 has started lacks its anonymous volumes, and may keep its state for months.
        if list(seen.anonymous_volumes) != status.anonymous_volumes:
            return Step(status=replace(status, anonymous_volumes=list(seen.anonymous_volumes)))
        if seen.health == UNHEALTHY:
            return _step_when_unhealthy(status, seen, now_ns)
        observed = replace(status, listens=_is_listening(status, seen), closed_ports=_closed_ports(seen))
        if seen.listens:
            observed = replace(observed, open_ports=list(seen.open_ports))
        if observed != status:
            return Step(status=observed)
        may_open_port = bool(status.closed_ports) or _may_open_more(task, status)
        return Step(action=Action.WATCH if may_open_port else Action.WAIT)
    return _step_when_exited(status, seen, now_ns)


_STEPS = {
    TaskState.ASSIGNED: _step_when_assigned,
    TaskState.ACCEPTED: _step_when_accepted,
    TaskState.PREPARING: _step_when_preparing,
    TaskState.READY: _step_when_ready,
    TaskState.STARTING: _step_when_starting,
    TaskState.RUNNING: _step_when_running,
}


def _step_when_exited(status: TaskStatus, seen: Observation, now_ns: int) -> Step:
    """The container has ended without an order to stop."""
    if seen.phase is Phase.ABSENT:
        return _step_when_vanished(status, now_ns)
    if seen.phase is Phase.CREATED:
        return Step(status=failure_status(status, "task: container is not running", now_ns))
    if seen.exit_code == 0 and not seen.error:
        return _step_to_state(TaskState.COMPLETE, status, seen, now_ns)
    error = non_zero_exit(seen.exit_code)
    ended = failure_status(status, f"{error}: {seen.error}" if seen.error else error, now_ns)
    return Step(status=replace(ended, container_id=seen.container_id, exit_code=seen.exit_code))


def _step_when_unhealthy(status: TaskStatus, seen: Observation, now_ns: int) -> Step:
    """An unhealthy container has failed its task; `_step_when_ended` stops it."""
    ended = failure_status(status, UNHEALTHY_CONTAINER, now_ns)
    return Step(status=replace(ended, container_id=seen.container_id, check_output=seen.failed_checks.summary))


def _step_until_ports_open(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step | None:
    return _step_when_port_closed(task, status, seen, now_ns) or _step_until_listening(task, status, seen, now_ns)


def _step_when_port_closed(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step | None:
    """The task is not stopped: a program that sets up its data may refuse connections for a long time."""
    closed = readiness.find_awaited(task, seen.closed)
    if closed is None:
        return None
    waiting = readiness.status_while_closed(task, status, closed, now_ns, healthy=seen.health == HEALTHY)
    if waiting is None:
        return None
    if waiting == status or seen.changes_data:
        return Step(action=Action.PAUSE)
    return Step(status=replace(waiting, container_id=seen.container_id, listens=status.listens or seen.listens))


def _step_until_listening(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step | None:
    waiting = listening.status_while_waiting(task, status, seen.listeners, now_ns, has_health_check=bool(seen.health))
    if waiting is None:
        return None
    if waiting == status or seen.changes_data:
        return Step(action=Action.PAUSE)
    return Step(status=replace(waiting, container_id=seen.container_id))


def _step_until_responding(task: Task, status: TaskStatus, seen: Observation, now_ns: int) -> Step | None:
    if task.response_check is None:
        return None
    held = responses.status_while_held(task.response_check, status, seen.page_error, now_ns, seen.start_period_end_ns)
    if held is None or (seen.changes_data and responses.has_to_stay(task.response_check, held, now_ns)):
        return None
    if held == status or seen.changes_data:
        return Step(action=Action.PAUSE)
    return Step(status=replace(held, container_id=seen.container_id, listens=True))


def _closed_ports(seen: Observation) -> list[int]:
    return [closed.port for closed in seen.closed]


def _is_listening(status: TaskStatus, seen: Observation) -> bool | None:
    """Without a health check, a task runs before its program has had the time to listen. So only a healthy one is known
    to do without a port."""
    if status.listens:
        return True
    is_known = seen.listens or (seen.listens is not None and seen.health == HEALTHY)
    return seen.listens if is_known else status.listens


def _step_when_vanished(status: TaskStatus, now_ns: int) -> Step:
    return Step(status=failure_status(status, f"No such container: {status.container_id or 'removed'}", now_ns))


def _step_to_state(state: TaskState, status: TaskStatus, seen: Observation, now_ns: int) -> Step:
    assert state > status.state, f"a task never goes back: {status.state.name} -> {state.name}"
    return Step(
        status=TaskStatus(
            timestamp=now_ns,
            state=state,
            message=_MESSAGES[state],
            container_id=seen.container_id or status.container_id,
            pid=seen.pid,
            exit_code=seen.exit_code if seen.phase is Phase.EXITED and state.terminal else status.exit_code,
            ports=list(seen.ports),
            anonymous_volumes=list(seen.anonymous_volumes) or status.anonymous_volumes,
            listens=_is_listening(status, seen),
            early_ns=status.early_ns,
            restarts=status.restarts,
            closed_ports=[] if state.terminal else status.closed_ports,
            open_ports=list(seen.open_ports),
            ran_at=status.ran_at or (now_ns if state is TaskState.RUNNING else 0),
        )
    )
