"""A task starts only on the data that its record names, unless the user names other data. Pure."""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from msgspec.structs import replace

from api.types.dataplan import RefusalCode
from api.types.datarecords import SLOT, DataRecord, Grant, RecordedMount
from api.types.mountsharing import is_local_volume, overlap
from api.types.volumesets import VolumeSet
from manager.data import records
from manager.data.places import is_path, of_slot, places_of, replicas_of, shown, slots_of
from manager.data.plan import copies
from manager.data.plan.state import Plan, Planned
from manager.labels.definitions import stays_with_data


class _Earlier(NamedTuple):
    """The recorded data that a mount continues."""

    service: str
    mount: RecordedMount
    is_certain: bool = True
    """Otherwise another program had it at this path."""
    needs_consent: bool = True


def check(plan: Plan) -> None:
    """Also gives each service's record the mounts that the deployment accepts."""
    in_use = {name for service in plan.services for name in plan.written_by(service.spec, service.replicas)}
    for other in plan.others:
        if records.stack_of(other.spec) == plan.stack and (spec := plan.spec_after(other)) is not None:
            in_use |= plan.written_by(spec, replicas_of(spec))
    for service in plan.services:
        accepted, continued, until_it_runs = [], [], []
        for mount in records.mounts_of(service.spec):
            earlier = _earlier(plan, service, mount, in_use)
            if earlier is not None:
                _compare(plan, service, mount, _newest_data(plan, service, mount, earlier))
                continued.append(earlier.mount)
            accepted.append(_accepted(plan, service, mount, earlier))
            has_changed = earlier is not None and earlier.mount.place in accepted[-1].left
            until_it_runs.append(
                replace(earlier.mount, target=mount.target) if earlier and has_changed else accepted[-1]
            )
        _note_other_changes(plan, service, continued, in_use)
        _check_new_volumes(plan, service)
        _check_node(plan, service)
        service.record = replace(service.record, accepted=accepted)
        if service.before is None:  # if it fails, its predecessor returns to data that was not left
            service.record = _as_successor(plan, service, replace(service.record, mounts=until_it_runs))


def _as_successor(plan: Plan, service: Planned, record: DataRecord) -> DataRecord:
    """A renamed service keeps the host name of its predecessor, and its grants, whichever partner has recorded them."""
    name = plan.result.replaces.get(service.name)
    if name is None:
        return record
    grants = [*record.grants, *plan.records[name].grants]
    for other in plan.others:
        theirs = records.record_of(other).grants
        grants += [Grant(place=grant.place, service=other.spec.name) for grant in theirs if grant.service == name]
    # Within the stack, only the file declares sharing.
    grants = [grant for grant in grants if grant.service not in plan.records]
    return replace(record, grants=grants, hostname=plan.records[name].hostname)


def _accepted(plan: Plan, service: Planned, mount: RecordedMount, earlier: _Earlier | None) -> RecordedMount:
    if earlier is None or not earlier.is_certain:
        return mount
    if earlier.service != service.name and not _keeps(plan, earlier.service, earlier.mount):
        plan.result.replaces[service.name] = earlier.service
    return records.continued(mount, earlier.mount)


def _keeps(plan: Plan, name: str, mount: RecordedMount) -> bool:
    """Whether a present service still mounts it after the deployment."""
    present = plan.view.service_named(name)
    spec = plan.spec_after(present) if present is not None else None
    return spec is not None and any(place.name == mount.place for place in places_of(spec))


def _is_given_up(plan: Plan, mount: RecordedMount, replicas: int, in_use: Collection[str]) -> bool:
    return any(name not in in_use for name in plan.identities(mount.place, replicas))


def _earlier(plan: Plan, service: Planned, mount: RecordedMount, in_use: Collection[str]) -> _Earlier | None:
    """Stored facts decide first: the same data, data that was left, or the service's own at that path."""
    own_identities = plan.identities(mount.place, service.replicas)
    # The data of a removed service with this name may have gone on under another one.
    still_written = plan.written_by(service.spec, service.replicas) if service.before is not None else in_use
    names = list(plan.records)
    if service.before is not None and service.name in plan.records:
        names.insert(0, service.name)
        own = plan.records[service.name].mounts
        # The path decides, also if the service keeps the earlier data at another one, as for a major upgrade.
        is_elsewhere = any(records.is_same(other.place, mount.place) for other in own)
        for earlier in own:
            if earlier.target == mount.target and (mount.place in earlier.left or not is_elsewhere):
                return _Earlier(service.name, earlier)
    for name in names:
        mounts = plan.records[name].mounts
        for earlier in mounts:
            if not own_identities.isdisjoint(plan.identities(earlier.place, plan.records[name].replicas)):
                return _Earlier(name, earlier)
        for earlier in sorted(mounts, key=lambda other: other.target != mount.target):
            is_own = name == service.name and overlap(earlier.target, mount.target)
            if is_own and _is_given_up(plan, earlier, 1, still_written):
                return _Earlier(name, earlier)
            if mount.place in earlier.left and _is_given_up(plan, earlier, 1, in_use):
                return _Earlier(name, earlier)
    return _guess_of_rename(plan, service, mount, in_use) or _only_data(plan, service, in_use)


