"""A path gets no other data than its record names, unless the user names that data. Pure.

Each mount of the file is first matched with the recorded data that it continues. If that is another place, and may have
data, the change needs the user's word: a flag, or a volume that the user has filled.
"""

from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from api.types.dataplan import RefusalCode
from api.types.datarecords import SLOT, DataRecord, Grant, RecordedMount
from api.types.mountsharing import is_local_volume
from api.types.volumesets import VolumeSet
from base.hostsocket import DOCKER
from manager.data import records
from manager.data.mountindex import MountIndex
from manager.data.places import describe_place, is_path, name_for_slot, replicas_of, slots_of
from manager.data.plan import copies, datacopy, lost, members, paths
from manager.data.plan.predecessors import Predecessor, Predecessors
from manager.data.plan.state import Plan, Planned
from manager.labels import disposable
from manager.labels.definitions import stays_with_data


class _Objection(NamedTuple):
    """Why a place is not the user's choice of other data."""

    reason: str
    remedy: str
    code: RefusalCode = RefusalCode.MISSING_DATA


def check(plan: Plan) -> None:
    """Also gives each service's record the mounts that the deployment accepts."""
    predecessors = Predecessors(plan)
    for service in plan.services:
        _check_mounts(plan, service, predecessors)
        _check_new_volumes(plan, service)
        _check_node(plan, service)
        lost.check(plan, service)
    if plan.request.is_restore:
        _note_undone_changes(plan)


def _check_mounts(plan: Plan, service: Planned, predecessors: Predecessors) -> None:
    matches = predecessors.match(service)
    judge = _Judge(plan, service, predecessors)
    accepted = {}
    until_it_runs = {}
    for mount, earlier in matches:
        accepted[mount.target] = _accept_mount(plan, service, predecessors, mount, earlier)
        if earlier is not None:
            judge.compare(mount, _newest_data(plan, service, mount, _choose_likeliest_predecessor(plan, earlier)))
            if earlier.mount.place in accepted[mount.target].left:
                until_it_runs[mount.target] = replace(earlier.mount, target=mount.target)
    new = [mount for mount, earlier in matches if earlier is None]
    compared = {
        (option.mount.place, mount.place)
        for mount, earlier in matches
        if earlier is not None
        for option in (earlier, *earlier.alternatives)
        if option.is_certain
    }
    path_check = paths.Check(plan, service)
    path_check.run({(old, new) for old, new in compared if not records.is_same(old, new)})
    if (successor := path_check.find_successor(new, {old for old, _ in compared})) is not None:
        accepted[successor.target] = successor
    service.record = replace(service.record, accepted=list(accepted.values()))
    if service.before is None:  # if it fails, its predecessor returns to data that was not left
        mounts = list((accepted | until_it_runs).values())
        service.record = _inherit_from_predecessor(plan, service, replace(service.record, mounts=mounts))


def _choose_likeliest_predecessor(plan: Plan, earlier: Predecessor) -> Predecessor:
    """Among several services that may have been renamed, one with an empty volume must not hide one with data."""
    if not earlier.alternatives:
        return earlier
    options = [earlier, *earlier.alternatives]
    chosen = next(
        (option for option in options if copies.may_have_data(plan, name_for_slot(option.mount.place, 1))), earlier
    )
    return chosen._replace(alternatives=tuple(option for option in options if option is not chosen))


def _inherit_from_predecessor(plan: Plan, service: Planned, record: DataRecord) -> DataRecord:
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


def _accept_mount(
    plan: Plan, service: Planned, predecessors: Predecessors, mount: RecordedMount, earlier: Predecessor | None
) -> RecordedMount:
    """Return the mount with the places that its data has left."""
    if earlier is None or not earlier.is_certain:
        removed = plan.removed_from_other_stack(mount.place)
        return records.continue_mount(mount, removed[1]) if removed is not None else mount
    if earlier.service != service.name and not predecessors.is_still_mounted(earlier):
        plan.result.replaces[service.name] = earlier.service
    return records.continue_mount(mount, earlier.mount)


