"""What is wrong with a service's backups, standby copy and moves. Pure."""

from collections.abc import Iterator
from typing import Final

from api.errors import InvalidArgument
from api.rules.volumes.volumenames import old_copy_name
from api.rules.wording.logins import without_logins
from api.types.labels import STANDBY
from api.types.lease import is_exclusive
from api.types.objects import Node, Service
from api.types.overview import Problem
from api.types.volumesets import OldCopyKind, Standby, VolumeSet
from base.clock import NS
from manager.controlapi.pendingreasons import format_duration
from manager.data import origins
from manager.data.membership import services_of, tasks_on_source
from manager.data.places import replicas_of
from manager.data.volumesets import arguments_for, describe_loss, recovery_commands
from manager.labels import volumelabels as labels
from manager.labels.definitions import is_replicated, volume_policy
from manager.replication import membersets
from manager.spec.checks import problem_key, service_problem
from manager.store.view import View
from manager.volumes import backups, standby, transfers
from manager.volumes.locations import needed_directory
from manager.volumes.replicated import list_sharing_slots
from manager.volumes.repositorychecks import REPAIR
from manager.volumes.targets import is_intact, is_ready, nodes_that_block_a_failover
from manager.volumes.wayback import describe_adoption

OVERDUE_NS: Final = 3600 * NS
"""A backup is overdue this long after its scheduled time."""
NOTICE_NS: Final = 24 * 3600 * NS
STANDBY_SLACK_NS: Final = 60 * NS
SWITCH_OFF: Final = "switch it off, because it may still take writes, and run"

Finding = tuple[str, str, str, str, str]
"""The check, the part of the key, what, why, and the hint."""


def is_watched(service: Service) -> bool:
    return bool(volume_policy(service.spec.labels))


def find_volume_problems(view: View, service: Service, now: int) -> Iterator[Problem]:
    if not is_watched(service):
        return
    name = service.spec.name
    findings = [*_check_backups(view, service, now), *_backup_warnings(service)]
    for volume_set in view.all(VolumeSet):
        if any(member.service == name for member in volume_set.members):
            of_set = [
                *_check_lost_volumes(view, volume_set, name),
                *_check_shared_volume(view, volume_set, service),
                *_find_transfer_problems(view, volume_set),
                *_check_stranded_transfer(view, volume_set, service),
                *_check_standby(view, volume_set, now),
                *_old_copies(view, volume_set),
                *_replaced_copies(view, volume_set),
                *_other_copies(view, volume_set, service),
                *_find_warnings(volume_set, service, now),
            ]
            findings += [
                (check, problem_key(volume_set.id, part), what, why, hint) for check, part, what, why, hint in of_set
            ]
    for check, part, what, why, hint in {finding[2:]: finding for finding in findings}.values():
        yield service_problem(check, service, what, why, hint, part=part)


def _check_backups(view: View, service: Service, now: int) -> Iterator[Finding]:
    name = service.spec.name
    try:
        policy = labels.backup_policy(service.spec.labels)
        if policy is None:
            return
        location = without_logins(backups.repository_of(view, service).location)
    except InvalidArgument as error:
        yield "backup", "", f"{name} cannot be backed up", error.message, "correct the labels or the secret"
        return
    for number, slot in sorted(service.slots.items()):
        status = slot.backup
        hint = f"shoal volume backup {name} tries again now; if the cause is unclear, check the repository {location}"
        if status is None or slot.removed_at:
            continue
        if "not enough disk space" in status.error:
            hint = f"free disk space on that node; shoal volume backup {name} then tries again"
        last = (
            f"the last backup is {format_duration(max(now - status.taken_at, 0))} old"
            if status.taken_at
            else "it has no backup"
        )
        if status.check_error:
            what = f"The check of the backups of {name}.{number} failed"
            yield (
                "backup-check",
                str(number),
                what,
                status.check_error,
                f"{REPAIR}. shoal volume backup {name} then repeats the check"
                if status.damaged
                else "it is repeated in an hour",
            )
        if status.waiting:
            what = f"The backup of {name}.{number} waits"
            yield "backup-lock", str(number), what, f"{status.waiting}; {last}", "see restic list locks"
        if status.error:
            yield "backup", str(number), f"The backup of {name}.{number} failed", f"{last}; {status.error}", hint
        elif now > policy.schedule.next(max(status.taken_at, status.since)) + OVERDUE_NS:
            yield (
                "backup",
                str(number),
                f"The backup of {name}.{number} is overdue",
                last,
                "shoal volume ls shows its progress",
            )


def _backup_warnings(service: Service) -> Iterator[Finding]:
    for number, slot in sorted(service.slots.items()):
        if slot.backup is not None and slot.backup.notice and not slot.removed_at:
            what = f"The last backup of {service.spec.name}.{number} was made with a warning"
            yield (
                "volume-notice",
                f"backup/{number}",
                what,
                slot.backup.notice,
                "the next backup shows whether it persists",
            )