def _only_data(plan: Plan, service: Planned, in_use: Collection[str]) -> _Earlier | None:
    """A service that replaces its only mount leaves that data at any path, as when another image keeps it elsewhere."""
    recorded = service.record.mounts
    if len(recorded) == len(records.mounts_of(service.spec)) == 1 and _is_given_up(plan, recorded[0], 1, in_use):
        # The new mount may have another purpose, so only the way back is refused.
        return _Earlier(service.name, recorded[0], needs_consent=False)
    return None


def _guess_of_rename(plan: Plan, service: Planned, mount: RecordedMount, in_use: Collection[str]) -> _Earlier | None:
    """The one guess, because Compose gives a service no identity: a new mount continues the data that another service
    with the same image gives up at that path. The plan shows it, and the revision stores it."""
    last = records.last_deployment(plan.view, plan.stack)
    recent = {spec.name for spec in (last.services if last is not None else ())}
    candidates = []
    for name, record in plan.records.items():
        is_recent = name in recent or plan.view.service_named(name) is not None
        for earlier in record.mounts:
            # A deployment that has removed a service has ended it. An anonymous volume has no name to say otherwise.
            counts = is_recent or (earlier.is_anonymous and mount.is_anonymous)
            is_at_path = name != service.name and overlap(earlier.target, mount.target)
            if not counts or not is_at_path or _keeps(plan, name, earlier):
                continue
            if _is_given_up(plan, earlier, min(record.replicas, service.replicas), in_use):
                candidates.append(_Earlier(name, earlier, record.image == records.image_of(service.spec)))
    return min(candidates, key=lambda earlier: not earlier.is_certain, default=None)


def _newest_data(plan: Plan, service: Planned, mount: RecordedMount, earlier: _Earlier) -> _Earlier:
    """For a return to a place that was left: the newest one since then that may have data."""
    left = earlier.mount.left
    if mount.place not in left:
        return earlier
    later: list[str] = []
    for place in (earlier.mount.place, *left[: left.index(mount.place)]):
        names = {of_slot(place, slot) for slot in slots_of(service.replicas)}
        if any(plan.has_data(name) or copies.silent_nodes(plan, name) for name in names):
            return earlier._replace(mount=replace(earlier.mount, place=place))
        later += names
    # Only volumes that were seen count as empty. A lost one that was created again does not.
    lost = {name for volume_set in plan.view.all(VolumeSet) for name in volume_set.missing}
    if lost.isdisjoint(later) and all(map(plan.copies, later)):
        plan.result.harmless.append(of_slot(mount.place, 1))
    return earlier


def _compare(plan: Plan, service: Planned, mount: RecordedMount, earlier: _Earlier) -> None:
    present = plan.view.service_named(earlier.service)
    had = slots_of(replicas_of(present.spec) if present is not None else plan.records[earlier.service].replicas)
    for slot in slots_of(service.replicas or len(had)):
        old, new = of_slot(earlier.mount.place, slot), of_slot(mount.place, slot)
        # A replica that does not exist now can have left data only under a name of its own.
        may_have_data = plan.has_data(old) or bool(copies.silent_nodes(plan, old))
        had_data = may_have_data and (slot in had or SLOT in earlier.mount.place)
        if had_data and plan.identity(old) != plan.identity(new):
            of_others = plan.identity(new) in plan.identities(earlier.mount.place, len(had))
            if _judge(plan, service, mount, earlier, slot, of_others=of_others):
                return  # the remedy covers all replicas


