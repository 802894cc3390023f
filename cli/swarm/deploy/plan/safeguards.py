"""Applies the rule of `api.rules.stacks.rollbacks` to a whole stack, in which routes and data can move between
services. Pure."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from api.rules.labels import accesscontrol, backuplabels, httplabels
from api.rules.labels.accesscontrol import Loss
from api.rules.labels.httppolicy import FORWARD_AUTH
from api.rules.stacks import rollbacks
from api.types.labels import BACKUP
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.plan.replacement import shares_data, shares_route
from cli.swarm.deploy.plan.revert import has_same_tasks

_Shares = Callable[[ServiceSpec, ServiceSpec], bool]


def with_present_safeguards(specs: Sequence[ServiceSpec], present: Mapping[str, ServiceSpec]) -> list[ServiceSpec]:
    """The earlier specs of all services, with the protections and backup schedules that were added since."""
    earlier = {spec.name: spec for spec in specs}
    served = {host for spec in present.values() for host in httplabels.hosts_of(spec)}
    kept = []
    for spec in specs:
        changed = spec
        for holder in _find_holders(spec, earlier, present, shares_route):
            changed = accesscontrol.with_protection(
                changed, holder, lambda loss: _can_stay(loss, earlier, present), served
            )
        for holder in _find_holders(spec, earlier, present, shares_data):
            changed = backuplabels.with_schedule(changed, holder)
        kept.append(changed)
    return kept


def _find_holders(
    spec: ServiceSpec, earlier: Mapping[str, ServiceSpec], present: Mapping[str, ServiceSpec], shares: _Shares
) -> list[ServiceSpec]:
    """The present services that give a route or data back to `spec`, as after a rename. Its own present spec comes
    last, and so wins."""
    holders = []
    for name, other in sorted(present.items()):
        keeps_sharing = name in earlier and shares(spec, earlier[name])
        if name != spec.name and shares(spec, other) and not keeps_sharing:
            holders.append(other)
    if spec.name in present:
        holders.append(present[spec.name])
    return holders


def _can_stay(loss: Loss, earlier: Mapping[str, ServiceSpec], present: Mapping[str, ServiceSpec]) -> bool:
    """A `forward-auth` depends on its login service. Without that service and its route, it would refuse every
    visitor. If that service returns to an earlier version, the path and the headers that the route had then are the
    ones that fit."""
    login = loss.present.policy.forward_auth
    if loss.option != FORWARD_AUTH or login is None:
        return True
    name = next((name for name in present if name.lower() == login.service), None)
    if name is None:  # it belongs to another stack
        return True
    if name not in earlier or not httplabels.routes(earlier[name].labels):
        return False
    return loss.other.policy.forward_auth is None or has_same_tasks(earlier[name], present[name])


def list_lost_protections(
    specs: Sequence[ServiceSpec], present: Mapping[str, ServiceSpec], *, with_other_passwords: bool = True
) -> list[str]:
    """A clause for each protection that these specs of the whole stack remove or loosen."""
    earlier = {spec.name: spec for spec in specs}
    clauses = []
    for spec in specs:
        for holder in _find_holders(spec, earlier, present, shares_route):
            losses = accesscontrol.find_losses(holder.labels, spec.labels)
            counted = [loss for loss in losses if with_other_passwords or not loss.is_other_file]
            clauses += [f"the {loss.option} access rule of {loss.url}" for loss in counted]
    return list(dict.fromkeys(clauses))


def list_kept(specs: Sequence[ServiceSpec], present: Mapping[str, ServiceSpec]) -> list[str]:
    """A clause for each safeguard that these earlier specs would remove or replace, and that a rollback keeps."""
    kept_specs = with_present_safeguards(specs, present)
    clauses = list_lost_protections(specs, {spec.name: spec for spec in kept_specs})
    for spec, kept in zip(specs, kept_specs, strict=True):
        if _select_backup_labels(spec) != _select_backup_labels(kept):
            what = "the present backup settings" if BACKUP in spec.labels else "the backup schedule"
            clauses.append(f"{what} of {spec.name}")
    return clauses


def _select_backup_labels(spec: ServiceSpec) -> dict[str, str]:
    return {name: value for name, value in spec.labels.items() if backuplabels.is_backup_label(name)}


def without_taken_hosts(
    specs: Iterable[ServiceSpec], taken: Collection[str], present: Iterable[ServiceSpec]
) -> tuple[list[ServiceSpec], list[str]]:
    """The earlier specs without the host names that other stacks have now, and notes."""
    by_name = {spec.name: spec for spec in present}
    changed, notes = [], []
    for spec in specs:
        changed.append(rollbacks.without_hosts(spec, taken, by_name.get(spec.name)))
        if lost := sorted(httplabels.hosts_of(spec) - httplabels.hosts_of(changed[-1])):
            cause = ", ".join(sorted(httplabels.hosts_of(spec) & set(taken)))
            notes.append(
                f"{spec.name}: does not get {', '.join(lost)} back, because a service outside this stack has {cause}"
            )
    return changed, notes
