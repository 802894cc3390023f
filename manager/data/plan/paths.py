"""A path can also get other data without another source: when a service drops a mount, or adds one below another. Pure.

`changes.py` has the mounts that take the place of a recorded one.
"""

import posixpath
from collections.abc import Collection, Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.types.datarecords import RecordedMount
from api.types.labels import DISPOSABLE
from api.types.mountsharing import is_adopted
from api.types.swarm import ServiceSpec
from manager.data import records
from manager.data.mountindex import MountIndex
from manager.data.places import describe_place, is_path, name_for_slot
from manager.data.plan import copies, datacopy, subpaths
from manager.data.plan.state import Plan, Planned
from manager.labels import disposable

_CONFIGURATION_ENDINGS: Final = (".conf", ".cfg", ".cnf", ".ini", ".toml", ".yaml", ".yml", ".properties", "/Caddyfile")


class Nesting(NamedTuple):
    """A mount that a service adds or drops, and the mount around it."""

    inner: RecordedMount
    outer: RecordedMount

    @property
    def subdirectory(self) -> str:
        """Where the files of the inner path are without the inner mount."""
        relative = posixpath.relpath(self.inner.target, self.outer.target)
        return posixpath.join(name_for_slot(self.outer.place, 1), self.outer.subpath or "", relative)


def subdirectories_to_survey(plan: Plan) -> list[str]:
    """Return those about which the nodes must be asked. Each begins with the name of a volume, or is a path."""
    nestings = [
        nesting
        for service in plan.services
        for nesting in (*_find_added_nestings(plan, service), *_find_dropped_nestings(plan, service))
    ]
    return sorted({nesting.subdirectory for nesting in nestings} | subpaths.subdirectories_to_survey(plan))


def _earlier_mounts(plan: Plan, service: Planned) -> list[RecordedMount]:
    """Return the service's mounts so far. A renamed service has those of its predecessor."""
    if service.before is not None:
        mounted = records.mounts_of(service.before.spec, service.record.mounts)
        present = {(mount.target, mount.place) for mount in mounted}
        return [mount for mount in service.record.mounts if (mount.target, mount.place) in present]
    name = _earlier_name(plan, service)
    return plan.last_mounts_of(name) if name in plan.records else []


def _earlier_name(plan: Plan, service: Planned) -> str:
    """Return the name of the leaving service with the same image that a new one replaces, or else its own."""
    return next(iter(_replaced_services(plan, service)), service.name)


def _replaced_services(plan: Plan, service: Planned) -> list[str]:
    """Return the leaving services with the same image that a new one may replace."""
    if service.before is not None:
        return []
    leaving = [name for name in plan.request.leaving if plan.has_same_image(name, service.spec)]
    owners = [name for mount in service.mounts for name in plan.owners_of(mount.place) if name in leaving]
    if owners:
        return owners[:1]
    if service.record.mounts:
        return []
    # No volume connects the two if the same edit has changed both the volume and its path.
    return [name for name in leaving if _find_unclaimed_mounts(plan, name) and not _is_unrelated(plan, name, service)]


def _find_unclaimed_mounts(plan: Plan, name: str) -> list[RecordedMount]:
    """Return the mounts of a leaving service that no successor takes over."""
    return [mount for mount in plan.last_mounts_of(name) if not plan.is_taken_over(name, mount)]


def _is_unrelated(plan: Plan, name: str, service: Planned) -> bool:
    """Return whether the leaving service `name` runs another command, as the workers of one application's build do.

    That is not enough for other images or for guarded data, because an edit may also change the options of a database.
    """
    return plan.is_unguarded_build(name, service.spec) and not plan.has_same_command(name, service.spec)


def _find_added_nestings(plan: Plan, service: Planned) -> Iterator[Nesting]:
    earlier = MountIndex(_earlier_mounts(plan, service))
    # These paths have had a mount already, which a record does not have: for example an unnamed volume.
    covered = _mount_targets_of(service.before.spec) if service.before is not None else set()
    covered |= {place.target for place in service.places if is_adopted(place.mount)}
    for mount in service.mounts:
        is_new = earlier.at(mount.target) is None and mount.target not in covered
        if is_new and (outer := earlier.find_above(mount.target)) is not None:
            yield Nesting(mount, outer)


