"""`shoal scale`, `restart` and `promote`: one change of each service, and the command waits for the result."""

import argparse
import contextlib
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from api.client.client import Client
from api.errors import Conflict, InvalidArgument, OutOfSequence
from api.rules.rollout.templates import is_same_template
from api.types.dataplan import DataRequest, RefusalCode
from api.types.labels import CANARY, DEPLOYED_BY, SCHEDULE, STACK_LABEL
from api.types.progress import Phase, Progress, ProgressRequest
from api.types.servicestatus import ServiceReport
from api.types.swarm_views import ServiceUpdated, ServiceView
from api.types.volumeviews import TransferBody, TransferView
from cli import output
from cli.parser import SERVICE, STACK, Parser
from cli.progress import Progress as Display
from cli.swarm.common import project
from cli.swarm.common.connection import connect, service_path
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries
from cli.swarm.common.services import has_completed, service_named, services_named, tasks_of
from cli.swarm.deploy.apply.handover import nodes_that_report
from cli.swarm.deploy.apply.promoted import check_promotion
from cli.swarm.deploy.model import ONE_OFF
from cli.swarm.deploy.plan import dataplan
from cli.swarm.deploy.progress import read_progress, read_state
from cli.swarm.stacks.waiting import Change, monitor_s_of, wait_for_changes

TIMEOUT_S: Final = 600
TRIES: Final = 10
"""For a service that another command keeps changing."""

Spec = dict[str, Any]


class _Sent(NamedTuple):
    id: str
    spec: Spec
    old_tasks: frozenset[str]
    replaces_tasks: bool


def scale(words: Sequence[str]) -> str:
    parser = Parser("scale", "Set the number of replicas of services, and wait for them.", ["web=3", "shop_worker=0"])
    parser.add_argument("counts", nargs="+", metavar="SERVICE=COUNT", help="in a project, web stands for STACK_web")
    dataplan.add_arguments(parser, changes_mounts=False)
    _add_arguments(parser)
    args = dataplan.parse(parser, words)
    pairs = [_name_and_count(text) for text in args.counts]
    with connect(args, changes=True) as client:
        # All names are checked before the first change.
        wanted = [(service_named(client, project.full_name(client, name)), count) for name, count in pairs]
        for service, _ in wanted:
            if "Replicated" not in service.spec["Mode"]:
                raise InvalidArgument(f"cannot scale {service.spec['Name']}: it is a global service or a job")
        # For a service that is named twice, the last count applies.
        wanted = list({service.id: (service, count) for service, count in wanted}.values())
        for adoption in _check_data(client, wanted, args):
            output.warn(client.post("/swarm/volumes/adopt", TransferView, adoption).warning)
        sent = {}
        # A service that stops goes first, because one that starts may take over its data.
        for service, count in sorted(wanted, key=lambda pair: pair[1] > 0):
            change = _with_replicas(count)
            sent[service.spec["Name"]] = _update_service(client, service.id, change, replaces_tasks=False)
        return _wait_for_updates(client, sent, args, "scaled")


def _check_data(
    client: Client, wanted: Sequence[tuple[ServiceView, int]], args: argparse.Namespace
) -> list[TransferBody]:
    """Returns the adoptions that the counts need. Raises InvalidArgument for counts that a deployment would refuse.
    Scaling down needs no check."""
    growing = [
        service.spec for service, count in wanted if count > service.spec["Mode"]["Replicated"].get("Replicas", 1)
    ]
    with_mounts = [spec for spec in growing if spec["TaskTemplate"].get("ContainerSpec", {}).get("Mounts")]
    if not with_mounts:
        return []
    # The route needs a stack, but the counts may be those of any services.
    stack = (with_mounts[0].get("Labels") or {}).get(STACK_LABEL) or with_mounts[0]["Name"]
    request = DataRequest(
        counts={service.spec["Name"]: count for service, count in wanted},
        allow_empty=args.allow_empty_volumes,
        allow_empty_volumes=args.empty_volumes,
    )
    plan = dataplan.request_plan(client, stack, request)
    output.warn(*(text for text in plan.warnings if text not in plan.standing))
    if not plan.refusals:
        return plan.adoptions
    lines = ["nothing was scaled:", *(f"  {refusal.text}" for refusal in plan.refusals)]
    if risks := [refusal for refusal in plan.refusals if refusal.code is not RefusalCode.SECOND_WRITER]:
        lines.append(dataplan.format_advice(risks))
    raise InvalidArgument("\n".join(map(output.make_printable, lines)))