def _newest_data(plan: Plan, service: Planned, mount: RecordedMount, earlier: Predecessor) -> Predecessor:
    """For a return to a place that was left: the newest one since then that may have data."""
    left = earlier.mount.left
    if mount.place not in left:
        return earlier
    later: list[str] = []
    for place in (earlier.mount.place, *left[: left.index(mount.place)]):
        names = {name_for_slot(place, slot) for slot in service.slots}
        if any(copies.may_have_data(plan, name) for name in names):
            return earlier._replace(mount=replace(earlier.mount, place=place))
        later += names
    # Only volumes that were seen count as empty. A lost one that was created again does not.
    missing = {name for volume_set in plan.view.all(VolumeSet) for name in volume_set.missing}
    if missing.isdisjoint(later) and all(map(plan.copies_of, later)):
        plan.result.harmless.append(name_for_slot(mount.place, 1))
    return earlier


class _Judge:
    """Decides about the mounts of one service that take the place of recorded data."""

    def __init__(self, plan: Plan, service: Planned, predecessors: Predecessors) -> None:
        self._plan = plan
        self._service = service
        self._predecessors = predecessors

    @cached_property
    def _named_before(self) -> set[tuple[str, str]]:
        """The targets and places that an unfinished deployment has accepted, and that the service mounts already."""
        before = self._service.before
        accepted = {mount.place for mount in self._service.record.accepted or ()}
        mounts = records.mounts_of(before.spec, self._service.mounts) if before is not None else []
        return {(mount.target, mount.place) for mount in mounts if mount.place in accepted}

    def compare(self, mount: RecordedMount, earlier: Predecessor) -> None:
        plan = self._plan
        present = plan.view.service_named(earlier.service)
        had = slots_of(replicas_of(present.spec) if present is not None else plan.records[earlier.service].replicas)
        # The members of a replicated service need not have the lowest numbers.
        count, current = self._service.replicas or len(had), members.list_current_slots(plan, earlier.service)
        for slot in current[:count] or slots_of(count):
            old = name_for_slot(earlier.mount.place, slot)
            if plan.identity(old) == plan.identity(name_for_slot(mount.place, slot)):
                continue
            # A replica that does not exist now can have left data only under a name of its own.
            had_data = (slot in (current or had) or SLOT in earlier.mount.place) and copies.may_have_data(plan, old)
            if had_data and self._refuse_change(mount, earlier, slot, len(had)):
                return  # the remedy covers all replicas

    def _refuse_change(self, mount: RecordedMount, earlier: Predecessor, slot: int, replicas: int) -> bool:
        """A replica gets other data than it has. Return whether that needs a flag."""
        plan, service = self._plan, self._service
        old = name_for_slot(earlier.mount.place, slot)
        new = name_for_slot(mount.place, slot)
        whose = "its data" if earlier.service == service.name else f"the data of {earlier.service}"
        text = f"{whose} is in {describe_place(old)}, but it would mount {describe_place(new)}"
        if not earlier.is_certain and not self._leaves_anonymous_volume(mount, earlier):
            report = plan.warn if plan.is_named([new, old]) else plan.ask
            report(service, text)
            return False
        if not earlier.alternatives:
            plan.result.lines.append(f"change the data of {service.name} at {mount.target}: {old} -> {new}")
        if (mount.target, mount.place) in self._named_before or plan.request.is_restore:
            return False  # the user has named it before, or its version has just failed
        objection = self._find_objection(mount, earlier.mount, slot, replicas)
        if objection is None:
            if mount.place in earlier.mount.left:
                plan.warn(service, f"{text}, which lacks what was written since")
            return False
        if earlier.alternatives:
            text = f"it may continue one of several services, but it would mount {describe_place(new)}"
        text += f", which {objection.reason}"
        way_out = self._advice_to_choose(earlier) or objection.remedy
        advice = datacopy.Advice()
        if paths.has_files(plan, new, mount.subpath or ""):
            advice = datacopy.advise_new_volume(plan, mount)
        elif not self._advice_to_choose(earlier):
            needs_flag = self._needs_flag_with_files(mount, earlier.mount)
            advice = datacopy.advise_copy(plan, service, earlier.mount, mount, needs_flag=needs_flag)
        places = [name_for_slot(mount.place, 1), new, old]
        plan.refuse_unless_allowed(
            [service], text, *advice.remedies, way_out=way_out, places=places, code=objection.code, copy=advice.copy
        )
        return True

    def _leaves_anonymous_volume(self, mount: RecordedMount, earlier: Predecessor) -> bool:
        """For a rename that also changes the image, as from redis to valkey. The file names neither volume, so the user
        has not chosen the new one."""
        plan, spec = self._plan, self._service.spec
        present = plan.view.service_named(earlier.service)
        if present is None or earlier.service not in plan.request.leaving or plan.request.is_rollback:
            return False
        if not (plan.has_same_image(earlier.service, spec) or plan.has_same_command(earlier.service, spec)):
            return False  # unrelated images also share a path such as /data
        is_unnamed = mount.is_anonymous and earlier.mount.is_anonymous and mount.target == earlier.mount.target
        return is_unnamed and not disposable.covers_path(present.spec.labels, mount.target)

    def _needs_flag_with_files(self, mount: RecordedMount, earlier: RecordedMount) -> bool:
        """Return whether `_find_objection` refuses the place even after the user has filled it."""
        is_no_copy = mount.is_anonymous or _is_other_directory_below(mount, earlier)
        return mount.place in earlier.left or is_no_copy or self._other_use(mount, earlier) is not None

    def _advice_to_choose(self, earlier: Predecessor) -> str:
        """Return it if a rename is ambiguous. The advice to mount one volume could name another service's data."""
        if earlier.service == self._service.name or self._plan.request.is_rollback:
            return ""
        if earlier.alternatives:
            options = sorted([earlier, *earlier.alternatives], key=lambda option: option.service)
            return copies.advise_choosing_predecessor((option.service, option.mount) for option in options)
        successors = self._predecessors.possible_successors(earlier)
        if len(successors) < 2:
            return ""
        return (
            f"To keep the data, choose which of {' and '.join(successors)} continues {earlier.service}, and mount "
            f"{describe_place(earlier.mount.place)} by its full name in only that service"
        )

    def _find_objection(
        self, mount: RecordedMount, earlier: RecordedMount, slot: int, replicas: int
    ) -> _Objection | None:
        """Return None for a place that the user has filled, and for a rollback from one directory to another."""
        plan = self._plan
        old = name_for_slot(earlier.place, slot)
        new = name_for_slot(mount.place, slot)
        remedy = _describe_remedy(plan, earlier, mount)
        if not plan.copies_of(new):
            return _Objection(copies.describe_emptiness(plan, old), remedy)
        if plan.request.is_rollback and is_path(old) and is_path(new):
            return None  # directories often hold a release's files, to which a rollback is meant to return
        if plan.request.is_rollback or mount.place in earlier.left:
            if not plan.request.is_rollback:
                remedy = f"If this file is outdated, deploy the one that mounts {describe_place(earlier.place)}"
            return _Objection("lacks what was written since", remedy, RefusalCode.LEFT_DATA)
        if plan.identity(new) in plan.identities_of(earlier.place, replicas):
            return _Objection("belongs to another replica", remedy)
        if mount.is_anonymous:
            return _Objection("the file does not name", remedy)
        if (owner := self._other_use(mount, earlier)) is not None:
            # To rename that volume in the file would change its other use too.
            remedy = copies.advise_keeping_mount(plan, earlier)
            return _Objection(f"is the data of {owner.service} at {owner.mount.target}", remedy)
        if _is_other_directory_below(mount, earlier):
            return _Objection(f"covers only a part of {earlier.target}", remedy)
        if mount.subpath and slot == 1 and not paths.has_files(plan, new, mount.subpath):
            return _Objection(f"has no files in its subpath {mount.subpath}", remedy)
        return None if plan.has_data(new) else _Objection("is empty", remedy)

    def _other_use(self, mount: RecordedMount, earlier: RecordedMount) -> Predecessor | None:
        """Return the recorded mount by which a service, and not the user, has filled this place."""
        for owner in self._predecessors.with_place(mount.place):
            is_prepared = copies.is_job(self._plan, owner.service)
            # A service that shared the earlier data may have changed first.
            if not is_prepared and earlier.place not in owner.mount.left:
                return owner
        return None