def _find_dropped_nestings(plan: Plan, service: Planned) -> Iterator[Nesting]:
    mounts = MountIndex(service.mounts)
    covered = _mount_targets_of(service.spec)
    for earlier in _find_unmounted(plan, service):
        # A bind mount within a volume is usually a configuration file.
        is_uncovered = earlier.target not in covered and not is_path(earlier.place)
        if is_uncovered and (outer := mounts.find_above(earlier.target)) is not None:
            yield Nesting(earlier, outer)


def _find_moved(plan: Plan, service: Planned) -> Iterator[Nesting]:
    """Yield the mounts whose data moves to another path, while a new mount of other data covers the earlier path."""
    earlier_mounts = _earlier_mounts(plan, service)
    covered = _mount_targets_of(service.spec)
    unmounted = {mount.target for mount in _find_unmounted(plan, service)}
    added = MountIndex(_find_new_mounts(plan, service))
    for earlier in earlier_mounts:
        if earlier.target in covered or earlier.target in unmounted:
            continue
        outer = added.find_above(earlier.target)
        if outer is not None and plan.identities_of(outer.place, 1) != plan.identities_of(earlier.place, 1):
            yield Nesting(earlier, outer)


def _find_new_mounts(plan: Plan, service: Planned) -> list[RecordedMount]:
    """Return the mounts at paths that had none. Unlike a record, this includes all read-only ones."""
    earlier = plan.earlier_spec(_earlier_name(plan, service))
    known = _mount_targets_of(earlier) if earlier is not None else set()
    return [
        RecordedMount(target=place.target, place=place.name, subpath=place.subpath)
        for place in service.places
        if place.is_local and place.target not in known
    ]


def _mount_targets_of(spec: ServiceSpec) -> set[str]:
    return {posixpath.normpath(mount.target) for mount in spec.task_template.container_spec.mounts}


def _file_targets(spec: ServiceSpec) -> set[str]:
    """Return the paths of its configs and secrets."""
    container = spec.task_template.container_spec
    paths = [posixpath.join("/", config.file.name) for config in container.configs if config.file is not None]
    paths += [posixpath.join("/run/secrets", secret.file.name) for secret in container.secrets if secret.file]
    return set(map(posixpath.normpath, paths))


def _find_unmounted(plan: Plan, service: Planned) -> list[RecordedMount]:
    """Return the earlier mounts whose data the service no longer has at any path, not even read-only."""
    mounted = {plan.identity(name_for_slot(place.name, 1)) for place in service.places}
    return [
        mount for mount in _earlier_mounts(plan, service) if plan.identity(name_for_slot(mount.place, 1)) not in mounted
    ]


def check(
    plan: Plan, service: Planned, new: Sequence[RecordedMount], continued: Collection[str]
) -> RecordedMount | None:
    """Return the one of `new` that takes the place of the dropped mounts, with those as the places that it has left.

    Args:
        new: the mounts that continue no recorded data.
        continued: the recorded places that the other mounts continue.
    """
    dropped = [mount for mount in _find_unmounted(plan, service) if mount.place not in continued]
    name = _earlier_name(plan, service)
    if service.before is None and name == service.name:
        # The record is that of a removed service with this name, whose data may have gone on under another one.
        dropped = [mount for mount in dropped if plan.is_given_up(mount)]
    dropped = _without_dispensable(plan, service, [mount for mount in dropped if not plan.is_taken_over(name, mount)])
    had = service.earlier_places | {name_for_slot(mount.place, 1) for mount in _earlier_mounts(plan, service)}
    gained = [mount for mount in service.mounts if name_for_slot(mount.place, 1) not in had]
    new_targets = {mount.target for mount in new}
    if not plan.request.is_restore:
        # The record of a path that was dropped earlier does not cover what the mount around it has got since.
        recorded = {mount.target for mount in plan.records.get(name, service.record).mounts}
        _check_hidden_files(plan, service, new_targets | recorded)
        _check_dropped(plan, service, dropped, gained)
        _check_moved(plan, service)
        if not plan.request.is_rollback:
            _check_shifted(plan, service)
            _check_second_paths(plan, service)
    # Data to which another service goes on writing does not become outdated.
    dropped = [mount for mount in dropped if plan.is_given_up(mount)]
    successor = next((mount for mount in gained if mount.target in new_targets), None)
    # The transaction that stores this cannot ask the nodes, so it must not depend on what they have.
    is_only_data = name == service.name and len(_earlier_mounts(plan, service)) == len(service.mounts) == 1
    is_named = plan.is_named([name_for_slot(mount.place, 1) for mount in (*gained, *dropped)])
    if successor is None or not dropped or not (is_only_data or is_named):
        return None
    left = [place for earlier in dropped for place in (earlier.place, *earlier.left)]
    return records.continue_mount(successor, replace(successor, left=left))