def restart(words: Sequence[str]) -> str:
    parser = Parser(
        "restart",
        "Replace the tasks of a stack or service, as an update does, and wait for them. The build and all settings "
        "stay, and no job runs.",
        ["", "web", "shop_db"],
    )
    parser.add_argument(
        "names", nargs="*", metavar=f"{STACK}|{SERVICE}", help="default: the stack of this directory's Compose file"
    )
    _add_arguments(parser)
    args = parser.parse(words)
    with connect(args, changes=True) as client:
        names = [project.full_name(client, name) for name in args.names or [None]]
        services = {service.spec["Name"]: service for name in names for service in services_named(client, name)}
        if stopped := sorted(name for name, service in services.items() if service.stopped_at):
            if len(stopped) == len(services):
                raise InvalidArgument(
                    f"nothing was restarted, because that does not resume a stopped service. Run shoal start "
                    f"{' '.join(names)}"
                )
            output.note(f"not restarted, because they are stopped: {', '.join(stopped)}")
            services = {name: service for name, service in services.items() if name not in stopped}
        skipped = sorted(
            name
            for name, service in services.items()
            if _runs_once(service.spec) or has_completed(service, tasks_of(client, service.id))
        )
        if len(skipped) == len(services):
            raise InvalidArgument(
                f"nothing was restarted, because that would run {', '.join(skipped)} again. For that, run "
                f"docker service update --force {skipped[0]}"
            )
        if skipped:
            output.note(f"not restarted, because that would run them again: {', '.join(skipped)}")
        restarted = {name: service for name, service in sorted(services.items()) if name not in skipped}
        for service in restarted.values():
            _refuse_waiting_canary(client, service)
        sent = {}
        for name, service in restarted.items():
            change = _with_force_update(service.spec["TaskTemplate"].get("ForceUpdate", 0) + 1)
            sent[name] = _update_service(client, service.id, change, replaces_tasks=True)
            _promote_restart(client, service, sent[name])
        return _wait_for_updates(client, sent, args, "restarted")


def promote(words: Sequence[str]) -> str:
    parser = Parser(
        "promote", "Update all tasks of a service to the spec of its canary, and wait for them.", ["shop_web"]
    )
    parser.add_argument("service", metavar=SERVICE, help="name or ID")
    _add_arguments(parser)
    args = parser.parse(words)
    with connect(args, changes=True) as client:
        service = service_named(client, project.full_name(client, args.service))
        old_tasks = frozenset(task.id for task in tasks_of(client, service.id))
        client.request("POST", f"{service_path(service.id)}/promote")
        if not args.detach and {DEPLOYED_BY, STACK_LABEL} <= (service.spec.get("Labels") or {}).keys():
            check_promotion(client, service, old_tasks, args.timeout)
            return f"promoted {service.spec['Name']}"
        sent = _Sent(service.id, service.spec, old_tasks, replaces_tasks=True)
        return _wait_for_updates(client, {service.spec["Name"]: sent}, args, "promoted")


def _refuse_waiting_canary(client: Client, service: ServiceView) -> None:
    """An update reaches only the canary's tasks, unless it gives the canary's version to all."""
    if CANARY not in (service.spec.get("Labels") or {}):
        return
    (report,) = client.get("/swarm/status", list[ServiceReport], service=service.id)
    if report.canary is not None and report.canary.waiting:
        raise InvalidArgument(
            f"nothing was restarted, because the canary of {report.name} waits. First run shoal promote "
            f"{report.name}, or docker service rollback {report.name}"
        )


def _promote_restart(client: Client, before: ServiceView, sent: _Sent) -> None:
    """A restart brings no new version, so it needs no canary. A version that has arrived meanwhile does."""
    if CANARY not in (sent.spec.get("Labels") or {}):
        return
    path = service_path(sent.id)
    stored = call_with_retries(lambda: client.get(path, ServiceView)).spec["TaskTemplate"]
    only_restarted = before.spec["TaskTemplate"] | {"ForceUpdate": sent.spec["TaskTemplate"]["ForceUpdate"]}
    if is_same_template(only_restarted, stored):
        with contextlib.suppress(Conflict):  # an earlier attempt has promoted it
            call_with_retries(lambda: client.request("POST", f"{path}/promote"))


def _add_arguments(parser: Parser) -> None:
    parser.add_argument("-d", "--detach", action="store_true", help="do not wait")
    parser.add_argument(
        "--timeout", type=int, default=TIMEOUT_S, metavar="SECONDS", help=f"time limit (default {TIMEOUT_S})"
    )
    parser.add_target()


def _name_and_count(text: str) -> tuple[str, int]:
    match = re.fullmatch(r"(.+)=([0-9]{1,9})", text)
    if match is None:
        raise InvalidArgument(f"invalid argument {text!r}: use SERVICE=COUNT, such as web=3")
    return match[1], int(match[2])


