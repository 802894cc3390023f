"""The mounts of a new container, from all forms of a request. Pure.

`Binds` are texts, `Mounts` are typed, `Volumes` are targets alone, `VolumesFrom` names other containers. A later form
wins over an earlier form if the API document allows both, and is refused if the two contradict.
"""

import posixpath
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from api.errors import InvalidArgument
from api.types.container import ContainerConfig, HostConfig
from api.types.labels import CREATE_SUBPATH_LABEL
from api.types.mount import Mount
from api.types.swarm import BindOptions
from worker.engine.containers.config.binds import (
    PROPAGATION,
    Bind,
    check_destination,
    check_over_proc,
    check_path,
    parse_bind,
    parse_volumes_from,
)
from worker.engine.containers.model import MountRecord
from worker.engine.volumes.options import check_name


def plan_mounts(
    config: ContainerConfig,
    host: HostConfig,
    mounts_of: Callable[[str], Sequence[MountRecord]],
    *,
    data_root: Path,
    readonly_recursive: bool = False,
) -> list[MountRecord]:
    """All mounts of a new container by their target. Volumes still lack the responses of their driver. Raises
    InvalidArgument.

    Args:
        mounts_of: the mounts of a container named in `VolumesFrom`.
        data_root: the engine's, with the mounts of all containers.
    """
    by_target: dict[str, MountRecord] = {}
    for text in host.volumes_from or []:
        for mount in _inherit_mounts(text, mounts_of):
            by_target[mount.destination] = mount
    own = [_record_of_bind(parse_bind(text), host.volume_driver) for text in host.binds or []]
    if readonly_recursive:
        own = [mount if mount.rw else msgspec.structs.replace(mount, readonly_below="wanted") for mount in own]
    own += parse_mounts_field(host)
    own = [_with_propagation(mount, data_root) for mount in own]
    seen = set(host.tmpfs or {})
    for mount in own:
        if mount.destination in seen:
            raise InvalidArgument(f"Duplicate mount point: {mount.destination}")
        seen.add(mount.destination)
        by_target[mount.destination] = mount
    for mount in own:
        if mount.type == "volume" and mount.name and mount.driver in ("", "local"):
            check_name(mount.name)
    for destination in config.volumes or {}:
        if destination not in by_target and destination not in (host.tmpfs or {}):
            by_target[destination] = _record_of_bind(Bind("", destination), host.volume_driver)
    for mount in by_target.values():
        check_over_proc(mount.destination, mount.source)
    return [mount for _, mount in sorted(by_target.items())]


def parse_mounts_field(host: HostConfig) -> list[MountRecord]:
    """The mounts of the field `Mounts`. Raises InvalidArgument."""
    return [_record_of_mount(mount) for mount in host.mounts or []]


def filled_from_image(mounts: Sequence[MountRecord], host: HostConfig) -> list[str]:
    """The places of whole volumes that the image fills. Below another mount, the image's files are in nobody's way."""
    paths = [*(mount.destination for mount in mounts), *(host.tmpfs or {})]
    below = tuple(f"{path.rstrip('/')}/" for path in paths)
    filled = (mount.destination for mount in mounts if mount.copy_up and not mount.subpath)
    return [path for path in filled if not path.startswith(below)]


def _inherit_mounts(text: str, mounts_of: Callable[[str], Sequence[MountRecord]]) -> list[MountRecord]:
    reference, mode = parse_volumes_from(text)
    writable = "ro" not in mode.split(",")
    return [
        msgspec.structs.replace(mount, mode="", rw=mount.rw and writable, copy_up=False)
        for mount in mounts_of(reference)
        if mount.type != "tmpfs"
    ]


def overlaps_data_root(source: str, data_root: Path) -> bool:
    """Whether the engine's mounts are below a bind's source, or around it."""
    path = Path(source)
    return path.is_relative_to(data_root) or data_root.is_relative_to(path)


def _with_propagation(mount: MountRecord, data_root: Path) -> MountRecord:
    """Unless the user names another one, a bind is `rprivate`. With the engine's mounts in it, it follows the host
    (`rslave`): the container would keep busy what the engine unmounts."""
    if mount.type != "bind" or mount.propagation:
        return mount
    return msgspec.structs.replace(
        mount, propagation="rslave" if overlaps_data_root(mount.source, data_root) else "rprivate"
    )


def _record_of_bind(bind: Bind, driver: str) -> MountRecord:
    if not bind.is_volume:
        return MountRecord(
            type="bind",
            source=bind.source,
            destination=bind.destination,
            mode=bind.mode,
            rw=bind.rw,
            propagation=bind.propagation,
        )
    return MountRecord(
        type="volume",
        name=bind.source,
        destination=bind.destination,
        driver=driver,
        # dockerd shows `z` for a named volume without a mode: labels of a shared volume
        mode=bind.mode or ("z" if bind.source else ""),
        rw=bind.rw,
        anonymous=not bind.source,
        copy_up=bind.copy,
    )


def _record_of_mount(mount: Mount) -> MountRecord:
    """Raises InvalidArgument with Docker's texts. Options of other mount types are ignored."""
    makers = {"bind": _typed_bind, "volume": _typed_volume, "tmpfs": _typed_tmpfs, "image": _typed_image}
    if mount.type not in makers:
        raise _invalid_mount_error(mount, "mount type unknown")
    if not mount.target:
        raise _invalid_mount_error(mount, "field Target must not be empty")
    try:
        check_path(mount.source)
        destination = check_destination(mount.target)
    except InvalidArgument as error:
        raise _invalid_mount_error(mount, error.message) from None
    return makers[mount.type](mount, destination)


