"""Which services of a restored site can start. Pure."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from api.rules.specs import constraints
from api.types.labels import AFTER
from api.types.objects import Service
from manager.cron import schedule as cron
from manager.scheduler.restoring import why_suspended
from manager.site import contents
from manager.site.objects import labelled_nodes
from manager.site.successors import Successors
from manager.store.view import View


class Outlook(NamedTuple):
    """As the fields of `SiteRestoreView`."""

    blocked: dict[str, str]
    starting: list[str]
    suspended: dict[str, str]


def predict_restore(old: View, new: View, successors: Successors, known: Mapping[str, str]) -> Outlook:
    """`known`: by name, the services that are blocked by their data or their builds."""
    begun, blocked = new.site_restore(), dict(known)
    # The first step of a restore gives the nodes their labels.
    pending_labels = successors.labels() if begun is None else {}
    nodes = labelled_nodes(new, pending_labels)
    specs = {}
    for service in contents.restored_services(old):
        present = new.get(Service, service.id)
        if present is not None:
            specs[service.id] = present.spec
        elif begun is None or not begun.imported:
            specs[service.id] = successors.spec(contents.proven_spec(old, service))
    for spec in specs.values():
        wanted = spec.task_template.placement.constraints if spec.task_template.placement is not None else []
        if not any(constraints.are_satisfied(constraints.parse(wanted), node) for node in nodes):
            blocked.setdefault(spec.name, f"no node meets its constraints {', '.join(wanted)}")
    services = [service for service in old.all(Service) if service.id in specs]
    for service in services:
        if AFTER not in specs[service.id].labels:
            continue
        for job in contents.dependencies_of(old, service):
            if contents.has_failed(old, job) and new.service_named(job.spec.name) is None:
                blocked.setdefault(service.spec.name, f"it waits for {job.spec.name}, which had failed. Deploy again")
    blocked = _with_dependents(old, services, blocked)
    reasons = {
        spec.name: why_suspended(spec, is_isolated=begun is None or service_id in begun.isolated)
        for service_id, spec in specs.items()
    }
    suspended = {name: reason for name, reason in reasons.items() if reason}
    starting = []
    for service in services:
        spec = specs[service.id]
        ends = spec.mode.is_job or cron.is_labelled(spec.labels) or contents.has_finished(old, service)
        if spec.name not in blocked and not ends:
            starting.append(spec.name)
    return Outlook(blocked, sorted(starting), _with_dependents(old, services, suspended))


def _with_dependents(old: View, services: Sequence[Service], reasons: Mapping[str, str]) -> dict[str, str]:
    """The reasons, and one for each service that waits for one of these services, in any number of steps."""
    all_reasons = dict(reasons)
    while True:
        count = len(all_reasons)
        for service in services:
            for dependency in contents.dependencies_of(old, service):
                if dependency.spec.name in all_reasons:
                    all_reasons.setdefault(service.spec.name, f"it waits for {dependency.spec.name}")
        if len(all_reasons) == count:
            return all_reasons
