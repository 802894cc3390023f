"""When the slots of a service are backed up, and the orders for that. Pure.

The state is in `SlotStatus.backup`, so it follows a slot to another node.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument
from api.rules.labels.backuplabels import included_binds
from api.rules.volumes.backups import parse_credentials
from api.rules.volumes.volumenames import bind_name
from api.types.labels import BACKUP
from api.types.labelstate import BackupStatus, SlotStatus
from api.types.levels import ALL_DATA_LEVEL
from api.types.objects import Node, Service, TaskState
from api.types.site import CHECK_WEEKS, SiteBackup
from api.types.stacks import StackRevision
from api.types.volumeorders import BackupOrder, Fingerprint, Repository, VolumeReport
from api.types.volumesets import Member, Phase, VolumeSet
from base.clock import NS
from ca.fingerprints import fingerprint_of
from manager.data.membership import may_run
from manager.data.records import stack_of
from manager.data.volumesets import backup_secret
from manager.labels import backuppolicy
from manager.labels import volumelabels as labels
from manager.labels.definitions import is_replicated
from manager.replication import backups as member_backups
from manager.replication.backups import NO_MEMBER, find_current_members
from manager.store.view import View
from manager.volumes import defaultbackups, repositorychecks, siterequests
from manager.volumes.targets import is_ready

RETRY_NS: Final = 10 * 60 * NS
"""After a failure, unless the schedule is due sooner."""
UNCHECKED: Final = "the last check of the repository failed, so no snapshot is removed until one succeeds"
REPLACED: Final = "another swarm has taken the site over"
TASK_WAIT_NS: Final = 2 * 60 * NS
"""How long a backup with a command waits for a task that is restarting."""


def refuse_rehearsal(view: View) -> None:
    if view.is_rehearsal:
        raise Conflict(
            "this swarm is a rehearsal, and writes to no repository. If it has replaced the old swarm, run shoal site "
            "take-over"
        )


def require_site(view: View) -> None:
    """Raises Conflict in a swarm that may not write to the site's repositories."""
    refuse_rehearsal(view)
    if not view.is_site:
        raise Conflict(f"{REPLACED}, so this one writes to no repository. shoal site take-over claims the site back")


def repository_of(view: View, service: Service) -> Repository:
    """Raises InvalidArgument for a service without backups, or without their secret."""
    policy = labels.backup_policy(service.spec.labels)
    if policy is None and not backuppolicy.has_default(service):
        raise InvalidArgument(
            f"service {service.spec.name} has no label {BACKUP}, and no data that the site's backup covers"
        )
    if policy is not None and policy.repository:
        return repository_with(view, policy.repository, backup_secret(view, service))
    site = view.site_backup()
    if site is None:
        raise InvalidArgument("the site has no backup: shoal site set turns it on")
    return stored_repository(view, site.settings.location, site.settings.credentials)


def repository_with(view: View, location: str, secret_name: str) -> Repository:
    """Raises InvalidArgument for a secret that is missing or holds no credentials."""
    secret = view.dependency_named("secret", secret_name)
    if secret is None:
        raise InvalidArgument(f"secret {secret_name} with the backup credentials does not exist")
    parse_credentials(secret.spec.data)
    return stored_repository(view, location, secret.spec.data)


def last_repository_of(view: View, service: Service) -> Repository:
    """Return the repository with the service's snapshots, also after a rollback has dropped its labels. Raises as
    `repository_of`."""
    site = view.site_backup()
    if site is not None and backuppolicy.has_default(service):
        # One is enough: a slot without a snapshot must not send the others to much older ones.
        statuses = (slot.backup for slot in service.slots.values() if slot.backup is not None)
        if any(status.snapshot and status.repository_id == site.settings.repository_id for status in statuses):
            return repository_of(view, service)
    return repository_of(view, with_last_label(view, service))


def with_last_label(view: View, service: Service) -> Service:
    """The service with its latest spec that has a backup label, if there is one."""
    revisions = [revision for revision in view.all(StackRevision) if revision.stack == stack_of(service.spec)]
    revisions.sort(key=lambda revision: revision.number, reverse=True)
    recorded = [spec for revision in revisions for spec in revision.services if spec.name == service.spec.name]
    specs = [spec for spec in (service.spec, service.previous_spec, *recorded) if spec and BACKUP in spec.labels]
    return replace(service, spec=specs[0]) if specs else service


