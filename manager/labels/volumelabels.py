"""The labels for volumes that move, standby copies and backups. Pure."""

import posixpath
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from api.errors import InvalidArgument
from api.rules.labels import httplabels
from api.rules.labels.backuplabels import BINDS, check_mounts, check_volumes, included_binds
from api.rules.labels.disposable import covers_path
from api.rules.specs import templates
from api.rules.volumes import backups
from api.rules.volumes.datamounts import is_data
from api.types.labels import (
    BACKUP,
    BACKUP_COMMAND,
    BACKUP_REPOSITORY,
    BACKUP_SECRET,
    DEPLOYED_BY,
    REPLICATED,
    STANDBY,
    VOLUMES,
)
from api.types.mountsharing import is_local_volume, is_system_path, volumes_of_all_replicas, written_directories
from api.types.objects import Node, Service
from api.types.swarm import ServiceSpec, TaskSpec
from api.types.volumelocations import LOCATION_LABEL, SHARE_LABEL
from base.clock import NS
from manager.cron import schedule as cron
from manager.labels.definitions import MOVE, is_replicated, parse_bounded_duration, stays_with_data
from manager.store.view import View

KEEP_OLD: Final = "shoal.volumes.keep-old"
MAX_FREEZE: Final = "shoal.volumes.max-freeze"
KEEP: Final = "shoal.backup.keep"
CHECK: Final = "shoal.backup.check"
TIMEZONE: Final = "shoal.backup.timezone"
ZONE: Final = "shoal.backup.zone"
"""The same as `TIMEZONE`."""
_NAMES: Final = (
    STANDBY,
    KEEP_OLD,
    MAX_FREEZE,
    BACKUP_REPOSITORY,
    BACKUP_SECRET,
    KEEP,
    BACKUP_COMMAND,
    BINDS,
    CHECK,
    TIMEZONE,
)
NAMES: Final = (*_NAMES, ZONE)
PREFIX: Final = f"{VOLUMES}."

_HOUR_NS: Final = 3600 * NS
_DURATIONS: Final = {
    STANDBY: (0, 5 * NS, 168 * _HOUR_NS, "5s to 168h"),
    KEEP_OLD: (24 * _HOUR_NS, 0, 8760 * _HOUR_NS, "0s to 8760h"),
    MAX_FREEZE: (30 * NS, NS, _HOUR_NS, "1s to 1h"),
}
"""Default, minimum, maximum, and the range in words."""


class BackupPolicy(NamedTuple):
    schedule: cron.CronSchedule
    repository: str
    """Empty for the repository of the site."""
    keep: dict[str, int]
    command: str
    check: cron.CronSchedule | None
    is_default: bool = False
    """The site's default has given it, and no label (`manager.labels.backuppolicy`)."""


def has_move_policy(labels: Mapping[str, str]) -> bool:
    return labels.get(VOLUMES) == MOVE


def is_protected(labels: Mapping[str, str]) -> bool:
    """Whether Shoal moves the service's volumes or backs them up."""
    return has_move_policy(labels) or BACKUP in labels


def duration_of(labels: Mapping[str, str], name: str) -> int:
    """The value of STANDBY (0: none), KEEP_OLD or MAX_FREEZE, in ns."""
    default, least, most, _ = _DURATIONS[name]
    value = parse_bounded_duration(labels.get(name, ""), most)
    return default if value is None or value < least else value


def inherits_repository(labels: Mapping[str, str]) -> bool:
    """Whether the service's backups go to the repository of the site."""
    return BACKUP in labels and BACKUP_REPOSITORY not in labels and BACKUP_SECRET not in labels


def check_repository(view: View, labels: Mapping[str, str]) -> None:
    """Raises InvalidArgument if the service has backups, but no repository."""
    if inherits_repository(labels) and view.site_backup() is None:
        raise InvalidArgument(
            f"label {BACKUP} needs the label {BACKUP_REPOSITORY} "
            f"(example: {BACKUP_REPOSITORY}=sftp:user@host:/srv/backups), or a repository for "
            "the whole site: shoal site set"
        )


