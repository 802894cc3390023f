"""Divides the mounts of an OCI specification between crun and the engine. Pure.

crun mounts a source, and then looks the destination up again to set the flags. A link in the image or in a volume can
lead that second lookup to another mount, which then loses `ro`. So crun mounts only where no such link can be: the
kernel's file systems at their usual places, and each further tmpfs in a directory of its new /dev. The engine attaches
the binds, and moves each tmpfs to its destination, by descriptors and in the order of the specification.
"""

from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any, Final

import msgspec

from worker.engine.syscalls.attach import (
    ATIME,
    NOATIME,
    NODEV,
    NODIRATIME,
    NOEXEC,
    NOSUID,
    NOSYMFOLLOW,
    PRIVATE,
    READ_ONLY,
    SHARED,
    SLAVE,
    STRICTATIME,
    UNBINDABLE,
    Attachment,
    Flags,
)

OciMount = Mapping[str, Any]

_USUAL_PLACES: Final = frozenset({"/proc", "/dev/pts", "/dev/mqueue", "/dev/shm", "/sys", "/sys/fs/cgroup"})
_STAGING: Final = "/dev/.shoal-mount-"
_OWN_DEV: Final = {"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": ["nosuid", "mode=755"]}
_PROPAGATIONS: Final = {"private": PRIVATE, "slave": SLAVE, "shared": SHARED, "unbindable": UNBINDABLE}
_FLAGS: Final = {
    "ro": Flags(added=READ_ONLY),
    "nosuid": Flags(added=NOSUID),
    "suid": Flags(removed=NOSUID),
    "nodev": Flags(added=NODEV),
    "dev": Flags(removed=NODEV),
    "noexec": Flags(added=NOEXEC),
    "exec": Flags(removed=NOEXEC),
    "nosymfollow": Flags(added=NOSYMFOLLOW),
    "nodiratime": Flags(added=NODIRATIME),
    "diratime": Flags(removed=NODIRATIME),
    "noatime": Flags(added=NOATIME, removed=ATIME),
    "strictatime": Flags(added=STRICTATIME, removed=ATIME),
    "relatime": Flags(removed=ATIME),
    **{name: Flags(propagation=value) for name, value in _PROPAGATIONS.items()},
}
"""With an `r` before it, an option also applies to the mounts below. `rw` is missing: a read-only source stays so."""


def divide_mounts(spec: Mapping[str, Any]) -> tuple[list[OciMount], list[Attachment]]:
    """Return the mounts that crun makes, and those that the engine attaches afterwards."""
    mounts: Sequence[OciMount] = spec.get("mounts", ())
    root_propagation = spec.get("linux", {}).get("rootfsPropagation") or "rprivate"
    has_terminal = bool(spec.get("process", {}).get("terminal"))
    in_place: list[OciMount] = []
    staged: list[OciMount] = []
    attachments: list[Attachment] = []
    for index, mount in enumerate(mounts):
        destination = mount["destination"]
        if _is_bind(mount) and not _is_base_of_cgroups(mount, mounts[index + 1 : index + 2]):
            attachments.append(_plan_bind(mount, root_propagation, has_terminal=has_terminal))
        elif _is_new_dev(mount) or (destination in _USUAL_PLACES and not attachments):  # crun fills /dev
            in_place.append(mount)
        else:
            for_runtime, attachment = _plan_staged(mount, f"{_STAGING}{index}")
            staged.append(for_runtime)
            attachments.append(attachment)
    # If a bind replaces /dev, crun must not create devices and staging directories in the image's /dev instead.
    if not any(mount["destination"] == "/dev" for mount in in_place):
        in_place.insert(0, _OWN_DEV)
    return [*in_place, *staged], attachments


def _is_bind(mount: OciMount) -> bool:
    return mount.get("type") == "bind" or not {"bind", "rbind"}.isdisjoint(mount.get("options", ()))


def _is_new_dev(mount: OciMount) -> bool:
    """The engine changes the runtime's /dev, so that must not be a devtmpfs, which the host shares."""
    return mount["destination"] == "/dev" and mount.get("type") == "tmpfs"


def _is_base_of_cgroups(mount: OciMount, following: Sequence[OciMount]) -> bool:
    """Whether this bind stands in for sysfs in a user namespace. crun mounts the cgroups on it."""
    is_sysfs = mount["destination"] == "/sys" and mount.get("source") == "/sys"
    return is_sysfs and any(other.get("type") == "cgroup" for other in following)


def find_covered_devices(spec: Mapping[str, Any], attachments: Sequence[Attachment]) -> list[str]:
    """Return the paths of the devices below an attached mount, which hides the nodes that crun has made.

    A bind at /dev replaces all devices, as it does when crun mounts it.
    """
    destinations = {PurePosixPath(attachment.destination) for attachment in attachments}
    if PurePosixPath("/dev") in destinations:
        return []
    paths = [device["path"] for device in spec.get("linux", {}).get("devices", ())]
    return [path for path in paths if not destinations.isdisjoint(PurePosixPath(path).parents)]


def _plan_staged(mount: OciMount, place: str) -> tuple[OciMount, Attachment]:
    """crun would make the mount read-only at the end, when it is no longer at this place. So the engine does."""
    options = mount.get("options", ())
    access = [option for option in options if option in ("ro", "rw")]
    propagations = [flags for flags in map(_find_flags, options) if flags is not None and flags.propagation]
    attachment = Attachment(
        mount["destination"], place, is_staged=True, changes=propagations, is_read_only_at_last=access[-1:] == ["ro"]
    )
    return {**mount, "destination": place, "options": [option for option in options if option != "ro"]}, attachment


def _plan_bind(mount: OciMount, root_propagation: str, *, has_terminal: bool) -> Attachment:
    options = mount.get("options", ())
    # A copy of a shared mount is its peer. Unless the container shares mounts, those nested in it must not reach the
    # host.
    changes = [] if root_propagation.endswith("shared") else [_find_flags(root_propagation)]
    changes += map(_find_flags, options)
    top_only = _FLAGS["ro"]
    return Attachment(
        mount["destination"],
        mount["source"],
        is_recursive="rbind" in options,
        changes=tuple(dict.fromkeys(flags for flags in changes if flags is not None and flags != top_only)),
        is_read_only_at_last=top_only in changes,
        needs_console=has_terminal and mount["destination"] == "/dev",
    )


def _find_flags(option: str) -> Flags | None:
    """Return None for an option that means nothing to a bind. mount(2) ignores those too."""
    if option in _FLAGS:
        return _FLAGS[option]
    if option.startswith("r") and option[1:] in _FLAGS:
        return msgspec.structs.replace(_FLAGS[option[1:]], is_recursive=True)
    return None