def stored_repository(view: View, location: str, credentials: bytes) -> Repository:
    """All credentials from the store reach restic through here, so only the site can write with them."""
    return Repository(location=location, credentials=credentials, read_only=not view.is_site)


def _repository_location(view: View, policy: labels.BackupPolicy) -> str:
    site = view.site_backup()
    if policy.repository or site is None:
        return policy.repository
    return site.settings.location


def plan_backups(
    view: View, service: Service, now: int, new_id: Callable[[], str], *, is_busy: bool = False
) -> tuple[Service, int | None]:
    """The service with the backups that are due, and when to look again. `is_busy`: a default backup is under way."""
    if not view.is_site:
        return _without_runs(service, now), None
    try:
        policy = backuppolicy.policy_of(view, service)
    except InvalidArgument:  # a time zone that this manager lacks; `manager.volumes.problems` reports it
        return service, None
    is_default, site = policy is not None and policy.is_default, view.site_backup()
    if is_default and defaultbackups.is_suspended(view, service) and not defaultbackups.is_running(service):
        return service, None
    selected = defaultbackups.select_slots(view, service) if policy is not None else []
    # The data of a service that a restore holds is on a lost node.
    site_of_requests = None if defaultbackups.is_suspended(view, service) else site
    serving = None
    if policy is not None and is_replicated(service.spec.labels):
        serving = find_current_members(view, service)
        service = _with_one_member(service, serving, policy, site_of_requests, now)
    slots, wakes = dict(service.slots), []
    for number, slot in service.slots.items():
        is_selected = number in selected
        # A removed slot of a service with the label gets no further scheduled backups.
        is_wanted = is_selected and (is_default or _is_awaited(view, service, number, site_of_requests))
        if policy is None:
            slots[number] = replace(slot, backup=None)
        elif not slot.home and slot.backup is not None and slot.backup.run_id:
            # No node would ever end this run, and the site's backup waits for its turn at the repository.
            slots[number] = replace(slot, backup=_record_end(slot.backup, "no node has the volumes any more", now))
        elif serving is not None and slot.backup is None:
            continue  # another member is backed up
        elif slot.home and (is_wanted or _takes_part(service, slot, is_default=is_default)):
            status = slot.backup or BackupStatus(since=now, started_at=now)
            if not policy.repository and site is not None:
                status = _following_site(status, site)
            status = _with_location(status, _repository_location(view, policy))
            if is_selected and site_of_requests is not None:
                status = siterequests.with_request(service, slot, status, site_of_requests)
            status = _after_stop(view, defaultbackups.list_stopped_users(view, service, number), status)
            due = policy.schedule.next(status.started_at)
            if status.is_extra and status.started_at and not status.run_id and due <= now:
                status = replace(status, is_extra=False)  # the next run is no retry, but the scheduled one
            if status.error and not (is_default and status.has_copied):
                due = min(due, status.failed_at + RETRY_NS)
            elif status.error and 0 < status.attempts < defaultbackups.ATTEMPTS_MAX:
                due = min(due, status.failed_at + defaultbackups.RETRY_NS)
            elif defaultbackups.is_retried_for_data(service, number, status, policy.keep):
                due = min(due, status.started_at + defaultbackups.RETRY_NS)
            if is_default and (is_busy or not defaultbackups.may_start(view, service, slot, status, now)):
                due = max(due, now + TASK_WAIT_NS)
            check_due = repositorychecks.check_time(view, service, number, status, policy)
            if not status.run_id and due <= now:
                status, is_busy = record_start(status, slot, now, new_id()), True
            elif not status.run_id and check_due is not None and check_due <= now:
                status = replace(record_start(status, slot, status.started_at, new_id()), checking=True)
            is_new_backup = status.run_id and not status.checking and slot.backup is not None and not slot.backup.run_id
            if is_new_backup and serving is not None and number not in serving and not slot.removed_at:
                status = _record_end(status, NO_MEMBER, now)
            if status.run_id and (error := _why_blocked(view, service, status)):
                status = _record_end(status, error, now)
            if not policy.check and not policy.repository:  # only the site checks its repository now
                status = replace(status, check_error="", damaged=False)
            slots[number] = replace(slot, backup=status)
            wakes.append(now + TASK_WAIT_NS if status.run_id else min(due, check_due or due))
    return (service if slots == service.slots else replace(service, slots=slots)), min(wakes, default=None)