def _runs_once(spec: Spec) -> bool:
    """A job, or a service that is not restarted when it ends, such as a migration."""
    labels, policy = spec.get("Labels") or {}, spec["TaskTemplate"].get("RestartPolicy") or {}
    is_job = "ReplicatedJob" in spec["Mode"] or "GlobalJob" in spec["Mode"]
    return is_job or SCHEDULE in labels or ONE_OFF in labels or policy.get("Condition") == "none"


def _with_replicas(count: int) -> Callable[[Spec], Spec]:
    return lambda spec: spec | {"Mode": {"Replicated": {"Replicas": count}}}


def _with_force_update(number: int) -> Callable[[Spec], Spec]:
    """A fixed number, so that a request that is sent twice restarts the tasks once."""
    return lambda spec: spec | {"TaskTemplate": spec["TaskTemplate"] | {"ForceUpdate": number}}


def _update_service(client: Client, service_id: str, change: Callable[[Spec], Spec], *, replaces_tasks: bool) -> _Sent:
    """The spec is read together with its version, so that a concurrent deployment is not undone."""
    path = service_path(service_id)
    old_tasks = frozenset(task.id for task in call_with_retries(lambda: tasks_of(client, service_id)))

    def send() -> _Sent:
        view = client.get(path, ServiceView)
        spec = change(view.spec)
        if spec != view.spec:
            version = view.version.index
            response = client.post(f"{path}/update", ServiceUpdated, spec, version=version, keepNodes=replaces_tasks)
            output.warn(*(response.warnings or ()))
        return _Sent(service_id, spec, old_tasks, replaces_tasks)

    poll = Poll()
    for _ in range(TRIES - 1):
        try:
            return call_with_retries(send)
        except OutOfSequence:
            poll.pause()
    return call_with_retries(send)


def _wait_for_updates(client: Client, sent: Mapping[str, _Sent], args: argparse.Namespace, verb: str) -> str:
    """Raises InvalidArgument with the reason of each service that has failed, or is not ready in time."""
    if args.detach:
        return "submitted; shoal status shows the progress"
    changes = {
        name: Change(partial(_read_progress, client, update), monitor_s_of(update.spec))
        for name, update in sent.items()
    }
    with Display(sys.stdout) as display:
        failed, late = wait_for_changes(changes, Poll(args.timeout), display)
    if failed or late:
        what = f"not {verb}" if failed else f"not {verb} after {args.timeout} s; that continues in the background"
        raise InvalidArgument("\n".join([f"{what}:", *failed, *late]))
    return f"{verb} {', '.join(sent)}"


def _read_progress(client: Client, update: _Sent) -> Progress:
    view = client.get(service_path(update.id), ServiceView)
    stored = view.spec
    # A count holds whatever tasks a deployment brings meanwhile. A restart is over once another spec has replaced it.
    template = update.spec["TaskTemplate"] if update.replaces_tasks else stored["TaskTemplate"]
    change = ProgressRequest(template=template, old_tasks=sorted(update.old_tasks), sent=update.replaces_tasks)
    state = read_progress(client, update.id, change)
    if update.replaces_tasks:
        is_superseded = not is_same_template(template, stored["TaskTemplate"]) and state.phase is not Phase.ROLLING_BACK
    else:
        is_superseded = stored["Mode"] != update.spec["Mode"]
    if is_superseded and state.phase is not Phase.FAILED:
        return Progress(phase=Phase.FAILED, text="another command has changed it since")
    if view.stopped_at:
        text = f"is stopped, and gets the change with shoal start {stored['Name']}"
        return replace(state, text=text)
    if state.phase is not Phase.DONE:
        if not update.replaces_tasks and _waits_for_paused_update(client, view):
            text = "has the new count, but its update is paused, so old tasks stay. Roll it back, or deploy a fix"
            return Progress(phase=Phase.FAILED, text=text)
        return state
    report, tasks = read_state(client, update.id)
    leaving = {task.node_id for task in tasks if task.desired_state == "remove" and task.status.state == "running"}
    if report.running_tasks > report.desired_tasks or (leaving and leaving & nodes_that_report(client)):
        return replace(state, phase=Phase.WORKING, text=f"{state.text}, stopping the others", fresh=[])
    if leaving:
        return replace(state, text=f"{state.text}; tasks on a node that is down stop when it returns")
    return state


def _waits_for_paused_update(client: Client, view: ServiceView) -> bool:
    """Whether the service keeps a task of another version, which nothing replaces."""
    if not view.update_status or view.update_status.state not in ("paused", "rollback_paused"):
        return False
    kept = [task for task in tasks_of(client, view.id) if task.desired_state == "running"]
    if len({task.slot for task in kept}) > view.spec["Mode"]["Replicated"].get("Replicas", 1):
        return False  # the old tasks may be those that go
    return any(not is_same_template(view.spec["TaskTemplate"], task.spec) for task in kept)
