"""What the mounts of a task say about its data: whether it is on one node, and who else can write to it. Pure."""

import posixpath
from collections.abc import Iterable, Mapping
from pathlib import PurePosixPath

from api.types.labels import ANONYMOUS_LABEL, STACK_LABEL
from api.types.swarm import Mount, ServiceSpec, TaskSpec
from api.types.volumelocations import SHARE_LABEL

TIME_ZONE_FILES = ("/etc/localtime", "/etc/timezone")
"""Often mounted without `:ro`, but they hold no data."""
_OF_THE_HOST = ("/", *TIME_ZONE_FILES, "/tmp", "/var/tmp")
_PER_TASK_PLACEHOLDERS = (".Task.ID", ".Task.Name")


def is_persistent(mount: Mount) -> bool:
    """Whether the data outlives the task: a named volume or a bind mount."""
    return mount.type in ("volume", "bind") and bool(mount.source)


def is_local_volume(mount: Mount) -> bool:
    """Whether this is a named volume on the node's own disk. With an `addr` option, as for NFS and CIFS, the `local`
    driver mounts a remote file system."""
    if mount.type != "volume" or not mount.source:
        return False
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    if driver is None:
        return True
    remote = "addr=" in driver.options.get("o", "") or driver.options.get("type", "").startswith(("nfs", "cifs", "smb"))
    return driver.name in ("", "local") and not remote


def is_system_path(source: str) -> bool:
    """Whether a bind mount gives access to a socket or to the kernel, and so has no data to keep."""
    path = f"{posixpath.normpath(source)}/"
    return path.startswith(("/dev/", "/proc/", "/run/", "/sys/", "/var/run/")) or path.endswith(".sock/")


def holds_data(path: str) -> bool:
    """Whether a directory can have a service's data. What all programs of a host use has none."""
    return not is_system_path(path) and posixpath.normpath(path) not in _OF_THE_HOST


def place_of(mount: Mount) -> str:
    """Identifies a persistent mount's data on its node: a path, or else the name of a volume. A local volume with the
    option `bind` is another name for its device. Symbolic links and templates are not resolved."""
    if mount.type == "bind":
        return posixpath.normpath(mount.source)
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    if driver is not None and driver.name in ("", "local"):
        return bound_device(driver.options) or mount.source
    return mount.source


def has_path(mount: Mount) -> bool:
    """Whether its place is a directory or a file of the host, and not a volume's name."""
    return is_persistent(mount) and (mount.type == "bind" or place_of(mount) != mount.source)


def bound_device(options: Mapping[str, str]) -> str:
    """The directory for which a local volume with these options stands; empty if it has its own."""
    device = options.get("device", "")
    if device.startswith("/") and not {"bind", "rbind"}.isdisjoint(options.get("o", "").split(",")):
        return posixpath.normpath(device)
    return ""


def places_overlap(one: str, other: str) -> bool:
    """Whether two places have files in common: they are the same, or one is a directory within the other."""
    if not (one.startswith("/") and other.startswith("/")):
        return one == other
    first, second = PurePosixPath(one), PurePosixPath(other)
    return first.is_relative_to(second) or second.is_relative_to(first)


def written_data(mounts: Iterable[Mount]) -> list[Mount]:
    """The mounts through which a task writes data that outlives it. A socket or a device holds no such data."""
    persistent = (mount for mount in mounts if is_persistent(mount) and not mount.read_only)
    return [mount for mount in persistent if mount.type == "volume" or not is_system_path(mount.source)]


def written_directories(mounts: Iterable[Mount]) -> list[Mount]:
    """Those of them that are bind mounts, apart from what all programs of a host use."""
    return [mount for mount in written_data(mounts) if mount.type == "bind" and holds_data(mount.source)]


def has_writable_data(mounts: Iterable[Mount]) -> bool:
    """Whether a task writes to a named volume or to a directory of its own."""
    return any(mount.type == "volume" or holds_data(mount.source) for mount in written_data(mounts))


def repository_of(template: TaskSpec) -> str:
    """The last part of the image's name, without a tag or a digest."""
    return template.container_spec.image.partition("@")[0].rpartition("/")[2].partition(":")[0]


def is_same_program(one: TaskSpec, other: TaskSpec) -> bool:
    """Whether both run the same command of the same image, in any version."""
    first, second = one.container_spec, other.container_spec
    return repository_of(one) == repository_of(other) and (first.command, first.args) == (second.command, second.args)


def writable_local_volumes(mounts: Iterable[Mount]) -> list[str]:
    """The names of the local volumes that a slot's tasks write to, one task after the other."""
    names = (
        mount.source for mount in mounts if is_local_volume(mount) and not mount.read_only and not _is_per_task(mount)
    )
    return list(dict.fromkeys(names))


def volumes_of_all_replicas(mounts: Iterable[Mount]) -> list[Mount]:
    """The writable local volumes that have the same name in every slot, so that replicas on one node share them."""
    writable = (mount for mount in mounts if is_local_volume(mount) and not mount.read_only)
    return [mount for mount in writable if not ("{{" in mount.source and ".Task." in mount.source)]


def is_anonymous(mount: Mount) -> bool:
    """Whether `shoal deploy` has chosen the volume's name, for a path that the Compose file gives no volume."""
    return mount.volume_options is not None and ANONYMOUS_LABEL in mount.volume_options.labels


def is_adopted(mount: Mount) -> bool:
    """Whether it is the anonymous volume of one task, which `shoal deploy` has kept under its generated name."""
    return is_anonymous(mount) and "{{" not in mount.source


def shared_mount(first: Iterable[Mount], second: Iterable[Mount]) -> Mount | None:
    """A mount of `first` whose data `second` also mounts, if at least one of them can write to it."""
    others = [mount for mount in second if is_persistent(mount)]
    for mount in filter(is_persistent, first):
        if not _is_per_task(mount) and any(_mounts_overlap(mount, other) for other in others):
            return mount
    return None


def start_first_warning(spec: ServiceSpec) -> str:
    """The warning for a service whose old and new task can write to one local volume at once; empty for others,
    and if its user has declared that two tasks may write."""
    volumes = writable_local_volumes(spec.task_template.container_spec.mounts)
    configs = {"update": spec.update_config, "rollback": spec.rollback_config}
    kinds = [kind for kind, config in configs.items() if config is not None and config.order == "start-first"]
    if not volumes or not kinds or spec.labels.get(SHARE_LABEL) == "true":
        return ""
    if STACK_LABEL in spec.labels:  # its next deployment would undo what a flag has changed
        settings = " and ".join(f"deploy.{kind}_config.order: stop-first" for kind in kinds)
    else:
        settings = " ".join(f"--{kind}-order stop-first" for kind in kinds)
    return (
        f"the order start-first is used with the writable local volume {volumes[0]}: the old and the new task "
        "will write to it at the same time, which corrupts a database. "
        f"Use {settings}, or set the label {SHARE_LABEL}=true if the program supports concurrent writers."
    )


def _is_per_task(mount: Mount) -> bool:
    """Whether the source is a template that expands differently for each task."""
    return "{{" in mount.source and any(name in mount.source for name in _PER_TASK_PLACEHOLDERS)


def _mounts_overlap(one: Mount, other: Mount) -> bool:
    if one.read_only and other.read_only:
        return False
    # A volume keeps the options with which it was created, whatever a later spec says.
    return one.source == other.source or places_overlap(place_of(one), place_of(other))
