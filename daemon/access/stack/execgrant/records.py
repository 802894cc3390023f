"""What the grant lets a client read: its stack's access log and timeline, and the output of `shoal run`."""

from collections.abc import Iterable

from aiohttp import web

from api.rules.access.grants import EXEC, Need
from api.server.http import query_text, reply
from api.server.requestkeys import GRANT_USE, VISIBLE_RUNS
from api.types.objects import Service
from api.types.stacks import ONE_OFF_LABEL
from daemon.access.stack.call import Call, fetch_full_and_masked
from daemon.access.stack.execgrant.sessions import find_needs, serve_while_granted
from manager.access.stack.ownership import Ownership, stack_of


async def read_access_log(call: Call) -> web.StreamResponse:
    owner = call.owner
    owner.scope.require("the access log", [Need(EXEC)])
    refs = [ref for ref in query_text(call.request, "service").split(",") if ref]
    if not refs:
        raise owner.scope.refusal("the access log of all stacks. Use shoal logs --access STACK")
    for ref in refs:
        # Not by a prefix of an ID, for which the handler could find another service a moment later.
        service = _find_exactly(owner, ref)
        if service is None or not owner.owns(service.spec.labels):
            raise owner.scope.refusal(f"the access log of the service {ref}")
    call.request[GRANT_USE] = ("stack.read-access-log", ",".join(refs))
    return await serve_while_granted(call, [Need(EXEC)])


async def read_timeline(call: Call) -> web.StreamResponse:
    """The response is filtered, because the timeline's own selection goes by names, which two stacks can share."""
    owner, stack, ref = call.owner, query_text(call.request, "stack"), query_text(call.request, "service")
    owner.scope.require("the timeline", [Need(EXEC)])
    if stack:
        owner.require_stack(stack)
    if (service := _find_exactly(owner, ref)) is not None:
        owner.require_stack(stack_of(service.spec.labels))
    call.request[GRANT_USE] = ("stack.read-timeline", stack or ref)
    _, timeline = await fetch_full_and_masked(call)
    timeline["Entries"] = [row for row in timeline["Entries"] if _is_own(owner, row["Type"], row["ID"], row["Name"])]
    timeline["Services"] = [row for row in timeline["Services"] if _is_own(owner, "service", row["ID"], row["Name"])]
    return reply(call.request, timeline)


async def read_logs(call: Call, services: Iterable[Service]) -> web.StreamResponse:
    """For a request of the logs of these services, all of the client's stacks. It gets the output of a `shoal run` only
    if it could attach to that task, because an administrator may have run it with more than the client's grants."""
    owner = call.owner
    runs = [service for service in services if ONE_OFF_LABEL in service.spec.labels and owner.scope.has(EXEC)]
    names, identifiers, needs = [], set[str](), []
    for run in runs:
        tasks = owner.view.tasks_of_service(run.id)
        if owner.scope.allows(needs_of_run := await find_needs(call, run, tasks)):
            names.append(run.spec.name)
            identifiers |= {run.id, *(task.id for task in tasks)}
            needs += needs_of_run
    if not names:
        return await call.work()
    call.request[VISIBLE_RUNS] = frozenset(identifiers)
    call.request[GRANT_USE] = ("stack.read-run-output", ",".join(names))
    return await serve_while_granted(call, needs)


def _find_exactly(owner: Ownership, ref: str) -> Service | None:
    return owner.view.get(Service, ref) or owner.view.service_named(ref)


def _is_own(owner: Ownership, kind: str, identifier: str, name: str) -> bool:
    """Of an object in the timeline. A removed service has only a name, as for its logs."""
    if kind != "service":
        return kind == "stack" and owner.scope.covers(name)
    service = owner.view.get(Service, identifier)
    return owner.may_name(name) if service is None else owner.owns(service.spec.labels)