def _is_other_directory_below(mount: RecordedMount, earlier: RecordedMount) -> bool:
    """Its files may be anything, such as a configuration, and the rest of the earlier path would have no mount."""
    is_below = MountIndex([earlier]).find_above(mount.target) is not None
    return is_below and is_path(mount.place) and not mount.place.startswith(f"{earlier.place}/")


def _describe_remedy(plan: Plan, earlier: RecordedMount, mount: RecordedMount) -> str:
    is_named_by_file = not (
        earlier.is_anonymous or mount.is_anonymous or is_path(earlier.place) or is_path(mount.place)
    )
    if plan.request.is_rollback or not is_named_by_file:
        return copies.advise_keeping_mount(plan, earlier)
    return f"To keep the data, give the volume name: {copies.quote_for_yaml(earlier.place)} in the file"


def _note_undone_changes(plan: Plan) -> None:
    """`--atomic` returns to the earlier data, although the version that it undoes may have served."""
    for name, record in plan.records.items():
        for mount in record.accepted or ():
            new = name_for_slot(mount.place, 1)
            if mount.left and plan.is_given_up(mount) and plan.has_data(new):
                plan.result.warnings.append(
                    f"{name}: what the failed version has written stays in {describe_place(new)}"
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
        if nodes and name in copies.local_volumes_of(service):
            old = plan.node_names(nodes[:1])
            text = f"it has started on {plan.node_names([slot.home])} without the data that volume {name} has on {old}"
            remedy = f"To return to that data, deploy with the flag, and run shoal volume adopt {service.name} {old}"
            plan.refuse_unless_allowed([service], text, remedy, places=[name])


def _check_new_volumes(plan: Plan, service: Planned) -> None:
    before = service.before.spec if service.before is not None else None
    mounted = {mount.source for mount in before.task_template.container_spec.mounts} if before is not None else set()
    returns = plan.request.is_rollback and before is None and service.replicas > 0 and not service.spec.mode.is_job
    for place in service.places:
        if not is_local_volume(place.mount) or place.mount.source in mounted or is_path(place.name):
            continue
        for name in sorted({name_for_slot(place.name, slot) for slot in service.slots}):
            rows, texts = plan.copies_of(name), []
            if not rows and place.mount.source in service.given.external_volumes:
                texts += _describe_missing_volume(plan, name)
            elif not rows and returns and not place.mount.read_only:
                texts.append(f"no node has its volume {name} any more. Restore it with shoal volume restore SERVICE")
            if not place.mount.read_only:
                texts += [
                    f"container {container} on {row.node} still writes to volume {name}. Stop it first"
                    for row in rows
                    for container in row.writers
                ]
            for text in texts:
                plan.refuse_unless_allowed([service], text, places=[name])


def _describe_missing_volume(plan: Plan, name: str) -> list[str]:
    """Return why an external volume that no node has reported is a risk."""
    if copies.silent_nodes(plan, name):
        return []  # the service waits for that node
    if plan.survey.silent:
        silent = plan.node_names(plan.survey.silent)
        return [f"the external volume {name} may be on {silent}, which did not respond, and no other node has it"]
    return [f"no node has the external volume {name}. Create it with {DOCKER} volume create"]
