"""Users' requests for a move, a failover, a restore or a backup, checked against the store. Pure."""

from collections.abc import Callable, Collection

from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, NotFound
from api.types.labels import DEPLOYED_BY, STANDBY, VOLUMES
from api.types.labelstate import BackupStatus
from api.types.levels import EXTRA_BACKUP_LEVEL
from api.types.objects import Node, Service
from api.types.volumeorders import TransferRequest
from api.types.volumesets import Member, OldCopyKind, TransferKind, VolumeSet
from base.hostsocket import DOCKER
from manager.controlapi.lookup import find_node, find_service
from manager.data import origins
from manager.data.membership import may_run
from manager.data.volumesets import recovery_commands
from manager.labels import backuppolicy
from manager.labels.definitions import MOVE, is_replicated, volume_policy
from manager.labels.volumelabels import has_move_policy, volume_names
from manager.store.view import View
from manager.volumes import backups, defaultbackups, repositorychecks, targets, transfers


def with_transfer(view: View, request: TransferRequest, now: int, new_id: Callable[[], str]) -> VolumeSet:
    """The set with the requested transfer. Raises NotFound, InvalidArgument or Conflict with the reason."""
    if request.kind is TransferKind.RESTORE:
        volume_set, target = _plan_restore(view, request, now, new_id)
    else:
        if request.kind is TransferKind.FAILOVER:
            _require_standby_label(view, find_service(view, request.service))
        volume_set = _require_idle(view, set_of(view, request.service, request.slot), now)
        target = (_move_target if request.kind is TransferKind.MOVE else _failover_target)(view, volume_set, request)
    after = transfers.begin_transfer(volume_set, request.kind, target, now, new_id())
    return transfers.update_transfer(
        after, requested=True, restored=request.restored, adopts=request.adopts, origins=request.origins
    )


def set_of(view: View, service_ref: str, slot: int) -> VolumeSet:
    service = find_service(view, service_ref)
    name = service.spec.name
    _require_label(service)
    sets = {
        member.slot: volume_set
        for volume_set in view.all(VolumeSet)
        for member in volume_set.members
        if member.service == name
    }
    if not sets:
        raise Conflict(f"service {name} has no volumes yet: none of its tasks has started")
    return sets[chosen_slot(service, sets, slot)]


def chosen_slot(service: Service, slots: Collection[int], slot: int) -> int:
    """`slot` 0 means the only slot that is not scaled away."""
    present = [number for number in slots if not is_scaled_away(service, number)] or [*slots]
    if not slot and len(present) == 1:
        return present[0]
    if slot not in slots:
        numbers = ", ".join(map(str, sorted(slots)))
        raise InvalidArgument(f"service {service.spec.name} has volumes in slots {numbers}: choose one with --slot")
    return slot


def is_scaled_away(service: Service, slot: int) -> bool:
    """A service that was renamed or created again has no record of its predecessor's slots. Such a slot is scaled away
    if the service has all its replicas without it."""
    if slot in service.slots:
        return bool(service.slots[slot].removed_at)
    replicated = service.spec.mode.replicated
    if replicated is None or not replicated.replicas:
        return False
    existing = [status for status in service.slots.values() if not status.removed_at]
    return len(existing) >= replicated.replicas


def _require_label(service: Service) -> None:
    if is_replicated(service.spec.labels):
        raise Conflict(
            f"the members of {service.spec.name} copy their data themselves. To move one, remove its node: it then "
            "starts empty on another one"
        )
    if not has_move_policy(service.spec.labels):
        remedy = f"Add it: docker service update -d --label-add {VOLUMES}={MOVE} {service.spec.name}"
        if DEPLOYED_BY in service.spec.labels:  # the next deployment would remove a label that the file lacks
            remedy = "Add it to the Compose file, and deploy"
        raise Conflict(f"service {service.spec.name} does not have the label {VOLUMES}={MOVE}. {remedy}")


def _require_standby_label(view: View, service: Service) -> None:
    """For a failover. A label that is added now makes no copy of data that cannot be reached."""
    name = service.spec.name
    if is_replicated(service.spec.labels):
        raise Conflict(f"the members of {name} fail over by themselves. If a member's node is lost for good, remove it")
    for volume_set in view.all(VolumeSet):
        is_member = any(member.service == name for member in volume_set.members)
        if is_member and not has_move_policy(service.spec.labels) and not targets.is_intact(view, volume_set):
            raise Conflict(
                f"service {name} has no standby copy (label {STANDBY}). {recovery_commands(view, volume_set, name)}"
            )


def _require_idle(view: View, volume_set: VolumeSet, now: int) -> VolumeSet:
    """The set, ready for a new transfer. Raises Conflict while another one can go on."""
    if volume_set.transfer is None:
        return volume_set
    if not transfers.is_stranded(view, volume_set):
        raise Conflict(f"a {volume_set.transfer.kind.value} of these volumes is under way; see shoal volume ls")
    return transfers.drop_stranded_transfer(volume_set, now)