def _check_lost_volumes(view: View, volume_set: VolumeSet, service: str) -> Iterator[Finding]:
    if (
        volume_set.identities
        and volume_set.transfer is None
        and (reason := describe_loss(view, volume_set, volume_set.volumes))
    ):
        yield (
            "volume-lost",
            "",
            f"The data of {service} is not where it was",
            reason,
            recovery_commands(view, volume_set, service),
        )


def _check_shared_volume(view: View, volume_set: VolumeSet, service: Service) -> Iterator[Finding]:
    name, slots = service.spec.name, list_sharing_slots(volume_set, service)
    if len(slots) > 1:
        yield (
            "two-writers",
            "members",
            f"Members {' and '.join(map(str, slots))} of {name} share volume {', '.join(volume_set.volumes)} on "
            f"{view.node_name(volume_set.node_id)}",
            "two servers on the same files corrupt a database",
            f"shoal scale {name}=0 and then shoal scale {name}={replicas_of(service.spec)} leave it to one member, "
            "and the others start empty on free nodes. Check the data afterwards",
        )


def _find_warnings(volume_set: VolumeSet, service: Service, now: int) -> Iterator[Finding]:
    name = service.spec.name
    if omitted := labels.describe_uncovered_mounts(service.spec.labels, volume_set.other_mounts):
        yield (
            "volume-notice",
            "uncovered",
            f"Not all data of {name} is protected",
            "; ".join(omitted),
            labels.UNCOVERED_HINT,
        )
    if volume_set.notice and now < volume_set.notice_at + NOTICE_NS:
        yield (
            "volume-notice",
            "unexpected",
            f"A volume of {name} was not as expected",
            volume_set.notice,
            "check that node's disk",
        )
    if volume_set.standby is not None and volume_set.standby.unchecked:
        why = "release 0.2.0 made it or served it, and that release can copy files incorrectly"
        yield (
            "volume-notice",
            "unchecked",
            f"The standby copy of {name} is not confirmed by checksums",
            why,
            "upgrade both nodes",
        )


def _other_copies(view: View, volume_set: VolumeSet, service: Service) -> Iterator[Finding]:
    for copy in volume_set.other_copies:
        node = view.node_name(copy.node_id)
        # A node takes only one member.
        residents = [one.volume_set for one in membersets.find(view, service).values()]
        adopter = next(
            (other for other in residents if (other.node_id, other.volumes) == (copy.node_id, volume_set.volumes)),
            volume_set,
        )
        hint = f"shoal volume adopt {arguments_for(adopter, service)} {node}"
        if copy.name not in volume_set.volumes:
            hint += f" --copy {copy.name}"
        hint += " makes it the current data, without any later writes"
        if is_replicated(service.spec.labels):
            hint = f"after shoal scale {service.spec.name}=0, {hint}"
        if is_intact(view, volume_set) and volume_set.identities:
            hint += f". If the service has the right data, run shoal volume rm {copy.name} --node {node}"
        yield (
            "volume-notice",
            f"{copy.node_id}/{copy.name}",
            f"Node {node} has volume {copy.name} with other data of {service.spec.name}",
            "the service does not use it",
            hint,
        )


def _find_transfer_problems(view: View, volume_set: VolumeSet) -> Iterator[Finding]:
    if volume_set.blocked:
        what = f"Volume {', '.join(volume_set.volumes)} cannot leave node {view.node_name(volume_set.node_id)}"
        yield (
            "volume-move",
            "",
            what,
            volume_set.blocked,
            "fix the cause, then wait for the retry or run shoal volume move SERVICE",
        )


def _check_stranded_transfer(view: View, volume_set: VolumeSet, service: Service) -> Iterator[Finding]:
    transfer = volume_set.transfer
    if transfer is None or not transfers.is_stranded(view, volume_set):
        return
    target, arguments = view.node_name(transfer.target), arguments_for(volume_set, service)
    hint = f"start {target}, or replace it by another failover, restore or adoption"
    if is_intact(view, volume_set):
        source = view.node_name(volume_set.node_id)
        hint = f"start {target}. To stay on the present data: shoal volume adopt {arguments} {source}"
    what = f"The {transfer.kind.value} of {', '.join(volume_set.volumes)} cannot finish"
    yield "volume-home", "stranded", what, f"node {target} is down", hint