def _after_stop(view: View, stopped: Collection[Service], status: BackupStatus) -> BackupStatus:
    """A backup is due at once when the tasks of the data's `stopped` users have ended, so that their last writes are
    safe. The start cancels it until it has its local copy, which a starting container would make fail."""
    stopped_at = max((user.stopped_at for user in stopped), default=0)
    if stopped_at < status.served_stop:
        status = replace(status, served_stop=stopped_at)
        if status.checking or status.copied_at or (status.started_at and not status.run_id):
            return status
        if stopped_at:  # another user stays stopped, so the run begins again
            return replace(status, run_id="", waiting="", started_at=0)
        status = replace(status, run_id="", waiting="", owes_snapshot=bool(status.error), is_extra=False)
        return replace(status, started_at=max(status.taken_at, status.since))
    if stopped_at == status.served_stop or status.run_id:
        return status
    if any(may_run(task) and not task.unreachable for user in stopped for task in view.tasks_of_service(user.id)):
        return status
    return replace(status, served_stop=stopped_at, started_at=0, owes_snapshot=True, is_extra=True)


def _with_one_member(
    service: Service, serving: Collection[int], policy: labels.BackupPolicy, site: SiteBackup | None, now: int
) -> Service:
    """For a replicated service. The status goes to a serving member only when a backup is due, so that a restart of
    its member changes nothing."""
    holder = member_backups.find_holder(service)
    member = member_backups.choose_member(service, serving)
    if holder is None:
        if member is None:
            return service
        first = replace(service.slots[member], backup=BackupStatus(since=now, started_at=now))
        return replace(service, slots=service.slots | {member: first})
    if any(slot.backup is not None and slot.backup.run_id for slot in service.slots.values()):
        return service
    slot = service.slots[holder]
    assert slot.backup is not None
    is_due = bool(slot.backup.error) or policy.schedule.next(slot.backup.started_at) <= now
    is_due = is_due or siterequests.is_requested(service, slot, site) or service.stopped_at > slot.backup.served_stop
    if member in (None, holder) or not (is_due or slot.removed_at or not slot.home):
        return member_backups.hand_over(service, holder)
    assert member is not None
    # The last snapshot is of another member's volume, so this one needs its own at once.
    service = member_backups.hand_over(service, member)
    due = replace(service.slots[member], backup=replace(slot.backup, started_at=0))
    return replace(service, slots=service.slots | {member: due})


def choose_requested_member(view: View, service: Service, slot: int) -> tuple[Service, int]:
    """For a user's backup of a replicated service: returns it with the status in that slot, and the slot. Raises
    Conflict."""
    if any(other.backup is not None and other.backup.run_id for other in service.slots.values()):
        raise Conflict(f"a backup of {service.spec.name} is under way; see shoal volume ls")
    serving = find_current_members(view, service)
    member = slot or member_backups.choose_member(service, serving)
    if member is None:
        raise Conflict(f"cannot back up {service.spec.name}: {NO_MEMBER}. To choose one yourself, pass --slot")
    return (member_backups.hand_over(service, member) if member in service.slots else service), member


def _is_awaited(view: View, service: Service, number: int, site: SiteBackup | None) -> bool:
    """Whether a command waits for a backup of the slot that is not due yet."""
    slot = service.slots[number]
    stopped_at = max((user.stopped_at for user in defaultbackups.list_stopped_users(view, service, number)), default=0)
    served_stop = slot.backup.served_stop if slot.backup is not None else 0
    return siterequests.is_requested(service, slot, site) or stopped_at != served_stop


def _takes_part(service: Service, slot: SlotStatus, *, is_default: bool) -> bool:
    """For a slot that neither the default nor a command has selected. A removed slot's data does not change. At scale
    0 a restore needs it, so it gets one snapshot."""
    status = slot.backup
    if status is not None and status.run_id:
        return True
    if is_default:
        return False
    if not slot.removed_at:
        return True
    is_owed = status is not None and not status.snapshot and (not status.started_at or bool(status.error))
    return is_owed and all(other.removed_at for other in service.slots.values())