def _typed_bind(mount: Mount, destination: str) -> MountRecord:
    if not mount.source:
        raise _invalid_mount_error(mount, "field Source must not be empty")
    if not mount.source.startswith("/"):
        raise _invalid_mount_error(mount, f"invalid mount path: '{mount.source}' mount path must be absolute")
    options = mount.bind_options or BindOptions()
    propagation = options.propagation
    if propagation and propagation not in PROPAGATION:
        raise _invalid_mount_error(mount, f"invalid propagation mode: {propagation}")
    return MountRecord(
        type="bind",
        source=posixpath.normpath(mount.source),
        destination=destination,
        rw=not mount.read_only,
        propagation=propagation,
        must_exist=not options.create_mountpoint,
        alone=options.non_recursive,
        readonly_below=_readonly_below(mount, options),
    )


def _readonly_below(mount: Mount, options: BindOptions) -> str:
    if options.read_only_force_recursive:
        if not mount.read_only:
            raise _invalid_mount_error(mount, "mount options conflict: ReadOnlyForceRecursive requires ReadOnly")
        if options.read_only_non_recursive:
            raise _invalid_mount_error(
                mount, "mount options conflict: ReadOnlyForceRecursive conflicts with ReadOnlyNonRecursive"
            )
        if options.propagation not in ("private", "rprivate"):
            raise _invalid_mount_error(mount, "ReadOnlyForceRecursive requires the propagation rprivate")
        return "needed"
    plain = options.read_only_non_recursive or options.non_recursive
    return "wanted" if mount.read_only and not plain else ""


def _typed_volume(mount: Mount, destination: str) -> MountRecord:
    if not mount.source and mount.read_only:
        raise _invalid_mount_error(mount, "must not set ReadOnly mode when using anonymous volumes")
    options = mount.volume_options
    subpath = options.subpath if options is not None else ""
    if subpath and not mount.source:
        raise _invalid_mount_error(mount, "must not set Subpath when using anonymous volumes")
    _check_subpath(mount, subpath)
    driver = options.driver_config if options is not None else None
    return MountRecord(
        type="volume",
        name=mount.source,
        destination=destination,
        driver=driver.name if driver is not None else "",
        mode="z",
        rw=not mount.read_only,
        anonymous=not mount.source,
        copy_up=options is None or not options.no_copy,
        driver_options=dict(driver.options) if driver is not None else {},
        labels=dict(options.labels) if options is not None else {},
        subpath=subpath,
        creates_subpath=options is not None and bool(subpath) and CREATE_SUBPATH_LABEL in options.labels,
    )


def _check_subpath(mount: Mount, subpath: str) -> None:
    """Whether the path stays inside by its words; links are followed at the start."""
    if subpath.startswith("/") or posixpath.normpath(subpath).split("/")[0] == "..":
        raise _invalid_mount_error(mount, "subpath must be a relative path within the volume")
    check_path(subpath)


def _typed_image(mount: Mount, destination: str) -> MountRecord:
    if not mount.source:
        raise _invalid_mount_error(mount, "field Source must not be empty")
    subpath = mount.image_options.subpath if mount.image_options is not None else ""
    _check_subpath(mount, subpath)
    return MountRecord(
        type="image", name=mount.source, destination=destination, rw=False, propagation="rprivate", subpath=subpath
    )


def _typed_tmpfs(mount: Mount, destination: str) -> MountRecord:
    if mount.source:
        raise _invalid_mount_error(mount, "field Source must not be specified")
    tmpfs = mount.tmpfs_options
    if tmpfs is not None and (tmpfs.size_bytes < 0 or not 0 <= tmpfs.mode <= 0o7777):
        raise _invalid_mount_error(mount, "TmpfsOptions: SizeBytes and Mode must be a size and permissions")
    options = ["ro"] if mount.read_only else []
    if tmpfs is not None and tmpfs.mode:
        options.append(f"mode={tmpfs.mode:o}")
    if tmpfs is not None and tmpfs.size_bytes:
        options.append(f"size={tmpfs.size_bytes}")
    if tmpfs is not None:
        for option in tmpfs.options:
            if not 1 <= len(option) <= 2:
                raise _invalid_mount_error(mount, "invalid option array length")
            if option[0] in ("uid", "gid"):  # dockerd has them only for --tmpfs, which services lack
                if len(option) != 2 or not (option[1].isascii() and option[1].isdecimal()):
                    raise _invalid_mount_error(mount, f"invalid option: {option[0]} needs a number")
                options.append("=".join(option))
                continue
            if option[0] not in ("exec", "noexec"):
                raise _invalid_mount_error(mount, f"invalid option: {option[0]}")
            if len(option) > 1:
                raise _invalid_mount_error(mount, f"invalid option: {option[0]} has no value")
            options.append(option[0])
    return MountRecord(type="tmpfs", destination=destination, rw=not mount.read_only, tmpfs=",".join(options))


def _invalid_mount_error(mount: Mount, what: str) -> InvalidArgument:
    return InvalidArgument(f'invalid mount config for type "{mount.type}": {what}')