def _without_dispensable(plan: Plan, service: Planned, dropped: Sequence[RecordedMount]) -> list[RecordedMount]:
    """Return the dropped mounts without disposable data, and without the files that a config or a secret replaces."""
    # The label in the new file is about the new mounts.
    present = plan.view.service_named(_earlier_name(plan, service))
    labels = present.spec.labels if present is not None else {}
    files = _file_targets(service.spec)
    return [
        mount
        for mount in dropped
        if not disposable.covers_path(labels, mount.target)
        if not (is_path(mount.place) and mount.target in files)
    ]


def _check_hidden_files(plan: Plan, service: Planned, new_targets: Collection[str]) -> None:
    for nesting in _find_added_nestings(plan, service):
        mount = nesting.inner
        name = name_for_slot(mount.place, 1)
        # `changes.py` has judged a mount that takes the place of the one around it.
        is_judged = mount.target not in new_targets and not service.has_mount(nesting.outer)
        # The volume of an earlier revision lacks what the service has written to the mount around it since.
        is_outdated = plan.request.is_rollback and not is_path(name) and mount.place != nesting.outer.place
        is_prepared = plan.has_data(name) and not mount.is_anonymous and not is_outdated
        if is_judged or is_prepared or disposable.covers_path(service.spec.labels, mount.target):
            continue
        if plan.has_data(nesting.subdirectory):
            text = f"its files at {mount.target} are in {describe_place(name_for_slot(nesting.outer.place, 1))}"
            remedy = f"To keep them, move the files into a volume, and mount that at {mount.target}"
            text += f", but it would mount {describe_place(name)} over them"
            advice = datacopy.Advice(remedies=(remedy,))
            if not plan.has_data(name) and not plan.request.is_rollback:
                advice = datacopy.advise_copy(plan, service, nesting.outer, mount, needs_flag=mount.is_anonymous)
            plan.refuse_unless_allowed([service], text, *advice.remedies, places=[name], copy=advice.copy)
        elif copies.silent_nodes(plan, name_for_slot(nesting.outer.place, 1)):
            text = (
                f"{describe_place(name)} may hide files at {mount.target}, because the node with its data "
                "did not respond"
            )
            plan.refuse_unless_allowed([service], text, places=[name])


def _advice_to_choose(plan: Plan, service: Planned) -> str:
    """Return it if the service may replace one of several."""
    names = _replaced_services(plan, service)
    if len(names) < 2 or plan.request.is_rollback:
        return ""
    options = [(name, mount) for name in names for mount in _find_unclaimed_mounts(plan, name)]
    return copies.advise_choosing_predecessor(options)


def _check_moved(plan: Plan, service: Planned) -> None:
    """The program may still look at the earlier path, and would take the new mount for its data."""
    moved = {nesting.inner.target: nesting for nesting in _find_moved(plan, service)}
    for earlier in _without_dispensable(plan, service, [nesting.inner for nesting in moved.values()]):
        old, new = name_for_slot(earlier.place, 1), name_for_slot(moved[earlier.target].outer.place, 1)
        # Files that the user has put there are a choice. Those of a revision are outdated, except between directories.
        is_chosen = is_path(old) and is_path(new) if plan.request.is_rollback else not plan.owners_of(new)
        if not (is_chosen and plan.has_data(new)) and copies.may_have_data(plan, old):
            text = (
                f"its data at {earlier.target} is in {describe_place(old)}, but that path would be in "
                f"{describe_place(new)}"
            )
            _refuse_replacement(
                plan, service, text, copies.advise_keeping_mount(plan, earlier), earlier, moved[earlier.target].outer
            )