def _check_standby(view: View, volume_set: VolumeSet, now: int) -> Iterator[Finding]:
    state, volumes = volume_set.standby, ", ".join(volume_set.volumes)
    if state is None or volume_set.transfer is not None or volume_set.missing:
        return
    age = (
        f"the standby copy is {format_duration(max(now - state.taken_at, 0))} old"
        if state.taken_at
        else "there is no copy yet"
    )
    allowed_ns = 2 * standby.interval_ns(view, volume_set) + STANDBY_SLACK_NS
    late = now > max(state.taken_at, state.since) + allowed_ns
    if not is_ready(view.get(Node, volume_set.node_id)):
        if _has_usable_standby(view, volume_set):
            what = f"Volume {volumes} is on node {view.node_name(volume_set.node_id)}, which is down"
            yield "volume-home", "", what, age, f"if the node does not come back, {_recovery_advice(view, volume_set)}"
    elif state.unwanted_since:
        return
    elif state.error:
        # Only the copy's age counts here, because `since` begins again with each node that is tried.
        is_recent = bool(state.taken_at) and now <= state.taken_at + allowed_ns
        yield (
            "volume-notice" if is_recent else "standby",
            "standby" if is_recent else "",
            f"The standby copy of {volumes} is not refreshed",
            f"{state.error}; {age}",
            _refresh_hint(view, volume_set, state),
        )
    elif state.target and not is_ready(view.get(Node, state.target)):
        what = f"The standby node of {volumes}, {view.node_name(state.target)}, is down"
        yield "standby", "", what, age, "bring it back; otherwise another node takes over"
    elif late:
        yield "standby", "", f"The standby copy of {volumes} is late", age, "shoal volume ls shows its progress"
    elif state.taken_at and (reason := nodes_that_block_a_failover(view, volume_set).get(state.node_id)):
        what = f"A failover could not use the standby copy of {volumes}"
        yield "volume-notice", "unusable", what, reason, "the copy goes to a suitable node as soon as there is one"


def _refresh_hint(view: View, volume_set: VolumeSet, state: Standby) -> str:
    if not state.target and needed_directory(view, volume_set):
        return f"a standby copy has only volumes: keep the directory's files in a volume, or remove the label {STANDBY}"
    if not state.target:
        return (
            "provide another node that can run the service: docker node update --availability active NODE ends a "
            "drain, and shoal node add USER@HOST adds a node"
        )
    nodes = f"{view.node_name(state.target)} and {view.node_name(volume_set.node_id)}"
    return f"run sudo shoal doctor on {nodes}, and correct what it finds; the copy is retried automatically"


def _has_usable_standby(view: View, volume_set: VolumeSet) -> bool:
    state = volume_set.standby
    if state is None or not state.taken_at or origins.missing_in_standby(view, volume_set):
        return False
    return is_ready(view.get(Node, state.node_id))


def _recovery_advice(view: View, volume_set: VolumeSet) -> str:
    return f"{SWITCH_OFF if may_take_writes(view, volume_set) else 'run'} {_failover_command(view, volume_set)}"


def may_take_writes(view: View, volume_set: VolumeSet) -> bool:
    """Whether a task may still run on the set's node, which the managers cannot reach. They wait for the end of an
    exclusive task."""
    if is_ready(node := view.get(Node, volume_set.node_id)):
        return False
    if node is None:  # its tasks were deleted with it
        return not all(is_exclusive(service.spec.labels) for service, _ in services_of(view, volume_set))
    return not all(is_exclusive(task.labels) for task in tasks_on_source(view, volume_set))


def failover_hints(view: View, node_id: str) -> list[str]:
    """The advice that starts the services of a lost node on their standby copies."""
    commands = []
    for volume_set in view.all(VolumeSet):
        if volume_set.node_id != node_id or volume_set.transfer is not None:
            continue
        if _has_usable_standby(view, volume_set) and any(services_of(view, volume_set)):
            commands.append(_recovery_advice(view, volume_set))
    return sorted(commands)


def _failover_command(view: View, volume_set: VolumeSet) -> str:
    """The command, for a member that has the label which it needs."""
    movers = [service for service, _ in services_of(view, volume_set) if labels.has_move_policy(service.spec.labels)]
    return f"shoal volume failover {arguments_for(volume_set, movers[0]) if movers else 'SERVICE'}"


def _old_copies(view: View, volume_set: VolumeSet) -> Iterator[Finding]:
    for old in volume_set.old_copies:
        if old.error:
            what = f"Node {view.node_name(old.node_id)} cannot rename or remove an old copy of {', '.join(old.volumes)}"
            yield "old-copy", f"{old.node_id}/{old.generation}", what, old.error, "remove the cause"


def _replaced_copies(view: View, volume_set: VolumeSet) -> Iterator[Finding]:
    for old in volume_set.old_copies:
        if old.kind is OldCopyKind.REPLACED and old.set_aside and old.volumes and not old.error:
            node, names = view.node_name(old.node_id), [old_copy_name(name, old.generation) for name in old.volumes]
            copies = ", ".join(names)
            if old.left_by_move:
                what = f"Node {node} keeps {copies}, the old copy of a move"
                why = "it has the data from before that move, and does not expire, because the data was replaced since"
            else:
                what = f"Node {node} keeps the data that a failover, a restore or a new volume replaced, as {copies}"
                why = "it may have writes that the current copy lacks"
            hint = "keep it: the current copy cannot be reached"
            if is_intact(view, volume_set):
                hint = f"copy what you need from it, then run shoal volume rm {' '.join(names)} --node {node}"
            if commands := describe_adoption(view, volume_set, old.node_id, dict(zip(old.volumes, names, strict=True))):
                hint = f"to return to it, without the writes since, run {commands}; otherwise {hint}"
            yield "volume-notice", f"{old.node_id}/{old.generation}", what, why, hint