def _move_target(view: View, volume_set: VolumeSet, request: TransferRequest) -> str:
    if reason := targets.why_unmovable(view, volume_set):
        raise Conflict(f"cannot move the volumes: {reason}")
    ranked, refused = targets.rank_candidates(view, volume_set)
    if request.node:
        target = find_node(view, request.node).id
        if target not in ranked:
            reason = refused.get(target, "they are there already")
            raise Conflict(f"cannot move the volumes to node {view.node_name(target)}: {reason}")
        return target
    if (best := transfers.choose_target(volume_set, ranked)) is None:
        raise Conflict(f"cannot move the volumes: {targets.describe_no_target(view, refused)}")
    return best


def _failover_target(view: View, volume_set: VolumeSet, request: TransferRequest) -> str:
    standby = volume_set.standby
    if standby is None or not standby.node_id:
        name = find_service(view, request.service).spec.name
        missing = f"service {name} has no standby copy (label {STANDBY})"
        if targets.is_intact(view, volume_set):
            raise Conflict(
                f"{missing}, and needs no failover: its data is on node {view.node_name(volume_set.node_id)}, which "
                "is up. shoal volume move changes the node without a loss"
            )
        raise Conflict(f"{missing}. {recovery_commands(view, volume_set, name)}")
    if targets.is_intact(view, volume_set) and not request.force:
        raise Conflict(
            f"node {view.node_name(volume_set.node_id)} with the current copy is up, so shoal volume move loses "
            "nothing. Use --force to start from the standby copy anyway"
        )
    if (volumes := origins.missing_in_standby(view, volume_set)) and not request.allow_empty:
        name = find_service(view, request.service).spec.name
        raise Conflict(
            f"the standby copy on node {view.node_name(standby.node_id)} was made before {name} got its present volume "
            f"{', '.join(volumes)}, so the service would start without that data. Bring node "
            f"{view.node_name(volume_set.node_id)} back, or restore a backup. To go on without that data, pass "
            "--allow-empty-volumes"
        )
    _require_usable(view, volume_set, standby.node_id, is_failover=True)
    return standby.node_id


def _require_usable(view: View, volume_set: VolumeSet, node_id: str, *, is_failover: bool = False) -> None:
    name = view.node_name(node_id)
    if not targets.is_ready(view.get(Node, node_id)):
        raise Conflict(f"node {name} is down")
    if any(old.node_id == node_id and not old.set_aside and old.kind is not OldCopyKind.STANDBY
           for old in volume_set.old_copies):  # fmt: skip
        raise Conflict(f"node {name} has not set aside an old copy of the volumes yet; see shoal volume ls")
    if (other := targets.other_set_on(view, volume_set, node_id)) is not None:
        raise Conflict(_name_conflict(view, volume_set, other, is_failover=is_failover))
    if reason := targets.why_cannot_serve(view, volume_set, node_id):
        raise Conflict(f"no task could start on node {name}: {reason}")


def _name_conflict(view: View, volume_set: VolumeSet, other: VolumeSet, *, is_failover: bool) -> str:
    """Why the set's volumes cannot go to the node of `other`, and what helps."""
    node, shared = view.node_name(other.node_id), sorted(set(other.volumes) & set(volume_set.volumes))
    # A removed service stays a member, and a hint needs one that exists.
    owner = min(other.members, key=lambda member: view.service_named(member.service) is None)
    exists = view.service_named(owner.service) is not None
    removal = f"save what you need of that data, run {DOCKER} volume rm {' '.join(shared)} on {node}, and try again"
    hints = [] if is_failover else ["Use another node"]
    if exists and other.is_replicated:  # a stopped member keeps its node, and may have the newest data
        hints.append(f"For this node, pass --slot {owner.slot}")
    elif not targets.is_in_use(view, other):
        hints.append(f"That replica no longer exists. To use this node, {removal}")
    has_standby = other.standby is not None and bool(other.standby.node_id)
    if is_failover and exists and (targets.is_in_use(view, other) or has_standby):
        hints = [f"To free the node, run shoal volume move {owner.service} --slot {owner.slot}, and try again"]
    if exists and not is_failover:
        hints.append(
            "To give that replica the data of a snapshot, restore it without --replace, and run "
            f"shoal volume adopt {owner.service} {node} --slot {owner.slot} --copy COPY"
        )
    reason = f"node {node} has another volume named {shared[0]}, with the data of {owner.service}.{owner.slot}"
    return ". ".join([reason, *hints])