def snapshots_in_site(service: Service) -> set[str]:
    """The recorded snapshots that the site's repository should have."""
    if not backuppolicy.uses_site_repository(service):
        return set()
    return {slot.backup.snapshot for slot in service.slots.values() if slot.backup is not None} - {""}


def without_snapshots(service: Service, lost: Collection[str]) -> Service:
    """Forgets snapshots that the repository does not have, which makes a backup due at once."""
    slots = dict(service.slots)
    for number, slot in service.slots.items():
        status = slot.backup
        if status is not None and status.snapshot in lost and not status.checking:  # a check's order names the snapshot
            started_at = status.started_at if status.run_id else 0
            slots[number] = replace(slot, backup=replace(status, snapshot="", taken_at=0, started_at=started_at))
    return replace(service, slots=slots)


def _without_runs(service: Service, now: int) -> Service:
    """A node stops a backup when its order is withdrawn. After a take-over, the error makes it due again."""
    ended = {
        number: replace(slot, backup=_record_end(slot.backup, REPLACED, now))
        for number, slot in service.slots.items()
        if slot.backup is not None and slot.backup.run_id
    }
    return replace(service, slots=service.slots | ended) if ended else service


def _following_site(status: BackupStatus, site: SiteBackup) -> BackupStatus:
    """A new repository of the site has none of the snapshots, even at the same location. A backup is due at once."""
    if status.run_id or not status.snapshot or status.repository_id in ("", site.settings.repository_id):
        return status
    return replace(_without_repository(status), taken_at=0, started_at=0)


def _without_repository(status: BackupStatus) -> BackupStatus:
    return replace(status, repository_id="", snapshot="", checked_at=0, check_error="", damaged=False)


def _with_location(status: BackupStatus, location: str) -> BackupStatus:
    """What is known about a repository does not apply to another location. Release 0.2.0 stored no location."""
    if status.repository and status.repository != location and not status.run_id:
        return replace(_without_repository(status), repository=location)
    return replace(status, repository=status.repository or location)


def record_start(status: BackupStatus, slot: SlotStatus, now: int, run_id: str) -> BackupStatus:
    return replace(status, run_id=run_id, node_id=slot.home, started_at=now, copied_bytes=0, total_bytes=0, copied_at=0)


def _record_end(status: BackupStatus, error: str, now: int) -> BackupStatus:
    after = replace(status, run_id="", copied_at=0, waiting="", checking=False, new_repository=False)
    if status.checking:
        # A failed check reads the same share again, so that no other share clears it.
        shares = status.checked_shares + (not error)
        after = replace(after, checked_at=now, checked_shares=shares, damaged=status.damaged and bool(error))
        return replace(after, check_error=error)
    attempts = status.attempts % defaultbackups.ATTEMPTS_MAX + 1 if error and status.total_bytes else 0
    after = replace(after, has_copied=bool(status.total_bytes), attempts=attempts, owes_snapshot=bool(error))
    return replace(after, error=error, failed_at=now if error else 0, is_extra=status.is_extra and bool(error))


def _why_blocked(view: View, service: Service, status: BackupStatus) -> str:
    node, name = view.get(Node, status.node_id), view.node_name(status.node_id)
    if not is_ready(node):
        return f"node {name} was down"  # the error stays until the next attempt, also after the node's return
    try:
        repository_of(view, service)
    except InvalidArgument as error:
        return error.message
    return ""


def following_moves(service: Service, new_id: Callable[[], str]) -> Service:
    """A backup whose volumes have moved begins again on their new node."""
    slots = dict(service.slots)
    for number, slot in service.slots.items():
        if slot.backup is not None and slot.backup.run_id and slot.backup.node_id != slot.home:
            slots[number] = replace(slot, backup=record_start(slot.backup, slot, slot.backup.started_at, new_id()))
    return service if slots == service.slots else replace(service, slots=slots)


