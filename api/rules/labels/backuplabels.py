"""Which services and mounts the labels `shoal.backup*` can cover, and what a rollback keeps of them. Pure."""

import posixpath
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.volumes.datamounts import is_data
from api.types.labels import BACKUP, BACKUP_COMMAND, DEPLOYED_BY
from api.types.mountsharing import has_path, is_local_volume, is_system_path
from api.types.swarm import Mount, ServiceSpec

BINDS: Final = "shoal.backup.binds"
_VARYING: Final = (".Node", ".Task.ID", ".Task.Name", ".Service.ID")


def is_backup_label(name: str) -> bool:
    return name == BACKUP or name.startswith(f"{BACKUP}.")


def included_binds(labels: Mapping[str, str]) -> list[str]:
    """The paths in the container whose bind mounts are part of backups."""
    return [posixpath.normpath(path.strip()) for path in labels.get(BINDS, "").split(",") if path.strip()]


def covers_mount(labels: Mapping[str, str], mount: Mount) -> bool:
    """Whether the service's schedule includes this named volume or directory."""
    is_listed = posixpath.normpath(mount.target) in included_binds(labels)
    return BACKUP in labels and (mount.type == "volume" or is_listed)


def can_cover_mount(spec: ServiceSpec, mount: Mount) -> bool:
    """Whether the managers would accept labels that back this mount up."""
    return _is_accepted(spec, {BACKUP: "@daily", BINDS: mount.target if mount.type == "bind" else ""})


def can_copy_mount(spec: ServiceSpec, mount: Mount) -> bool:
    """Whether a backup can include this mount, whatever the service's other mounts are."""
    if spec.mode.on_each_node or spec.mode.is_job or _varies(mount.source):
        return False
    return has_path(mount) or (is_local_volume(mount) and not _has_options(mount))


def _has_options(mount: Mount) -> bool:
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    return driver is not None and bool(driver.options)


def with_schedule(earlier: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    """`earlier` with the present backups. It is unchanged if there are none, or if it has nothing to back up.

    The present repository has the newest snapshots, and an earlier retention could delete them.
    """
    if BACKUP not in present.labels:
        return earlier
    kept = {name: value for name, value in present.labels.items() if is_backup_label(name) and name != BINDS}
    if BACKUP in earlier.labels:  # the command runs in the task, so it belongs to the earlier image
        kept.pop(BACKUP_COMMAND, None)
        if BACKUP_COMMAND in earlier.labels:
            kept[BACKUP_COMMAND] = earlier.labels[BACKUP_COMMAND]
    paths = dict.fromkeys([*included_binds(present.labels), *included_binds(earlier.labels)])
    mounted = [path for path in paths if _is_accepted(earlier, {BACKUP: "@daily", BINDS: path})]
    if BINDS in present.labels and mounted == included_binds(present.labels):
        kept[BINDS] = present.labels[BINDS]  # another spelling would be a change
    elif mounted:
        kept[BINDS] = ",".join(mounted)
    if not _is_accepted(earlier, kept):
        return earlier
    others = {name: value for name, value in earlier.labels.items() if not is_backup_label(name)}
    return replace(earlier, labels=others | kept)


def _is_accepted(spec: ServiceSpec, labels: dict[str, str]) -> bool:
    try:
        others = {name: value for name, value in spec.labels.items() if not is_backup_label(name)}
        check_mounts(replace(spec, labels=others | labels))
    except InvalidArgument:
        return False
    return True


def check_mounts(spec: ServiceSpec) -> None:
    """Raises InvalidArgument if the service has nothing that its labels can back up."""
    mounts = spec.task_template.container_spec.mounts
    sources = {posixpath.normpath(mount.target): mount.source for mount in mounts if mount.type == "bind"}
    for path in included_binds(spec.labels):
        if path not in sources:
            raise InvalidArgument(f"label {BINDS}: the service has no bind mount at {path!r} in its container")
        if is_system_path(sources[path]) or _varies(sources[path]):
            raise InvalidArgument(f"label {BINDS}: {sources[path]} is not a directory that keeps the service's data")
    check_volumes(spec, BACKUP)


def check_volumes(spec: ServiceSpec, label: str) -> None:
    """Raises InvalidArgument, naming `label`, unless Shoal can copy the service's volumes."""
    if spec.mode.on_each_node or spec.mode.is_job:
        raise InvalidArgument(f"label {label} works only for replicated services, not in mode {spec.mode.name}")
    mounts = [mount for mount in spec.task_template.container_spec.mounts if is_local_volume(mount)]
    has_paths = label == BACKUP and bool(included_binds(spec.labels))
    if label == BACKUP and DEPLOYED_BY in spec.labels:  # its backups have all its data, and copy a device as a path
        has_paths = has_paths or any(map(is_data, spec.task_template.container_spec.mounts))
        mounts = [mount for mount in mounts if not has_path(mount)]
    if not mounts and not has_paths:
        raise InvalidArgument(
            f"label {label}: the service has no named local volume (example: --mount source=data,target=/data)"
        )
    for mount in mounts:
        if _has_options(mount):
            raise InvalidArgument(
                f"label {label}: volume {mount.source} has driver options, so its data is not in Shoal's data root"
            )
        if _varies(mount.source):
            raise InvalidArgument(
                f"label {label}: the name of volume {mount.source} changes with the task or its node. "
                "Use only {{.Task.Slot}} and {{.Service.Name}}"
            )


def _varies(source: str) -> bool:
    return "{{" in source and any(name in source for name in _VARYING)