def _plan_restore(view: View, request: TransferRequest, now: int, new_id: Callable[[], str]) -> tuple[VolumeSet, str]:
    """For a service that does not exist or has not started, the new set tells its first task where the data is."""
    target, member = find_node(view, request.node).id, Member(service=request.service, slot=request.slot)
    mounted: list[str] = []
    if (service := view.service_named(request.service)) is not None:
        if not volume_policy(service.spec.labels):
            _require_label(service)
        mounted = volume_names(service, request.slot)
        if not request.adopts and set(mounted).isdisjoint(request.restored):
            raise Conflict(f"service {request.service} mounts none of the volumes {', '.join(request.restored)}")
    own_set = next((candidate for candidate in view.all(VolumeSet) if member in candidate.members), None)
    volume_set = _require_idle(
        view, own_set or VolumeSet(id=new_id(), members=[member], volumes=[], node_id=target), now
    )
    for candidate in view.all(VolumeSet):
        taken = set(candidate.volumes) & set(request.restored.values()) if candidate.node_id == target else ()
        if candidate.members and taken:
            raise Conflict(f"volume {min(taken)} has the data of service {candidate.members[0].service}")
    missing = []
    if not request.adopts:
        missing = sorted(set(volume_set.identities or volume_set.volumes) - {*request.restored, *volume_set.missing})
    if missing and target != volume_set.node_id and targets.is_ready(view.get(Node, volume_set.node_id)):
        raise Conflict(
            f"the backup lacks volume {missing[0]}, which would stay behind. Restore onto node "
            f"{view.node_name(volume_set.node_id)}, or move the volumes first"
        )
    volume_set = replace(
        volume_set, volumes=sorted({*volume_set.volumes, *request.restored, *(mounted if request.adopts else ())})
    )
    _require_usable(view, volume_set, target)
    name = view.node_name(target)
    if target == volume_set.node_id:
        members = {member.service for member in volume_set.members}
        for other, volume in targets.other_users(view, volume_set, members):
            if volume in request.restored and _has_tasks(view, other):
                raise Conflict(f"service {other} also uses volume {volume} on node {name}. Scale it to 0 first")
    return volume_set, target


def _has_tasks(view: View, name: str) -> bool:
    service = view.service_named(name)
    return service is not None and any(map(may_run, view.tasks_of_service(service.id)))


def with_backup(
    view: View,
    service_ref: str,
    slot: int,
    now: int,
    new_id: Callable[[], str],
    *,
    new_repository: bool = False,
    by_certificate: bool = False,
) -> Service:
    """The service with a backup of one slot, or of all, under way. A backup that runs already is not repeated."""
    service = find_service(view, service_ref)
    backups.repository_of(view, service)  # raises why it has none
    backups.require_site(view)
    is_default = backuppolicy.has_default(service)
    if is_replicated(service.spec.labels):
        service, slot = backups.choose_requested_member(view, service, slot)
    slots = {n: slot_status for n, slot_status in service.slots.items() if slot_status.home and slot in (0, n)}
    slots = {
        n: slot_status for n, slot_status in slots.items() if not slot_status.removed_at
    } or slots  # at scale 0, those that it had
    if not slots:
        raise NotFound(f"service {service.spec.name} has no volumes" + (f" in slot {slot}" if slot else " yet"))
    if is_default:
        slots = {n: slots[n] for n in defaultbackups.select_slots(view, service) if n in slots}
        if not slots:
            owners = defaultbackups.describe_owners(defaultbackups.find_owners(view, service, slot))
            raise Conflict(
                f"another service or replica backs up the data of {service.spec.name}: "
                f"{owners or 'shoal volume ls lists its users'}"
            )
    for number, slot_status in slots.items():
        status = slot_status.backup or BackupStatus(since=now)
        if status.run_id:
            run = "check" if status.checking else "backup"
            raise Conflict(f"a {run} of {service.spec.name}.{number} is under way; see shoal volume ls")
        status = replace(backups.record_start(status, slot_status, now, new_id()), new_repository=new_repository)
        status = replace(status, freeze_timed_out=False)  # a user has asked for this freeze
        if by_certificate:
            _require_extra_backups(view, slot_status.home)
        elif status.damaged:  # the user may have repaired the repository
            status = replace(status, checked_at=repositorychecks.AT_ONCE)
        slots[number] = replace(slot_status, backup=replace(status, is_extra=by_certificate))
    return replace(service, slots=service.slots | slots)


def _require_extra_backups(view: View, node_id: str) -> None:
    """An older node would count the snapshot as a scheduled one."""
    node = view.get(Node, node_id)
    if node is not None and not node.has_level(EXTRA_BACKUP_LEVEL):
        raise Conflict(
            f"node {node.shown_name} runs an older release, which makes no backup for a stack's certificate. Ask an "
            "administrator to upgrade it, or to make the backup"
        )