def _check_shifted(plan: Plan, service: Planned) -> None:
    """A volume may move, because a new image may look elsewhere. But one level up or down, the earlier path still
    exists and has other files, so a database sets up new ones there."""
    mounts = MountIndex(service.mounts)
    present = records.mounts_of(service.before.spec, service.mounts) if service.before is not None else []
    recorded = plan.records.get(_earlier_name(plan, service), service.record).mounts
    # `changes.py` compares the data at a recorded path, and an earlier deployment has accepted a present one.
    judged = {mount.target for mount in recorded} | {mount.target for mount in present if service.has_mount(mount)}
    for earlier in _without_dispensable(plan, service, recorded):
        mount = mounts.find_overlapping(earlier.target) if mounts.at(earlier.target) is None else None
        if mount is None or mount.target in judged or (mount.subpath or "") != (earlier.subpath or ""):
            continue
        name = name_for_slot(mount.place, 1)
        if records.is_same(mount.place, earlier.place) and copies.may_have_data(plan, name):
            text = (
                f"the files of {describe_place(name)} would move from {earlier.target} to {mount.target}, where the "
                "program may not find them"
            )
            remedy = (
                f"To keep their paths, mount a volume with a new name at {mount.target}: the refusal then has the "
                "commands that copy them"
            )
            way_out = copies.advise_keeping_mount(plan, earlier)
            plan.refuse_unless_allowed([service], text, remedy, way_out=way_out, places=[name])


def _refuse_replacement(
    plan: Plan, service: Planned, text: str, way_out: str, earlier: RecordedMount, mount: RecordedMount
) -> None:
    """The program may take the place of `mount` for its data."""
    old, new = name_for_slot(earlier.place, 1), name_for_slot(mount.place, 1)
    advice = datacopy.Advice()
    if plan.has_data(new):
        advice = datacopy.advise_new_volume(plan, mount)
    elif not _advice_to_choose(plan, service):
        needs_flag = bool(plan.owners_of(new)) or not _covers(MountIndex([mount]), earlier.target)
        advice = datacopy.advise_copy(plan, service, earlier, mount, needs_flag=needs_flag)
    plan.refuse_unless_allowed([service], text, *advice.remedies, way_out=way_out, places=[new, old], copy=advice.copy)


def _belongs_to_another_service(plan: Plan, service: Planned, mount: RecordedMount) -> bool:
    """Return whether a present service has filled this place for itself, so that it is no copy by the user."""
    owners = [name for name in plan.owners_of(mount.place) if name != service.name and plan.view.service_named(name)]
    return any(not copies.is_job(plan, name) for name in owners)


