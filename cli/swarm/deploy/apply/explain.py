"""Adds to the reasons of a failure what the tasks show: an error, the last health check, and the end of the output."""

import contextlib
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Final

from api.client.client import Client
from api.errors import ShoalError
from api.rules.labels import accesscontrol
from api.rules.labels.httplabels import is_on_ingress
from api.rules.rollout.reasons import ALLOW_BROKEN, Code, Line, Reason
from api.rules.wording.taskerrors import describe_error
from api.rules.wording.waits import has_code
from api.types import waits
from api.types.container import ContainerBrief
from api.types.swarm_views import NodeView, ServiceView, TaskView
from api.types.victims import HOST_OUT_OF_MEMORY
from cli.output import LOG_PREFIX
from cli.swarm.common.connection import service_path
from cli.swarm.common.retry import call_with_retries
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.apply.driver import Driver
from cli.swarm.deploy.apply.failure import indent, list_lines
from cli.swarm.deploy.apply.joboutput import read_output
from cli.swarm.deploy.apply.rollout import Rollout
from cli.swarm.deploy.masking import mask
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.progress import describe_task_reason
from cli.swarm.deploy.swarm import to_deployed

LOG_LINES: Final = 20
BESIDE_OLD_TASK: Final = (
    "an update reserves resources for the new task beside the old one. If they do not fit, set "
    "deploy.update_config.order: stop-first"
)
WITHOUT_MAJORITY: Final = "repair the other members. If the cluster is broken anyway, pass --ignore-majority"
WARMS_UP: Final = "If the version only needs longer to warm up, give its health check a start_period"
_OF_ADDRESSES: Final = (Code.ADDRESS_BROKEN, Code.RENAMED_BROKEN, Code.GIVES_ERROR)


def explain(client: Client, driver: Driver, reasons: Sequence[Reason], *, has_flags: bool = True) -> list[Line]:
    """`has_flags`: the command takes those of a deployment."""
    rollout, facts = driver.rollout, driver.state.terms.services
    lines: list[Line] = []
    last: list[Line] = []
    for reason in reasons:
        if reason.code is Code.LEFT_RUNNING:
            last += reason.describe()
        elif reason.code is Code.ERROR and driver.error is not None:
            lines += list_lines(driver.error)
        else:
            lines += reason.describe()
        if reason.code in (Code.SERVICE_FAILED, Code.NO_NODE):
            lines += indent(_explain_update(client, rollout, reason.arguments["service"]))
        if reason.task is not None:
            lines += indent(_explain_task(client, reason.task, rollout.plan))
    if owners := {reason.arguments["service"] for reason in reasons if reason.code in _OF_ADDRESSES}:
        # Behind nginx, the cause is in the log of a changed service without an address. A worker's explains nothing.
        called = {name for name, seen in rollout.seen.items() if seen.has_listened or facts[name].is_new}
        lines += _describe_output(client, owners | {name for name in called if facts[name].is_suspect}, rollout.plan)
        if has_flags:
            lines.append(Line(f"If that is intended, pass {ALLOW_BROKEN}"))
        if any(address.has_server_error for address in driver.state.broken):
            lines.append(Line(WARMS_UP))
    for service in rollout.waiting:
        if writer := rollout.writers.get(service.spec.name):
            lines.append(
                Line(f"{service.spec.name}: takes over data only after {writer}. Deploy again once it has ended")
            )
    if unsent := rollout.list_unsent():
        last.append(Line(f"not deployed: {', '.join(unsent)}"))
    return [*lines, *last]


def _explain_update(client: Client, rollout: Rollout, name: str) -> Iterator[Line]:
    planned, progress, before = (
        rollout.watches[name].planned,
        rollout.seen[name].progress,
        rollout.plan.current.get(name),
    )
    if has_code(progress.wait, waits.MEMBERS):
        yield Line(WITHOUT_MAJORITY)
    if before is not None and any(accesscontrol.find_losses(planned.labels, before.spec.labels)):
        with contextlib.suppress(ShoalError):
            stored = to_deployed(client.get(service_path(name), ServiceView)).spec
            if any(accesscontrol.find_losses(planned.labels, stored.labels)):
                yield from map(Line, accesscontrol.describe_rollback_losses(planned, stored))
            else:
                yield Line("its routes keep the new passwords and access rules")
    # Under Compose a container gets connections, and its dependents start, before its health check passes.
    if any(not task.status.port_check and task.status.listens is not False for task in progress.starting):
        if is_on_ingress(planned):
            yield Line(
                "it gets no connections until it is healthy, so its health check cannot pass if it needs its published "
                "port or URL"
            )
        if dependents := [service.spec.name for service in rollout.waiting if name in service.after]:
            yield Line(
                f"{', '.join(dependents)} waits until it is healthy. If its health check needs that service, remove "
                "that depends_on"
            )
    starts_first = planned.update_config is not None and planned.update_config.order == "start-first"
    if before is not None and starts_first and progress.wait is not None and progress.wait.awaited == waits.RESOURCES:
        yield Line(BESIDE_OLD_TASK)


def _explain_task(client: Client, task: TaskView, plan: Plan) -> Iterator[Line]:
    """The task's node may be unreachable: then the reason has to do."""
    node = ""
    if task.node_id:
        with contextlib.suppress(ShoalError):
            node = f" on {client.get(f'/nodes/{task.node_id}', NodeView).shown_name}"
    if task.status.err and task.status.state != "complete":
        yield Line("", describe_error(task.status.err), f" (task {task.id}{node})")
        if task.hint:
            yield Line(f"Hint: {task.hint}")
    else:
        yield Line(f"{describe_task_reason(task)} (task {task.id}{node})")
    if not task.status.container_status:
        return
    with contextlib.suppress(ShoalError):
        state = client.get(f"/containers/task/{task.id}/json", ContainerBrief).state
        if state.oom_killed and HOST_OUT_OF_MEMORY not in (task.status.err or ""):
            yield Line("it exceeded its memory limit")
        if state.health:
            for check in state.health.log[-1:]:
                output = mask(check.output.strip(), plan.list_hidden(task))
                yield Line(f"last health check: exit {check.exit_code}: ", output)
    yield from _read_log(client, task, plan)


def _describe_output(client: Client, services: Iterable[str], plan: Plan) -> list[Line]:
    """Returns the last output of one task of each service, under a heading."""
    lines = []
    for name in sorted(services):
        with contextlib.suppress(ShoalError):  # as if the deployment has removed it
            tasks = call_with_retries(partial(tasks_of, client, name))
            # An old task may still be stopping.
            running = [task for task in tasks if task.status.state == task.desired_state == "running"]
            shown = running or [task for task in tasks if task.status.state == "failed"]
            if shown and (log := _read_log(client, shown[-1], plan)):
                lines += [Line(f"{name}: its last output"), *indent(log)]
    return lines


def _read_log(client: Client, task: TaskView, plan: Plan) -> list[Line]:
    """Returns the end of the task's output, or nothing if its node is unreachable."""
    try:
        text = read_output(client, task, LOG_LINES)
    except ShoalError, ValueError:
        return []
    hidden = plan.list_hidden(task)
    return [Line(LOG_PREFIX, mask(line, hidden), is_log=True) for line in text.splitlines()]
