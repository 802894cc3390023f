"""A path that has files keeps them, unless the user names the change. Pure.

Each mount's target is resolved to a directory of a place, before and after the edit, and the two are compared. That
covers a dropped, moved or nested mount, and another subpath. `changes.py` has the places that succeed a recorded one.
"""

import posixpath
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from api.rules.volumes.datamounts import is_host_path
from api.types.datarecords import RecordedMount
from api.types.labels import DISPOSABLE
from api.types.mountsharing import is_adopted
from api.types.swarm import ServiceSpec
from manager.data import records
from manager.data.mountindex import MountIndex
from manager.data.places import describe_place, is_path, name_for_slot, places_of
from manager.data.plan import copies, datacopy
from manager.data.plan.state import Plan, Planned
from manager.labels import disposable


class Source(NamedTuple):
    """Where the files of a path in the container are."""

    mount: RecordedMount
    subdirectory: str
    """Of the mount's place; empty for all of it."""

    @property
    def place(self) -> str:
        return name_for_slot(self.mount.place, 1)

    @property
    def name(self) -> str:
        """As in a survey."""
        return posixpath.join(self.place, self.subdirectory).rstrip("/")

    def describe(self) -> str:
        whole = describe_place(self.place)
        return f"the subdirectory {self.subdirectory} of {whole}" if self.subdirectory else whole


class Change(NamedTuple):
    path: str
    old: Source
    new: Source | None
    """None if what the service writes there would be lost with its container."""


def subdirectories_to_survey(plan: Plan) -> list[str]:
    """Return those about which the nodes must be asked. Each begins with the name of a volume, or is a path."""
    sources = [Source(mount, mount.subpath or "") for service in plan.services for mount in service.mounts]
    for service in plan.services:
        for change in _list_changes(plan, service):
            sources += [change.old] if change.new is None else [change.old, change.new]
    return sorted({source.name for source in sources if source.subdirectory})


def has_files(plan: Plan, volume: str, subpath: str) -> bool:
    return plan.has_data(f"{volume}/{subpath}" if subpath else volume)


# --- the comparison ---------------------------------------------------------------------------------------------------


def _resolve(mounts: MountIndex, path: str) -> Source | None:
    mount = mounts.at(path) or mounts.find_above(path)
    if mount is None or not mount.place:
        return None
    within = posixpath.join("/", mount.subpath or "", posixpath.relpath(path, mount.target))
    return Source(mount, posixpath.normpath(within).lstrip("/"))


def _index_mounts(mounts: Sequence[RecordedMount], spec: ServiceSpec | None) -> MountIndex:
    """The spec's other mounts, such as a tmpfs, have no place, but they cover what is below them."""
    others = spec.task_template.container_spec.mounts if spec is not None else []
    return MountIndex(
        [*mounts, *(RecordedMount(target=posixpath.normpath(mount.target), place="") for mount in others)]
    )


def _list_changes(plan: Plan, service: Planned) -> Iterator[Change]:
    earlier = _earlier_mounts(plan, service)
    before = _index_mounts(earlier, plan.earlier_spec(_earlier_name(plan, service)))
    readable = [
        RecordedMount(target=place.target, place=place.name, subpath=place.subpath)
        for place in service.places
        if place.is_local
    ]
    after = _index_mounts([*service.mounts, *readable], service.spec)
    # A task's own anonymous volume has covered its path before, although no spec had it.
    adopted = {place.target for place in service.places if is_adopted(place.mount)}
    # A read-only mount is left out, because it usually puts a configuration file into the data.
    mounts = service.spec.task_template.container_spec.mounts
    writable = {posixpath.normpath(mount.target) for mount in mounts if not mount.read_only}
    added = ({mount.target for mount in service.mounts} | writable) - adopted
    for path in sorted({mount.target for mount in earlier} | added):
        old, new = _resolve(before, path), _resolve(after, path)
        if old is not None and (new is None or _identify(plan, old) != _identify(plan, new)):
            yield Change(path, old, new)


def _identify(plan: Plan, source: Source) -> str:
    return posixpath.join(plan.identity(source.place), source.subdirectory).rstrip("/")


