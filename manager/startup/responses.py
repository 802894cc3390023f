"""Keeps a new version from the traffic until it responds as the old version does. Pure.

No setting says what a working page looks like, but the tasks that serve show it. The scheduler stores the requests in
the new task (`Task.response_check`), and its node sends them to both versions (`worker.exec.responses`). The
orchestrator tells the node what only the managers know: that the check has become pointless, or that the errors may
come from another service's update.

With `stop-first` the old task is gone by then, so the check has the responses from before the deployment.
"""

from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.labels import httplabels
from api.types.httpproxy import HttpBackend
from api.types.labels import PORT_CHECK, STACK_LABEL
from api.types.objects import Service, Task, TaskState
from api.types.readiness import PortCheck, ResponseCheck
from api.types.stacks import TIMEOUT_S
from base.clock import NS
from manager.spec import updatestatus
from manager.startup import exemptions, versions
from manager.startup.order import waits_for
from manager.startup.pages import find_address, list_pages, list_stack_hosts, with_old_status
from manager.startup.serving import is_serving
from manager.store.view import View
from manager.updates import canary

AWAIT_OTHERS_NS: Final = TIMEOUT_S * NS
"""Another service's update may never end, and after `--detach` no client ends the wait."""


def choose_response_check(view: View, service: Service, task: Task, now: int) -> ResponseCheck | None:
    """For a task that gets its node. Returns None if it gets the traffic without a check."""
    if not versions.is_from_compose(service) or versions.has_runs(service):
        return None
    tasks, has_route = view.tasks_of_service(service.id), httplabels.HOST in task.labels
    if task.stop_first and not has_route:  # nothing would hold the requests of its callers
        return None
    if not canary.has_template(task, service) or not _is_on_trial(service, task, tasks):
        return None
    examples = _list_examples(task, tasks)
    earlier = examples or [other for other in tasks if other.status.ran_at]
    old = max(earlier, key=lambda other: (other.spec_version, other.node_id == task.node_id, other.id), default=None)
    if old is None or (network_id := _choose_network(view, task, old)) is None:
        return None
    pages = list(list_pages(view, service, task, old))
    if task.stop_first and (revision := exemptions.find_deployment(view, service, now)) is not None:
        pages = [with_old_status(page, service, revision) for page in pages]
    check = ResponseCheck(
        address=find_address(task, network_id),
        old_address=find_address(old if examples else task, network_id),
        pages=pages,
        hosts=[] if has_route else list_stack_hosts(view, service),
        grace_s=exemptions.choose_grace_s(view, service, now),
    )
    if not (pages if has_route else old.status.listens) or not check.address or not check.old_address:
        return None
    return check if examples else _continue_alone(service, task, check)


def _choose_network(view: View, task: Task, old: Task) -> str | None:
    """Returns the one on which the task's callers reach it."""
    ingress = view.ingress()
    ingress_id = None if ingress is None else ingress.id
    if httplabels.HOST in task.labels:
        return ingress_id
    own = (attachment.network_id for attachment in task.networks if attachment.network_id != ingress_id)
    return next((network_id for network_id in own if find_address(old, network_id)), None)


def is_checked(task: Task) -> bool:
    """Whether the check can still keep the task from running."""
    return task.response_check is not None and task.wanted and task.status.state < TaskState.RUNNING


def revise_check(
    service: Service, task: Task, tasks: Sequence[Task], now: int, find_changing: Callable[[], str]
) -> ResponseCheck | None:
    """Returns the check that a task with `is_checked` has from now on. `find_changing`: see `find_changing_service`."""
    if task.response_check is None or not _is_on_trial(service, task, tasks):
        return None
    may_wait = task.status.held is not None and now - task.meta.created_at < AWAIT_OTHERS_NS
    check = replace(task.response_check, awaited_service=find_changing() if may_wait else "")
    return check if _list_examples(task, tasks) else _continue_alone(service, task, check)