def _judge(
    plan: Plan, service: Planned, mount: RecordedMount, earlier: _Earlier, slot: int, *, of_others: bool
) -> bool:
    """A replica gets other data than it has. Returns whether that is refused without the user's consent."""
    old, new = of_slot(earlier.mount.place, slot), of_slot(mount.place, slot)
    whose = "its data" if earlier.service == service.name else f"the data of {earlier.service}"
    text = f"{whose} is in {shown(old)}, but it would mount {shown(new)}"
    if not earlier.is_certain or not earlier.needs_consent:
        plan.warn(service, text)
        return False
    plan.result.lines.append(f"change the data of {service.name} at {mount.target}: {old} -> {new}")
    is_accepted = any(mount.place == accepted.place for accepted in service.record.accepted or ())
    is_mounted = service.before is not None and mount in records.mounts_of(service.before.spec)
    if (is_accepted and is_mounted) or plan.request.is_restore:
        return False  # the user has named it before, or its version has just failed
    # Directories often hold a release's files, to which a rollback is meant to return.
    has_left = not is_path(new) if plan.request.is_rollback else mount.place in earlier.mount.left
    code = RefusalCode.MISSING_DATA
    if not plan.copies(new):
        why = "is empty" if plan.has_data(old) else "may be empty, because the node with its data did not respond"
    elif has_left:
        why, code = "lacks what was written since", RefusalCode.LEFT_DATA
    elif of_others:
        why = "belongs to another replica"
    elif mount.is_anonymous:
        why = "the file does not name"
    else:
        # To create the new volume beforehand is the choice to use it.
        if not plan.has_data(new):
            plan.warn(service, f"{text}, which is empty")
        elif mount.place in earlier.mount.left:  # a directory, in a rollback
            plan.warn(service, f"{text}, which lacks what was written since")
        return False
    remedy = _remedy(plan, earlier.mount, old, new)
    plan.risk([service], f"{text}, which {why}. {remedy}", places=[of_slot(mount.place, 1), new, old], code=code)
    return True


def _remedy(plan: Plan, earlier: RecordedMount, old: str, new: str) -> str:
    name = f'"{earlier.place}"' if SLOT in earlier.place else old  # YAML needs quotes around a template
    if plan.request.is_rollback:
        return f"To keep the data, deploy the earlier version from a Compose file that mounts {shown(earlier.place)}"
    if earlier.is_anonymous:
        return f"To keep the data, mount an external volume with name: {name}"
    if is_path(old) or is_path(new):
        return f"To keep the data, mount {shown(earlier.place)} again, or stop the service and move the files"
    return f"To keep the data, give the volume name: {name} in the file"


def _note_other_changes(
    plan: Plan, service: Planned, continued: Collection[RecordedMount], in_use: Collection[str]
) -> None:
    if service.before is None:
        return
    present = records.mounts_of(service.before.spec)
    for earlier in service.record.mounts:
        old = of_slot(earlier.place, 1)
        if not plan.has_data(old) or not any(mount.place == earlier.place for mount in present):
            continue
        if earlier not in continued and _is_given_up(plan, earlier, 1, in_use):
            plan.warn(service, f"no longer writes to {shown(old)}, which keeps the data of {earlier.target}")
        for mount in records.mounts_of(service.spec):
            if mount.is_anonymous and mount not in present and earlier.target.startswith(f"{mount.target}/"):
                plan.warn(
                    service,
                    f"gets an empty volume at {mount.target}, above its data in {shown(old)}. If the new image keeps "
                    f"its files there, it starts without that data",
                )


def _check_node(plan: Plan, service: Planned) -> None:
    """A `docker` command may have removed the label that keeps a service with its data. A deployment that adds it again
    would end the fault about that, and keep the service on the wrong copy."""
    before = service.before
    if before is None or not service.record.is_from_file or len(before.slots) != 1:
        return
    if stays_with_data(before.spec.labels) or not stays_with_data(service.spec.labels):
        return
    (slot,) = before.slots.values()
    for name, nodes in slot.left_volumes.items():
        if nodes and name in copies.volumes(service):
            old = plan.node_names(nodes[:1])
            text = f"it has started on {plan.node_names([slot.home])} without the data that volume {name} has on {old}"
            remedy = f"To return to that data, deploy with the flag, and run shoal volume adopt {service.name} {old}"
            plan.risk([service], text, remedy, places=[name])


def _check_new_volumes(plan: Plan, service: Planned) -> None:
    before = service.before.spec if service.before is not None else None
    mounted = {mount.source for mount in before.task_template.container_spec.mounts} if before is not None else set()
    returns = plan.request.is_rollback and before is None and service.replicas > 0 and not service.spec.mode.is_job
    for place in service.places:
        if not is_local_volume(place.mount) or place.mount.source in mounted or is_path(place.name):
            continue
        for name in sorted({of_slot(place.name, slot) for slot in slots_of(service.replicas)}):
            rows, texts = plan.copies(name), []
            if not rows and place.mount.source in service.given.external_volumes:
                texts.append(f"no node has the external volume {name}. Create it with docker volume create")
            elif not rows and returns and not place.mount.read_only:
                texts.append(f"no node has its volume {name} any more. Restore it with shoal volume restore")
            if not place.mount.read_only:
                texts += [
                    f"container {container} on {row.node} still writes to volume {name}. Stop it first"
                    for row in rows
                    for container in row.writers
                ]
            for text in texts:
                plan.risk([service], text, places=[name])
