"""What a revision contains, and which revisions are kept. Pure."""

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.specs.specdiff import with_same_run
from api.types.labels import SCALE, SCHEDULE, STACK_LABEL
from api.types.objects import Service, SwarmNetwork
from api.types.stacks import ONE_OFF_LABEL, Result, StackRevision
from api.types.swarm import ServiceMode, ServiceSpec
from base.clock import NS
from manager.httpproxy.routes import find_taken_hosts
from manager.spec import updatestatus
from manager.spec.specequal import specs_equal
from manager.store.tables import encode
from manager.store.view import View
from manager.updates import canary

KEPT: Final = 10
REVISION_BYTES_MAX: Final = 600_000
"""One transaction may write two revisions."""
TOTAL_BYTES_MAX: Final = 16_000_000
"""Of the stacks of each certificate, and of all others. Only the newest and the last good revision of each existing
stack may exceed it."""
REMOVED_STACK_NS: Final = 7 * 24 * 3600 * NS


def revisions_of_stack(view: View, stack: str) -> list[StackRevision]:
    """The oldest first."""
    return sorted(
        (revision for revision in view.all(StackRevision) if revision.stack == stack),
        key=lambda revision: revision.number,
    )


def services_of(view: View, stack: str) -> list[Service]:
    return [service for service in view.all(Service) if service.spec.labels.get(STACK_LABEL) == stack]


def present_specs(view: View, stack: str) -> list[ServiceSpec]:
    """The stack's services, as a revision stores them."""
    specs = (service.spec for service in services_of(view, stack))
    return [with_network_names(view, spec) for spec in specs if ONE_OFF_LABEL not in spec.labels]


def promoted_specs(view: View, stack: str) -> list[ServiceSpec]:
    """As `present_specs`, for the services whose canary waits: the specs that their other tasks have. Ports and most
    labels apply to a whole service at once, so these are the present ones."""
    waiting = [service for service in services_of(view, stack) if canary.promoted_spec(service) is not None]
    return [with_network_names(view, canary.as_promoted(service).spec) for service in waiting]


def taken_hosts(view: View, services: Sequence[Service], revision: StackRevision) -> list[str]:
    """Those that a rollback to the revision leaves out. A stack's certificate cannot see the services that have them.
    `services`: those of the stack."""
    return sorted({host for spec in revision.services for host in find_taken_hosts(view, services, spec)})


def waiting_canaries(view: View, stack: str) -> list[str]:
    return sorted(service.spec.name for service in services_of(view, stack) if canary.promoted_spec(service))


def list_failed_canaries(view: View, revision: StackRevision, *, is_last: bool) -> list[str]:
    """Returns `StackRevision.failed_canaries`. The services show them until the next revision stores them."""
    if not is_last:
        return revision.failed_canaries
    failed = set(revision.failed_canaries)
    for spec in revision.services:
        service = view.service_named(spec.name)
        if spec.name in revision.unpromoted and service is not None and service.update_status is not None:
            has_failed = bool(service.update_status.failure) and updatestatus.has_turned_back(service, revision.time)
            if has_failed and not _is_promoted(view, spec):
                failed.add(spec.name)
    return sorted(failed)


def unpromoted_by_revision(view: View, stack: str) -> dict[int, list[str]]:
    """For each revision, the services whose spec has run only as a canary. A promotion is no deployment, so it changes
    no revision: the services themselves show it, until the next revision begins and stores that."""
    revisions = revisions_of_stack(view, stack)
    names: dict[int, set[str]] = {revision.number: set() for revision in revisions}
    for revision in revisions:
        for spec in revision.services:
            if spec.name in revision.unpromoted and not _is_promoted(view, spec):
                names[revision.number].add(spec.name)
    for service in services_of(view, stack):
        for number in _unmarked_canaries(view, service, revisions):
            names[number].add(service.spec.name)
    return {number: sorted(service_names) for number, service_names in names.items()}


def _unmarked_canaries(view: View, service: Service, revisions: Sequence[StackRevision]) -> list[int]:
    """Release 0.3.1 recorded canaries without a mark. If it has recorded the one that waits, then the service has had
    only canaries since the revision with its promoted version."""
    if canary.promoted_spec(service) is None:
        return []
    name = service.spec.name
    numbers: list[int] = []
    for revision in reversed(revisions):
        if not revision.result.is_good:
            continue
        recorded = next((spec for spec in revision.services if spec.name == name), None)
        if recorded is None:
            break
        if _is_promoted(view, recorded):
            return numbers
        is_last = not numbers
        if is_last and (name in revision.unpromoted or not _has_template_of(view, recorded, service.spec)):
            break
        numbers.append(revision.number)
    return []  # a user may have promoted a version that no deployment has recorded


def _is_promoted(view: View, recorded: ServiceSpec) -> bool:
    service = view.service_named(recorded.name)
    if service is None:
        return False
    return _has_template_of(view, recorded, canary.promoted_spec(service) or service.spec)