def _earlier_mounts(plan: Plan, service: Planned) -> list[RecordedMount]:
    """Return the recorded mounts that the service has had until now. A renamed service has those of its predecessor."""
    name = _earlier_name(plan, service)
    spec, record = plan.earlier_spec(name), plan.records.get(name)
    mounts = record.mounts if record is not None else []
    if spec is not None:  # it also has the subpaths, which release 0.5.0 has not recorded
        recorded = {(mount.target, mount.place): mount for mount in mounts}
        mounts = [
            replace(recorded[mount.target, mount.place], subpath=mount.subpath)
            for mount in records.mounts_of(spec, mounts)
            if (mount.target, mount.place) in recorded
        ]
    if service.before is None and name == service.name:
        # The record is that of a removed service with this name, whose data may have gone on under another one.
        own = {mount.place for mount in service.mounts}
        return [mount for mount in mounts if plan.is_given_up(mount) or mount.place in own]
    return mounts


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
    if service.name in plan.records:
        return []
    # No volume connects the two if the same edit has changed both the volume and its path.
    return [name for name in leaving if _find_unclaimed_mounts(plan, name) and not _is_unrelated(plan, name, service)]


def _find_unclaimed_mounts(plan: Plan, name: str) -> list[RecordedMount]:
    """Return the mounts of a leaving service that no successor takes over."""
    return [mount for mount in plan.last_mounts_of(name) if not plan.is_taken_over(name, mount)]


def _is_unrelated(plan: Plan, name: str, service: Planned) -> bool:
    """Return whether the leaving service `name` runs another command, as the workers of one application's build do.

    That is not enough for other images or for labelled data, because an edit may also change the options of a database.
    """
    return plan.is_unlabelled_build(name, service.spec) and not plan.has_same_command(name, service.spec)


# --- the decision -----------------------------------------------------------------------------------------------------


