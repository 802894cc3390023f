"""Keeps a new version from the traffic until it responds to its routes as the old version does. Pure.

No setting says what a working page looks like, but the tasks that serve show it. The scheduler stores the requests in
the new task (`Task.response_check`), and its node sends them to both versions (`worker.exec.responses`). The
orchestrator tells the node what only the managers know: that the check has become pointless, or that the errors may
come from another service's update.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.labels import httplabels
from api.rules.labels.httplabels import HttpLabels
from api.types.httpproxy import HttpBackend
from api.types.labels import PORT_CHECK, STACK_LABEL
from api.types.objects import Service, Task, TaskState
from api.types.readiness import ComparedPage, PageRequest, PortCheck, ResponseCheck
from api.types.stacks import TIMEOUT_S
from base.clock import NS
from manager.httpproxy.routes import config_of, routed_services
from manager.spec import updatestatus
from manager.startup import exemptions, versions
from manager.startup.order import waits_for
from manager.startup.serving import is_serving
from manager.store.view import View
from manager.updates import canary

AWAIT_OTHERS_NS: Final = TIMEOUT_S * NS
"""Another service's update may never end, and after `--detach` no client ends the wait."""


def choose_response_check(view: View, service: Service, task: Task, now: int) -> ResponseCheck | None:
    """For a task that gets its node. Returns None if it gets the traffic without a check."""
    if not versions.is_from_compose(service) or versions.has_runs(service):
        return None
    tasks, ingress = view.tasks_of_service(service.id), view.ingress()
    if ingress is None or httplabels.HOST not in task.labels:
        return None
    if not canary.has_template(task, service) or not _is_on_trial(service, task, tasks):
        return None
    # With `stop-first`, the slot's own old task may stop before it has responded.
    examples = [other for other in tasks if is_serving(other) and not (task.stop_first and _share_slot(task, other))]
    old = max(examples, key=lambda other: (other.spec_version, other.node_id == task.node_id, other.id), default=None)
    if old is None:
        return None
    address, old_address = _find_address(task, ingress.id), _find_address(old, ingress.id)
    pages = list(_list_pages(view, service, task, old))
    if not pages or not address or not old_address:
        return None
    return ResponseCheck(
        address=address,
        old_address=old_address,
        pages=pages,
        grace_s=exemptions.choose_grace_s(view, service, now),
    )


def choose_direct_request(view: View, service: Service, route: HttpLabels, host: str) -> tuple[str, PageRequest] | None:
    """For the check after a rollout. Returns None unless the route has an access rule, and otherwise the address of the
    newest task that serves, or an empty one, with the request that a new task gets."""
    ingress = view.ingress()
    if ingress is None or not route.policy.controls_access or not _reaches_tasks(route, host):
        return None
    serving = filter(is_serving, view.tasks_of_service(service.id))
    task = max(serving, key=lambda task: (task.spec_version, task.id), default=None)
    address = "" if task is None else _find_address(task, ingress.id)
    return address, _make_request(view, route, route.backend, host, "/")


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
    return replace(task.response_check, awaited_service=find_changing() if may_wait else "")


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


def _is_on_trial(service: Service, task: Task, tasks: Sequence[Task]) -> bool:
    """Whether another version serves, and no task of this one has passed. So restarts, scaling and drains are not
    held, because their tasks have the version that serves."""
    if service.spec.labels.get(PORT_CHECK) == "false":
        return False
    # A task of the version that a rollback or a later update has left stays held until its slot is replaced.
    is_exempt = updatestatus.has_turned_back(service, 0) or exemptions.is_exempt(service)
    if is_exempt and canary.has_template(task, service):
        return False
    if not any(map(is_serving, tasks)):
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


def _find_address(task: Task, network_id: str) -> str:
    for attachment in task.networks:
        if attachment.network_id == network_id and attachment.addresses:
            return attachment.addresses[0].partition("/")[0]
    return ""


def _list_pages(view: View, service: Service, task: Task, old: Task) -> Iterator[ComparedPage]:
    """One for each route that both versions have: its first path, with the first host name that gets requests."""
    old_routes, own_routes = httplabels.routes(_find_last_labels(service, old)), httplabels.routes(old.labels)
    asked = set()
    for route in sorted(httplabels.routes(task.labels), key=lambda route: route.policy.controls_access):
        for host in route.hosts:
            before, old_host = _find_earlier_route(old_routes, route, host)
            if before is None or not _reaches_tasks(route, host) or not _reaches_tasks(before, old_host):
                continue
            # A protected path such as /admin may rely on the proxy's login, or do something that no visitor may.
            is_protected = route.policy.controls_access or before.policy.controls_access
            path = "/" if is_protected else route.paths[0]
            old_backend = httplabels.backend_in(own_routes, before, old_routes[0])
            if (host, path, route.backend) in asked:
                break
            asked.add((host, path, route.backend))
            yield ComparedPage(
                new=_make_request(view, route, route.backend, host, path),
                old=_make_request(view, before, old_backend, old_host, path),
                is_protected=is_protected,
            )
            break


def _find_earlier_route(
    old_routes: Sequence[HttpLabels], route: HttpLabels, host: str
) -> tuple[HttpLabels | None, str]:
    """Also returns its host name. An address belongs to its route, so a renamed host has the name that it replaces."""
    same_path = [before for before in old_routes if route.paths[0] in before.paths]
    for before in same_path:
        if host in before.hosts and before.policy.redirect in ("", host):
            return before, host
    for before in same_path:
        if before.name == route.name and (replaced := httplabels.find_replaced_host(before, route, host)):
            return before, replaced
    return None, ""


def _find_last_labels(service: Service, old: Task) -> Mapping[str, str]:
    """A change of the routes alone replaces no task, so the task's own labels may be older than its last routes."""
    previous = service.previous_spec
    if previous is not None and versions.digest_of(previous.task_template) == versions.digest_of(old.spec):
        return previous.labels
    return old.labels


def _reaches_tasks(route: HttpLabels, host: str) -> bool:
    """The proxy itself responds during maintenance and with a redirect. A wildcard cannot be requested."""
    return not route.policy.maintenance and route.policy.redirect in ("", host) and not host.startswith("*")


def _make_request(view: View, route: HttpLabels, backend: HttpBackend, host: str, path: str) -> PageRequest:
    prefix = ""
    if route.policy.strip_prefix:
        prefixes = [prefix for prefix in route.policy.stripped or route.paths if path.startswith(prefix)]
        prefix = max(prefixes, key=len, default="").rstrip("/")
    # With several paths, the proxy may strip another prefix from each.
    paths = [path] if route.policy.strip_prefix else list(route.paths)
    claimed = {other for _, claim in routed_services(view) if host in claim.hosts for other in claim.paths}
    return PageRequest(
        url=config_of(view).listeners.origin(host, tls=route.tls != httplabels.OFF) + path,
        prefix=prefix,
        port=backend.port,
        h2c=backend.h2c,
        paths=paths,
        other_paths=sorted(claimed.difference(paths)),
    )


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