def backup_policy(labels: Mapping[str, str]) -> BackupPolicy | None:
    """None without the label. Raises InvalidArgument naming the label."""
    if BACKUP not in labels:
        return None
    if not inherits_repository(labels):
        for name, example in (
            (BACKUP_REPOSITORY, "sftp:user@host:/srv/backups"),
            (BACKUP_SECRET, "backup-credentials"),
        ):
            if not labels.get(name):
                raise InvalidArgument(f"label {BACKUP} needs the label {name} (example: {name}={example})")
        _parse_label(BACKUP_REPOSITORY, backups.check_location, labels[BACKUP_REPOSITORY])
    return BackupPolicy(
        cron.parse(BACKUP, labels[BACKUP], *cron.zone_of(labels, TIMEZONE, ZONE)),
        labels.get(BACKUP_REPOSITORY, ""),
        _parse_label(KEEP, backups.parse_retention, labels.get(KEEP, "")),
        labels.get(BACKUP_COMMAND, ""),
        cron.parse(CHECK, labels[CHECK], *cron.zone_of(labels, TIMEZONE, ZONE)) if CHECK in labels else None,
    )


def _parse_label[T](label: str, parse: Callable[[str], T], text: str) -> T:
    try:
        return parse(text)
    except InvalidArgument as error:
        raise InvalidArgument(f"label {label}: {error.message}") from None


def volume_names(
    service: Service, slot: int, template: TaskSpec | None = None, *, node: Node | None = None
) -> list[str]:
    """The local volumes of a slot, with templates expanded."""
    mounts = (template or service.spec.task_template).container_spec.mounts
    node_id, hostname = (node.id, node.shown_name) if node is not None else ("", "")
    known = templates.make_context(
        service_name=service.spec.name, labels=service.spec.labels, slot=slot, node_id=node_id, hostname=hostname
    )
    names = set()
    for mount in filter(is_local_volume, mounts):
        try:
            names.add(templates.expand(mount.source, known, "volume"))
        except InvalidArgument:
            continue  # the node rejects such a task
    return sorted(names)


def describe_uncovered_mounts(labels: Mapping[str, str], mounts: Mapping[str, str]) -> list[str]:
    """A sentence for each writable mount that a move or a backup leaves out. `mounts`: as `VolumeSet.other_mounts`.

    For a service of `shoal deploy`, the plan and `shoal site` say what backups lack.
    """
    omits_backups = BACKUP in labels and DEPLOYED_BY not in labels
    nouns = {"bind": "bind mount", "anonymous": "anonymous volume", "external": "volume with a driver or options"}
    warnings = []
    for path, kind in sorted(mounts.items()):
        backed_up = not omits_backups or (kind == "bind" and posixpath.normpath(path) in included_binds(labels))
        omitting = []
        if has_move_policy(labels) and kind != "external":  # each node reaches such a volume itself
            omitting.append("moves")
        if not backed_up:
            omitting.append("backups")
        if omitting:
            warnings.append(f"{' and '.join(omitting)} leave out the {nouns.get(kind, 'mount')} at {path}")
    return warnings


UNCOVERED_HINT: Final = f"mount a named volume there or make it read-only; {BINDS}=PATH backs up a bind mount"


def find_warnings(spec: ServiceSpec, *, is_spread: bool) -> list[str]:
    mounts = {}
    for mount in (mount for mount in spec.task_template.container_spec.mounts if not mount.read_only):
        if mount.type == "bind" and not is_system_path(mount.source):
            mounts[mount.target] = "bind"
        elif mount.type == "volume" and not is_local_volume(mount):
            mounts[mount.target] = "external" if mount.source else "anonymous"
    return (
        [f"{text}: {UNCOVERED_HINT}" for text in describe_uncovered_mounts(spec.labels, mounts)]
        + _replica_warnings(spec, is_spread=is_spread)
        + _directory_warnings(spec)
    )


def _replica_warnings(spec: ServiceSpec, *, is_spread: bool) -> list[str]:
    replicas = spec.mode.replicated.replicas if spec.mode.replicated is not None else None
    volumes = volumes_of_all_replicas(spec.task_template.container_spec.mounts)
    volumes = [mount for mount in volumes if not covers_path(spec.labels, mount.target)]
    if is_replicated(spec.labels):
        return []
    if not volumes or (replicas or 0) < 2 or not stays_with_data(spec.labels) or spec.labels.get(SHARE_LABEL) == "true":
        return []
    if LOCATION_LABEL in spec.labels and not is_spread and not is_protected(spec.labels):
        return []  # `shoal deploy` has placed the replicas, which share their volumes as under Compose
    if has_move_policy(spec.labels):
        return [
            f"each node has its own volume {volumes[0].source}: a replica that you add starts empty on another node, "
            "or waits for one. Replicas that start together on one node write to the same files, which corrupts a "
            "database"
        ]
    return [
        f"each node has its own volume {volumes[0].source}: replicas on one node write to the same files, which "
        "corrupts a database, and a replica on another node starts empty"
    ]