def _check_dropped(
    plan: Plan, service: Planned, dropped: Sequence[RecordedMount], gained: Sequence[RecordedMount]
) -> None:
    dropped = [mount for mount in dropped if copies.may_have_data(plan, name_for_slot(mount.place, 1))]
    if not dropped:
        return
    # A mount at an unrelated path stands for dropped data only if it can stand for no other. Otherwise a copy would
    # mix the files of two mounts, and its name would give up data that the user has not meant.
    others = MountIndex(mount for mount in _find_unmounted(plan, service) if mount not in dropped)
    heirs = [mount for mount in gained if len(dropped) == 1 and others.find_overlapping(mount.target) is None]
    nestings = {nesting.inner.target: nesting for nesting in _find_dropped_nestings(plan, service)}
    empty = next((mount for mount in gained if not plan.has_data(name_for_slot(mount.place, 1))), None)
    foreign = next((mount for mount in gained if _belongs_to_another_service(plan, service, mount)), None)
    added = MountIndex(
        mount
        for mount in _find_new_mounts(plan, service)
        if not plan.has_data(name_for_slot(mount.place, 1)) or _belongs_to_another_service(plan, service, mount)
    )
    new_mounts = MountIndex(_find_new_mounts(plan, service))
    is_rollback = plan.request.is_rollback
    is_new = service.before is None and _earlier_name(plan, service) == service.name
    for earlier in dropped:
        old = name_for_slot(earlier.place, 1)
        nesting = nestings.get(earlier.target)
        text = f"its data at {earlier.target} is in {describe_place(old)}"
        remedy = _advice_to_choose(plan, service) or copies.advise_keeping_mount(plan, earlier)
        overlapping = added.find_overlapping(earlier.target)
        substitute = overlapping or empty or (foreign if plan.is_given_up(earlier) else None)
        if nesting is not None and not plan.has_data(nesting.subdirectory):
            outer = describe_place(name_for_slot(nesting.outer.place, 1))
            text += f", but it would get an empty directory of {outer}"
            advice = datacopy.advise_copy(plan, service, earlier, nesting.outer)
            plan.refuse_unless_allowed(
                [service], text, *advice.remedies, way_out=remedy, places=[old], copy=advice.copy
            )
        elif nesting is None and substitute is not None:
            new = name_for_slot(substitute.place, 1)
            why = "is the data of another service" if plan.has_data(new) else copies.describe_emptiness(plan, old)
            text += f", but it would mount {describe_place(new)} at {substitute.target} instead, which {why}"
            if overlapping is not None or substitute in heirs:
                _refuse_replacement(plan, service, text, remedy, earlier, substitute)
            else:
                plan.refuse_unless_allowed([service], text, way_out=remedy, places=[old])
        elif is_new or not plan.is_given_up(earlier):
            continue
        elif not (nesting or _covers(new_mounts, earlier.target) or _is_configuration(earlier) or is_rollback):
            _refuse_unmounted(plan, service, earlier, heirs)
        elif plan.has_data(old):
            plan.warn(service, f"no longer writes to {describe_place(old)}, which keeps the data of {earlier.target}")


def _is_configuration(mount: RecordedMount) -> bool:
    """By its name, because a single file may also be data, such as that of SQLite or `acme.json`."""
    return is_path(mount.place) and mount.target.endswith(_CONFIGURATION_ENDINGS)


def _covers(mounts: MountIndex, target: str) -> bool:
    """Only a mount at or above a path can be the user's copy of its files. Any other may be a configuration."""
    return (mounts.at(target) or mounts.find_above(target)) is not None


def _check_second_paths(plan: Plan, service: Planned) -> None:
    """Data that stays mounted at another of its paths, such as one for backups, is still missing at the dropped one."""
    name = _earlier_name(plan, service)
    mounts = MountIndex(RecordedMount(target=target, place="") for target in _mount_targets_of(service.spec))
    mounted = {plan.identity(name_for_slot(place.name, 1)) for place in service.places}
    had = {(mount.target, mount.place) for mount in _earlier_mounts(plan, service)}
    # The other checks judge data that gets a path.
    moved = {plan.identity(name_for_slot(new.place, 1)) for new in service.mounts if (new.target, new.place) not in had}
    uncovered = [mount for mount in _earlier_mounts(plan, service) if not _covers(mounts, mount.target)]
    for earlier in _without_dispensable(plan, service, uncovered):
        old = name_for_slot(earlier.place, 1)
        is_left = plan.identity(old) in mounted and plan.identity(old) not in moved
        if not is_left or _is_configuration(earlier) or not copies.may_have_data(plan, old):
            continue
        writers = (
            plan.spec_after(other) for other in plan.writers.get(plan.identity(old), ()) if other.spec.name != name
        )
        if not any(spec and plan.identity(old) in plan.identities_written_by(spec, 1) for spec in writers):
            _refuse_unmounted(plan, service, earlier, ())


def _refuse_unmounted(plan: Plan, service: Planned, earlier: RecordedMount, heirs: Sequence[RecordedMount]) -> None:
    """The program would start empty, and write into its container, which the next task does not get."""
    old = name_for_slot(earlier.place, 1)
    doubt = ", whose node did not respond" if copies.silent_nodes(plan, old) else ""
    text = f"its data at {earlier.target} is in {describe_place(old)}{doubt}, but that path would have no mount"
    way_out = copies.advise_keeping_mount(plan, earlier)
    remedy = f"If it is only a cache, first deploy with {earlier.target} in the label {DISPOSABLE}"
    places = [old, *(name_for_slot(mount.place, 1) for mount in heirs)]
    plan.refuse_unless_allowed([service], text, remedy, way_out=way_out, places=places)