def find_changing_service(view: View, service: Service, now: int) -> str:
    """Returns the name of another service of the stack whose new version is not live yet, or an empty string. A new
    version may need that one without saying so in `depends_on`."""
    stack = service.spec.labels.get(STACK_LABEL)
    for other in view.all(Service):
        if other.id == service.id or other.spec.labels.get(STACK_LABEL) != stack:
            continue
        if _is_changing(other, view.tasks_of_service(other.id), now) and not waits_for(view, other, service.id):
            return other.spec.name
    return ""


def _list_examples(task: Task, tasks: Sequence[Task]) -> list[Task]:
    """Returns the tasks that serve while this one starts."""
    return [other for other in tasks if is_serving(other) and not (task.stop_first and _share_slot(task, other))]


def _continue_alone(service: Service, task: Task, check: ResponseCheck) -> ResponseCheck | None:
    """While no task serves, a hold helps only if the old version has worked, and returns after a failure."""
    status, config = service.update_status, updatestatus.active_update_config(service)
    can_return = status is not None and status.state == updatestatus.UPDATING and config.failure_action == "rollback"
    if not any(page.old_status for page in check.pages) or (canary.has_template(task, service) and not can_return):
        return None
    return replace(check, is_alone=True)


def _is_on_trial(service: Service, task: Task, tasks: Sequence[Task]) -> bool:
    """Whether no task of this version has passed. So restarts, scaling and drains are not held, because their tasks
    have the version that serves."""
    if service.spec.labels.get(PORT_CHECK) == "false":
        return False
    # A task of the version that a rollback or a later update has left stays held until its slot is replaced.
    is_exempt = updatestatus.has_turned_back(service, 0) or exemptions.is_exempt(service)
    if is_exempt and canary.has_template(task, service):
        return False
    began_at = service.update_status.started_at if service.update_status is not None else 0
    # A version that has run before this update may have been rolled back for its errors.
    passed = [
        other for other in tasks if is_serving(other) or (other.status.ran_at and 0 < began_at <= other.meta.created_at)
    ]
    examples = {other.spec_version: other for other in passed}
    return _version_of(task) not in map(_version_of, examples.values())


def _version_of(task: Task) -> tuple[str, set[HttpBackend]]:
    """A task keeps the ports and protocols of its routes, so other ones are another version too."""
    return versions.digest_of(task.spec), {route.backend for route in httplabels.routes(task.labels)}


def _share_slot(task: Task, other: Task) -> bool:
    return task.slot == other.slot and (bool(task.slot) or task.node_id == other.node_id)


def _is_changing(service: Service, tasks: Sequence[Task], now: int) -> bool:
    """Whether its change has begun, and is neither live nor has failed."""
    if not versions.is_from_compose(service) or service.schedule is not None:
        return False
    wanted = [task for task in tasks if task.wanted and not task.status.state.terminal]
    if service.spec.mode.is_job:
        return bool(wanted)
    if _has_yet_to_listen(service, tasks, now):
        return True
    status = service.update_status
    if status is not None and status.state != updatestatus.UPDATING:
        return False
    # Two services that are both held would otherwise wait for each other.
    if any(map(_is_held_for_error, wanted)):
        return False
    new = [task for task in wanted if canary.has_template(task, service)]
    if any(task.status.state < TaskState.RUNNING for task in new):
        return status is not None or not versions.has_version_served(service, tasks, now)
    if canary.promoted_spec(service) is not None:
        return False  # the other tasks keep their version until a promotion
    return any(is_serving(task) and not task.yields_to and not canary.has_template(task, service) for task in wanted)


def _has_yet_to_listen(service: Service, tasks: Sequence[Task], now: int) -> bool:
    """Without a health check, an update completes while its program still migrates. The port that an earlier task had
    shows that this one is not live yet."""
    status = service.update_status
    if status is None or now - status.started_at >= AWAIT_OTHERS_NS:
        return False
    has_listened = any(task.status.listens for task in tasks if task.meta.created_at < status.started_at)
    return has_listened and any(
        is_serving(task) and not task.status.listens for task in tasks if task.meta.created_at >= status.started_at
    )


def _is_held_for_error(task: Task) -> bool:
    held = task.status.held
    return task.status.port_check is PortCheck.FAILED or (held is not None and not held.unavailable_since)