class Check:
    """Decides about the paths of one service."""

    def __init__(self, plan: Plan, service: Planned) -> None:
        self._plan, self._service = plan, service
        self._name = _earlier_name(plan, service)
        self._replaced = _replaced_services(plan, service)
        self._earlier = _earlier_mounts(plan, service)
        self._earlier_targets = {mount.target for mount in self._earlier}
        had = service.earlier_places | {name_for_slot(mount.place, 1) for mount in self._earlier}
        self._gained = [mount for mount in service.mounts if name_for_slot(mount.place, 1) not in had]
        self._mounted = {plan.identity(name_for_slot(place.name, 1)) for place in service.places}
        self._files = _file_targets(service.spec)
        present = plan.view.service_named(self._name)
        self._earlier_labels = present.spec.labels if present is not None else {}
        self._ignored = {*service.record.ignored_paths, *plan.records.get(self._name, service.record).ignored_paths}

    def run(self, succeeded: Collection[tuple[str, str]]) -> None:
        """`succeeded`: pairs of a recorded place and the one that succeeds it, which `changes.py` has judged."""
        if self._plan.request.is_restore:
            return
        changes = [change for change in _list_changes(self._plan, self._service) if self._loses_files(change)]
        replaced = {old for old, _ in succeeded}
        for change in changes:
            old, new = change.old.mount, change.new
            if new is None:
                if old.place not in replaced or self._is_mounted(old):
                    self._check_unmounted(change, self._gained if len(changes) == len(self._gained) == 1 else [])
            elif (old.place, new.mount.place) not in succeeded and not self._is_chosen(change, new):
                self._refuse_other_files(change, new)
        self._check_volumes_above_data()

    def find_successor(self, new: Sequence[RecordedMount], continued: Collection[str]) -> RecordedMount | None:
        """Return the one of `new` that takes the place of the dropped mounts, with those as its `left` places.

        Args:
            new: the mounts that continue no recorded data.
            continued: the recorded places that the other mounts continue.
        """
        plan = self._plan
        # Data to which another service goes on writing does not become outdated.
        dropped = [mount for mount in self._earlier if mount.place not in continued and plan.is_given_up(mount)]
        dropped = [mount for mount in dropped if not self._is_mounted(mount) and self._is_kept(mount)]
        new_targets = {mount.target for mount in new}
        successor = next((mount for mount in self._gained if mount.target in new_targets), None)
        # The transaction that stores this cannot ask the nodes, so it must not depend on what they have.
        is_only_data = self._name == self._service.name and len(self._earlier) == len(self._service.mounts) == 1
        is_named = plan.is_named([name_for_slot(mount.place, 1) for mount in (*self._gained, *dropped)])
        if successor is None or not dropped or not (is_only_data or is_named):
            return None
        left = [place for earlier in dropped for place in (earlier.place, *earlier.left)]
        return records.continue_mount(successor, replace(successor, left=left))

    def _is_mounted(self, mount: RecordedMount) -> bool:
        """Return whether the service still has this data at any path, also read-only."""
        return self._plan.identity(name_for_slot(mount.place, 1)) in self._mounted

    def _is_kept(self, mount: RecordedMount) -> bool:
        """Return whether an earlier mount has data that must not be lost. The new file's label is about new mounts."""
        if is_path(mount.place) and (is_host_path(mount.place) or mount.place in self._ignored):
            return False
        is_replaced_by_file = is_path(mount.place) and mount.target in self._files
        return not is_replaced_by_file and not disposable.covers_path(self._earlier_labels, mount.target)

    def _loses_files(self, change: Change) -> bool:
        plan, old = self._plan, change.old
        is_hidden = change.path != old.mount.target
        if not self._is_kept(old.mount) or (
            is_hidden and disposable.covers_path(self._service.spec.labels, change.path)
        ):
            return False
        if not self._service.has_mount(old.mount) and plan.is_taken_over(self._name, old.mount):
            return False  # its program goes on with the data in another service
        # The nodes are asked only about the subdirectories of the first replica.
        others = {name_for_slot(old.mount.place, slot) for slot in self._service.slots} - {old.place}
        is_unknown = bool(copies.silent_nodes(plan, old.place)) or plan.identity(old.place) in plan.written_by_jobs
        return is_unknown or plan.has_data(old.name) or any(map(plan.has_data, others))

    def _is_chosen(self, change: Change, new: Source) -> bool:
        """Return whether the path gets files that the user has put there."""
        plan, old = self._plan, change.old.mount
        if records.is_same(old.place, new.mount.place):
            # The version of a rollback has written its files at its own level, but another subpath is outdated.
            return plan.request.is_rollback and (old.subpath or "") == (new.mount.subpath or "")
        if new.mount.target in self._earlier_targets:  # a dropped mount uncovers a directory of the one around it
            return plan.request.is_rollback and plan.has_data(new.name)
        if new.mount.is_anonymous or not plan.has_data(new.place):
            return False
        if plan.request.is_rollback:  # a revision's volume is outdated, but directories often hold a release's files
            return is_path(new.place)
        owners = [name for name in plan.owners_of(new.place) if name != self._name and plan.view.service_named(name)]
        return all(copies.is_job(plan, name) for name in owners)

    def _check_unmounted(self, change: Change, heirs: Sequence[RecordedMount]) -> None:
        """The program would start empty, and write into its container, which the next task does not get.

        Args:
            heirs: the one new mount, if it can stand for no other data. Its name then allows the change too.
        """
        plan, old = self._plan, change.old
        is_new = self._service.before is None and self._name == self._service.name
        is_shared = not self._is_mounted(old.mount) and self._is_kept_by_peer(old.mount)
        # A service may stop sharing what another one keeps, and the version of a rollback has worked without the path.
        is_allowed = not self._gained and (is_new or is_shared)
        if is_allowed or (plan.request.is_rollback and (not self._gained or self._is_mounted(old.mount))):
            plan.result.lines.append(f"unmount {change.path} of {self._service.name}; {old.describe()} keeps its files")
            return
        remedy = f"If it is only a cache, first deploy with {change.path} in the label {DISPOSABLE}"
        names = [name_for_slot(heir.place, 1) for heir in heirs]
        places = [old.place, *names] if any(map(plan.has_data, names)) else [*names, old.place]
        text = f"{self._describe(change)}, but that path would have no mount"
        self._refuse(text, self._advise_keeping(old.mount), datacopy.Advice(remedies=(remedy,)), places)

    def _is_kept_by_peer(self, mount: RecordedMount) -> bool:
        """Another image that has the data at another path, such as a backup program, does not serve it."""
        plan = self._plan
        if plan.is_given_up(mount):
            return False
        kept = [spec for other in plan.others if (spec := plan.spec_after(other)) is not None]
        identity = plan.identity(name_for_slot(mount.place, 1))
        return any(
            plan.has_same_image(self._name, spec) or place.target == mount.target
            for spec in (*(other.spec for other in plan.services), *kept)
            for place in places_of(spec)
            if plan.identity(name_for_slot(place.name, 1)) == identity and not place.mount.read_only
        )

    def _refuse_other_files(self, change: Change, new: Source) -> None:
        plan, old = self._plan, change.old
        way_out, places = self._advise_keeping(old.mount), [new.place, old.place]
        advice = datacopy.advise_new_volume(plan, new.mount)
        is_uncovered = new.mount.target in self._earlier_targets and new.mount.target != change.path
        is_hidden = change.path != old.mount.target and self._service.has_mount(old.mount)
        if records.is_same(old.mount.place, new.mount.place):
            if old.mount.subpath != new.mount.subpath:
                subpath = f"with subpath: {old.mount.subpath}" if old.mount.subpath else "without a subpath"
                way_out = f"To keep the data, mount the volume {subpath}"
        elif (is_uncovered or not plan.has_data(new.place)) and not self._has_choice():
            needs_flag = is_uncovered or new.mount.is_anonymous or bool(plan.owners_of(new.place))
            advice = datacopy.advise_copy(plan, self._service, old.mount, new.mount, needs_flag=needs_flag)
        if is_hidden:  # the name of the outer volume would give up all its other files too
            way_out, places = (
                f"To keep the data, move the files into a volume, and mount that at {change.path}",
                [new.place],
            )
        elif is_uncovered:
            places = [old.place]
        self._refuse(f"{self._describe(change)}, but that path would be in {new.describe()}", way_out, advice, places)

    def _check_volumes_above_data(self) -> None:
        """An image declares such a `VOLUME` when it moves its files, as PostgreSQL 18 has done."""
        new = [mount for mount in self._gained if mount.is_anonymous and mount.target not in self._earlier_targets]
        added = MountIndex(new)
        for mount in self._earlier:
            above, old = added.find_above(mount.target), Source(mount, mount.subpath or "")
            if above is None or not self._service.has_mount(mount) or self._plan.request.is_rollback:
                continue
            if self._loses_files(change := Change(mount.target, old, None)):
                text = f"{self._describe(change)}, but the image may keep its files in a new volume at {above.target}"
                way_out = "To keep the data, deploy the earlier image, or migrate the files as the new one describes"
                self._refuse(text, way_out, datacopy.Advice(), [name_for_slot(above.place, 1)])

    def _refuse(self, text: str, way_out: str, advice: datacopy.Advice, places: Sequence[str]) -> None:
        self._plan.refuse_unless_allowed(
            [self._service], text, *advice.remedies, way_out=way_out, places=places, copy=advice.copy
        )

    def _describe(self, change: Change) -> str:
        doubt = ", whose node did not respond" if copies.silent_nodes(self._plan, change.old.place) else ""
        return f"its data at {change.path} is in {change.old.describe()}{doubt}"

    def _has_choice(self) -> bool:
        """Return whether the service may replace one of several."""
        return len(self._replaced) > 1 and not self._plan.request.is_rollback

    def _advise_keeping(self, mount: RecordedMount) -> str:
        if not self._has_choice():
            return copies.advise_keeping_mount(self._plan, mount)
        options = [(name, other) for name in self._replaced for other in _find_unclaimed_mounts(self._plan, name)]
        return copies.advise_choosing_predecessor(options)


def _file_targets(spec: ServiceSpec) -> set[str]:
    """Return the paths of its configs and secrets."""
    container = spec.task_template.container_spec
    paths = [posixpath.join("/", config.file.name) for config in container.configs if config.file is not None]
    paths += [posixpath.join("/run/secrets", secret.file.name) for secret in container.secrets if secret.file]
    return set(map(posixpath.normpath, paths))