def serialize_orders(view: View, services: Iterable[Service], now: int) -> Iterator[tuple[str, BackupOrder]]:
    """The orders with their nodes. restic cannot create, prune or check a repository beside another run, so of the runs
    that are ready for it only the first may use it."""
    runs = [entry for service in services for entry in _iter_orders(view, service, now)]
    taken, site = set(), view.site_backup()
    for status, order in sorted(runs, key=lambda entry: (entry[0].copied_at, entry[1].id)):
        ready_at = status.copied_at
        if site is not None and 0 < site.ready_at < ready_at:
            taken.add(site.settings.location)
        if ready_at and order.repository.location not in taken:
            taken.add(order.repository.location)
            yield status.node_id, order
        else:
            yield status.node_id, replace(order, wait=True)


def is_turn_of_site(view: View, site: SiteBackup) -> bool:
    """Whether no backup of a volume became ready for the site's repository before the site's own run."""
    for service in view.all(Service):
        for slot in service.slots.values():
            status = slot.backup
            if status is None or not status.run_id or status.repository != site.settings.location:
                continue
            if 0 < status.copied_at <= site.ready_at:
                return False
    return True


def _iter_orders(view: View, service: Service, now: int) -> Iterator[tuple[BackupStatus, BackupOrder]]:
    running = {n: slot.backup for n, slot in service.slots.items() if slot.backup is not None and slot.backup.run_id}
    if not running:
        return
    try:
        policy, repository = backuppolicy.policy_of(view, service), repository_of(view, service)
    except InvalidArgument:
        return  # `planned` records the error
    cluster = view.cluster()
    assert policy is not None
    for number, status in running.items():
        member = Member(service=service.spec.name, slot=number)
        sets = [volume_set for volume_set in view.all(VolumeSet) if member in volume_set.members]
        if any(
            volume_set.transfer is not None and volume_set.transfer.phase is not Phase.COPYING for volume_set in sets
        ):
            continue
        # A freeze would fail the deployment's checks. The node drops its copy, and begins again afterwards.
        if policy.is_default and not status.copied_at and defaultbackups.is_being_deployed(view, service, now):
            continue
        tasks = [task for task in view.tasks_of_slot(service.id, number) if task.node_id == status.node_id]
        task = next((task for task in tasks if task.status.state is TaskState.RUNNING and task.wanted), None)
        # Nothing writes to the files of a stopped service or a removed slot, and no task could run the command.
        command = "" if service.stopped_at or service.slots[number].removed_at else policy.command
        if command and task is None and not status.checking and now < status.started_at + TASK_WAIT_NS:
            continue
        template = task.spec if task is not None else None
        contents = defaultbackups.contents_of(view, service, number, template)
        volumes, paths = contents.volumes, defaultbackups.select_further_paths(service, contents)
        binds = {name: path for name, path in contents.binds.items() if name not in paths}
        known = status.repository == repository.location
        named = {*map(bind_name, included_binds(service.spec.labels)), *(() if policy.is_default else volumes)}
        repository_id = status.repository_id if known else ""
        if not policy.repository and (site := view.site_backup()) is not None:
            repository_id = site.settings.repository_id  # only `shoal site set` creates or replaces that repository
        order = BackupOrder(
            id=status.run_id,
            name=f"{service.spec.name}.{number}",
            volumes=volumes,
            repository=repository,
            owner=cluster.id if cluster is not None else "",
            keep={} if _is_in_doubt(view, status, policy) else policy.keep,
            command=command,
            container_id=task.status.container_id if task is not None else "",
            max_freeze_ns=labels.duration_of(service.spec.labels, labels.MAX_FREEZE),
            identities={
                name: identity
                for volume_set in sets
                for name, identity in volume_set.identities.items()
                if name in volumes
            },
            origins={name: origin for volume_set in sets for name, origin in volume_set.origins.items()},
            binds=binds,
            paths=paths,
            secrets=list_secret_files(view.site_backup(), repository.credentials),
            repository_id=repository_id,
            repository_exists=known and bool(status.snapshot),
            new_repository=status.new_repository and bool(policy.repository),
            check=status.snapshot if status.checking and policy.check is not None else "",
            share=(status.checked_shares % CHECK_WEEKS + 1, CHECK_WEEKS) if status.checking else None,
            is_default=policy.is_default,
            optional=sorted({*volumes, *binds} - named),
            is_damaged=bool(repositorychecks.describe_damage(view, status)),
            freeze_timed_out=status.freeze_timed_out,
            is_extra=status.is_extra,
        )
        yield status, order


