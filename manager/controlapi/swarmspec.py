"""Changes of the swarm's spec. Pure but for new keys."""

from typing import Any

import msgspec
from msgspec.structs import replace

from api.types.objects import Cluster
from api.types.swarm import SwarmSpec
from ca.autolock import new_unlock_key
from manager.controlapi import validate
from manager.controlapi.defaults import with_defaults
from manager.controlapi.rootca import apply_rotation_request, check_external


def with_spec(cluster: Cluster, requested: SwarmSpec, now_ns: int, *, rotate_unlock_key: bool = False) -> Cluster:
    """The swarm with this spec in place of its own. Raises InvalidArgument, NotSupported, Conflict."""
    spec = with_defaults(requested)
    validate.swarm_spec(spec)
    check_external(spec, cluster.root_ca.certificate_pem)
    unlock_key = ""
    if spec.encryption_config.auto_lock_managers:
        unlock_key = new_unlock_key() if rotate_unlock_key else cluster.unlock_key or new_unlock_key()
    changed = replace(cluster, spec=spec, unlock_key=unlock_key)
    return apply_rotation_request(changed, cluster.spec.ca_config, requested.ca_config, now_ns)


def merged[S: msgspec.Struct](present: S, requested: S) -> S:
    """`present` with the settings that `requested` has, for a client that could not read them first. Such a client
    sends `false` for a setting that its user has not named, so this never turns autolock off. Labels are added."""
    defaults, changes = type(requested)(), dict[str, Any]()
    for name in requested.__struct_fields__:
        old, new = getattr(present, name), getattr(requested, name)
        if new == getattr(defaults, name):
            continue
        if isinstance(new, dict):
            changes[name] = old | new
        elif isinstance(old, msgspec.Struct):
            changes[name] = merged(old, new)
        else:
            changes[name] = new
    return replace(present, **changes)