def _has_template_of(view: View, recorded: ServiceSpec, stored: ServiceSpec) -> bool:
    named = with_network_names(view, stored)
    return specs_equal(_without_scale(named).task_template, _without_scale(recorded).task_template)


def with_network_names(view: View, spec: ServiceSpec) -> ServiceSpec:
    attachments = []
    for attachment in spec.task_template.networks:
        network = view.get(SwarmNetwork, attachment.target)
        if network is None:
            attachments.append(attachment)
        else:
            attachments.append(replace(attachment, target=network.spec.name))
    container = replace(spec.task_template.container_spec, secret_env={})  # follows from the labels
    return replace(spec, task_template=replace(spec.task_template, networks=attachments, container_spec=container))


def new_revision(stack: str, number: int, now: int, result: Result) -> StackRevision:
    return StackRevision(id=f"{stack}/{number}", stack=stack, number=number, time=now, result=result)


def with_services(revision: StackRevision, services: Sequence[ServiceSpec]) -> StackRevision:
    """Raises InvalidArgument if they are too large."""
    if (size := len(encode(services))) > REVISION_BYTES_MAX:
        raise InvalidArgument(
            f"the specs of {revision.stack} are too large for its history ({size} bytes, at most {REVISION_BYTES_MAX})"
        )
    return replace(revision, services=sorted(services, key=lambda spec: spec.name), size=size)


def is_unrecorded(services: Sequence[ServiceSpec], revisions: Sequence[StackRevision]) -> bool:
    """Whether other commands have created or changed the services, apart from restarts and the swarm's own
    scaling. What a failed deployment has left is not worth returning to."""
    if not services:
        return False
    if not revisions:
        return True
    last = revisions[-1]
    if not last.result.is_good:
        return False
    return not is_same_release(last.services, services)


def is_same_release(before: Sequence[ServiceSpec], after: Sequence[ServiceSpec]) -> bool:
    """Whether they differ at most by restarts, scheduled runs and the swarm's own scaling. A rollback undoes none of
    these, so a revision for them would make it do nothing."""
    return not changed_service_names(
        [_without_scale(spec) for spec in before], [_without_scale(spec) for spec in after]
    )


def _without_scale(spec: ServiceSpec) -> ServiceSpec:
    mode = ServiceMode() if SCALE in spec.labels or SCHEDULE in spec.labels else spec.mode
    return replace(spec, mode=mode, task_template=replace(spec.task_template, force_update=0))


def changed_service_names(before: Sequence[ServiceSpec], after: Sequence[ServiceSpec]) -> list[str]:
    old = {spec.name: spec for spec in before}
    now = {spec.name: spec for spec in after}
    updated = {name for name in old.keys() & now.keys() if with_same_run(old[name], now[name]) != now[name]}
    return sorted(updated | (old.keys() ^ now.keys()))


def existing_stacks(view: View) -> set[str]:
    return {service.spec.labels.get(STACK_LABEL, "") for service in view.all(Service)}


def kept_specs(view: View) -> Iterator[ServiceSpec]:
    """Those that a rollback can deploy. `docker stack rm` removes the networks and secrets that it would need."""
    if revisions := view.all(StackRevision):
        stacks = existing_stacks(view)
        yield from (spec for revision in revisions if revision.stack in stacks for spec in revision.services)


def find_expired(revisions: Sequence[StackRevision], existing: set[str], now: int) -> list[StackRevision]:
    """Those to remove. `existing`: the stacks that have services or a deployment."""
    stacks: dict[str, list[StackRevision]] = {}
    for revision in sorted(revisions, key=lambda revision: -revision.number):
        stacks.setdefault(revision.stack, []).append(revision)
    removed, optional, total = [], [], 0
    for stack, own in stacks.items():
        # The history of a removed stack stays for a time, in case the stack is deployed again.
        if stack not in existing and own[0].time < now - REMOVED_STACK_NS:
            removed += own
            continue
        # The newest revision describes the stack, and a rollback after failures needs the last good one.
        last_good = next((revision for revision in own if revision.result.is_good), own[0])
        needed = {own[0].number, last_good.number} if stack in existing else set()
        others = [revision for revision in own if revision.number not in needed]
        room = KEPT - len(needed)
        if own[0].result is Result.RUNNING:
            room += 1  # it may turn out to change nothing
        removed += others[room:]
        optional += others[:room]
        total += sum(revision.size for revision in own) - sum(revision.size for revision in others[room:])
    # Beyond the total size, removed stacks lose their revisions first, and then the oldest go.
    for revision in sorted(optional, key=lambda revision: (revision.stack in existing, revision.time, revision.number)):
        if total > TOTAL_BYTES_MAX:
            removed.append(revision)
            total -= revision.size
    return removed