def list_secret_files(site: SiteBackup | None, credentials: bytes) -> list[Fingerprint]:
    """Those that no snapshot may have. Every node with data can read the repository."""
    contents = [credentials] if site is None else [credentials, site.settings.credentials, site.settings.key]
    return [fingerprint_of(content) for content in dict.fromkeys(contents)]


def _is_in_doubt(view: View, status: BackupStatus, policy: labels.BackupPolicy) -> bool:
    """After a failed check of the repository, the older snapshots may be the only good ones."""
    site = view.site_backup()
    if not policy.repository and site is not None and site.check_error:
        return True
    return bool(status.check_error or repositorychecks.describe_damage(view, status))


def apply_report(view: View, service: Service, node_id: str, report: VolumeReport, now: int) -> Service:
    for number, slot in service.slots.items():
        status = slot.backup
        if status is None or (status.run_id, status.node_id) != (report.id, node_id):
            continue
        if report.progress is not None:
            status = replace(status, copied_bytes=report.progress.copied_bytes, total_bytes=report.progress.total_bytes)
            status = replace(status, copied_at=status.copied_at or now * report.ready)
            status = replace(status, waiting=status.waiting if report.waiting is None else report.waiting)
        else:
            status = _record_report(status, _with_ignored_data(view, service, number, report), now)
        if report.snapshot:  # also with an error, if only the removal of old snapshots failed
            status = replace(status, snapshot=report.snapshot, taken_at=report.taken_at, freeze_ns=report.freeze_ns)
            notice = "; ".join(filter(None, (report.notice, UNCHECKED if status.check_error else "")))
            status = replace(status, repository_id=report.repository_id, notice=notice, owes_snapshot=False)
            names = [*labels.volume_names(service, number), *backuppolicy.bind_sources(service, number)]
            # A task of an earlier spec may still have run. A node before release 0.6.0 does not say what it has read.
            origins = {name: report.origins[name][:64] for name in names if name in report.origins}
            if report.origins:
                names = list(origins) or sorted(report.origins)[:1]
            status = replace(status, volumes=names, origins=origins)
        return replace(service, slots=service.slots | {number: replace(slot, backup=status)})
    return service


def _with_ignored_data(view: View, service: Service, number: int, report: VolumeReport) -> VolumeReport:
    """A node of release 0.10.0 leaves out further paths and single files without saying that they are data."""
    node = view.get(Node, service.slots[number].home)
    if node is None or node.has_level(ALL_DATA_LEVEL):
        return report
    contents = defaultbackups.contents_of(view, service, number)
    paths = defaultbackups.select_further_paths(service, contents)
    if paths and len(paths) == len(contents.volumes) + len(contents.binds):
        report = replace(report, done=True, error="")  # to that node, the order was empty
    ignored = [*paths, *(name for name in report.left_out if name in contents.binds)]
    lacking = {name: f"upgrade node {node.shown_name} to back up {contents.binds[name]}" for name in ignored}
    return replace(report, left_out=sorted({*report.left_out, *ignored}), lacking=lacking)


def _record_report(status: BackupStatus, report: VolumeReport, now: int) -> BackupStatus:
    """The last report of a run."""
    after = _record_end(status, report.error, now)
    if status.checking:
        return replace(after, damaged=after.damaged or report.damaged)
    if report.snapshot and status.repository_id not in ("", report.repository_id):  # as with --new-repository
        after = replace(after, check_error="", damaged=False)
    if report.done:
        left_out = [name[:255] for name in report.left_out[:100]]
        lacking = {name: report.lacking[name][:600] for name in left_out if name in report.lacking}
        after = replace(after, left_out=left_out, lacking=lacking, shares_disk=report.shares_disk)
    timed_out = report.freeze_timed_out or (status.freeze_timed_out and not report.snapshot)
    after = replace(after, attempts=defaultbackups.count_attempts(status, report))
    return replace(after, has_copied=report.has_copied, freeze_timed_out=timed_out)
