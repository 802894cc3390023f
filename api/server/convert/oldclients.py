"""Keeps the settings of a service that an older docker CLI does not know. Pure.

`docker service scale` and `docker service update` read the whole spec and send it back. A CLI drops every field that is
newer than itself, which would replace the tasks, and run them without that setting.
"""

from collections.abc import Mapping
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from api.types.since import Version
from api.types.swarm import (
    BindOptions,
    ContainerSpec,
    HealthCheck,
    Mount,
    Placement,
    Privileges,
    ResourceRequirements,
    Resources,
    TaskSpec,
    TmpfsOptions,
    VolumeOptions,
)

_KNOWN_SINCE: Final[Mapping[type, Mapping[str, Version]]] = {
    ContainerSpec: {
        "sysctls": (1, 40),
        "capability_add": (1, 41),
        "capability_drop": (1, 41),
        "ulimits": (1, 41),
        "oom_score_adj": (1, 46),
    },
    HealthCheck: {"start_interval": (1, 44)},
    Privileges: {"seccomp": (1, 44), "app_armor": (1, 44), "no_new_privileges": (1, 44)},
    BindOptions: {
        "non_recursive": (1, 40),
        "create_mountpoint": (1, 42),
        "read_only_non_recursive": (1, 44),
        "read_only_force_recursive": (1, 44),
    },
    VolumeOptions: {"subpath": (1, 45)},
    TmpfsOptions: {"options": (1, 46)},
    Resources: {"pids": (1, 41)},
    ResourceRequirements: {"swap_bytes": (1, 52), "memory_swappiness": (1, 52)},
    Placement: {"max_replicas": (1, 40)},
}


def with_unknown_fields(requested: TaskSpec, stored: TaskSpec, version: Version) -> TaskSpec:
    """`requested`, from a CLI of this API version, with the newer fields of `stored`."""
    return _restore_newer_fields(requested, stored, version)


def _restore_newer_fields[Part: msgspec.Struct](requested: Part, stored: Part, version: Version) -> Part:
    """A part that the client has removed, such as the health check, stays removed."""
    changes: dict[str, Any] = {}
    for name in requested.__struct_fields__:
        sent, stored_value = getattr(requested, name), getattr(stored, name)
        if version < _KNOWN_SINCE.get(type(requested), {}).get(name, version):
            changes[name] = sent or stored_value
        elif isinstance(sent, msgspec.Struct) and isinstance(stored_value, msgspec.Struct):
            changes[name] = _restore_newer_fields(sent, stored_value, version)
        elif name == "mounts":
            changes[name] = [_restored_mount(mount, stored_value, version) for mount in sent]
    return replace(requested, **changes)


def _restored_mount(requested: Mount, stored: list[Mount], version: Version) -> Mount:
    for mount in stored:
        if (mount.type, mount.source, mount.target) == (requested.type, requested.source, requested.target):
            return _restore_newer_fields(requested, mount, version)
    return requested