def _directory_warnings(spec: ServiceSpec) -> list[str]:
    labels, replicas = spec.labels, spec.mode.replicated.replicas if spec.mode.replicated is not None else None
    follows_data = stays_with_data(labels) or LOCATION_LABEL in labels
    if (replicas or 0) < 2 or not follows_data or labels.get(SHARE_LABEL) == "true" or httplabels.HOST in labels:
        return []
    mounts = written_directories(spec.task_template.container_spec.mounts)
    mounts = [mount for mount in mounts if is_data(mount) and not covers_path(labels, mount.target)]
    shared = [mount.source for mount in mounts if ".Task." not in mount.source]
    if not shared:
        return []
    return [
        f"replicas on one node write to the same files in {shared[0]}, which corrupts a database. If the program "
        f"supports several writers, set the label {SHARE_LABEL}=true"
    ]


def check_sharing(spec: ServiceSpec) -> None:
    """Raises InvalidArgument for a wrong value."""
    if spec.labels.get(SHARE_LABEL, "false") not in ("true", "false"):
        raise InvalidArgument(f"label {SHARE_LABEL}: {spec.labels[SHARE_LABEL]!r} is neither true nor false")


def check(spec: ServiceSpec) -> None:
    """Raises InvalidArgument for a wrong value, and for a service whose volumes cannot be moved or backed up."""
    labels = spec.labels
    for name in labels:
        if name.startswith((PREFIX, f"{BACKUP}.")) and name not in NAMES:
            raise InvalidArgument(f"unknown label {name} (known: {', '.join(_NAMES)})")
        if name.startswith(f"{BACKUP}.") and BACKUP not in labels:
            raise InvalidArgument(f"label {name} needs the label {BACKUP} (example: {BACKUP}='0 3 * * *')")
        if name in (STANDBY, KEEP_OLD) and not has_move_policy(labels):
            raise InvalidArgument(f"label {name} needs the label {VOLUMES}={MOVE}")
        if name in _DURATIONS:
            _, least, most, words = _DURATIONS[name]
            if (value := parse_bounded_duration(labels[name], most)) is None or value < least:
                raise InvalidArgument(f"label {name}: {labels[name]!r} is not a duration from {words} (example: 5m)")
    if backup_policy(labels) is not None:
        _parse_label(BACKUP_REPOSITORY, backups.refuse_password, labels.get(BACKUP_REPOSITORY, ""))
        check_mounts(spec)
    if is_replicated(labels):
        _check_replicated(spec)
    if has_move_policy(labels):
        check_volumes(spec, f"{VOLUMES}={MOVE}")
        if not _is_restarted(spec):
            raise InvalidArgument(
                f"label {VOLUMES}={MOVE}: a move starts the task again, which the restart condition none, jobs and "
                f"scheduled services do not allow. Use {VOLUMES}=stay"
            )


def _check_replicated(spec: ServiceSpec) -> None:
    label = f"{VOLUMES}={REPLICATED}"
    check_volumes(spec, label)
    if not _is_restarted(spec):
        raise InvalidArgument(f"label {label}: members have to be restarted, so they cannot be jobs or have a schedule")
    if any(
        config is not None and config.order == "start-first" for config in (spec.update_config, spec.rollback_config)
    ):
        raise InvalidArgument(f"label {label}: two tasks would write to a member's volume. Use the order stop-first")
    if spec.labels.get(SHARE_LABEL) == "true":
        raise InvalidArgument(f"label {label}: each member has its own volume. Remove the label {SHARE_LABEL}")


def _is_restarted(spec: ServiceSpec) -> bool:
    policy = spec.task_template.restart_policy
    return not cron.is_labelled(spec.labels) and (policy is None or policy.condition != "none")
