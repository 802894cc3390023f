"""Changes of a container's OCI specification that drivers of devices ask for. Pure."""

from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from worker.engine.runtime.host import DeviceNode
from worker.engine.runtime.spec import device_of, rule_of

UNSET_ID = -1
"""In place of a device's user or group: that of the container's process."""


class Hook(msgspec.Struct, frozen=True):
    """A program that the runtime runs while it makes the container."""

    moment: str
    """`prestart`, `createRuntime` and so on."""
    path: str
    args: Sequence[str] = ()
    env: Sequence[str] = ()
    timeout_s: int | None = None


class Edits(msgspec.Struct, frozen=True):
    env: Sequence[str] = ()
    """They win over variables of the same names."""
    devices: Sequence[DeviceNode] = ()
    mounts: Sequence[dict[str, Any]] = ()
    """In the form of the specification."""
    hooks: Sequence[Hook] = ()
    groups: Sequence[int] = ()


def apply(spec: dict[str, Any], edits: Iterable[Edits]) -> dict[str, Any]:
    """The specification with these changes."""
    for edit in edits:
        process, linux = spec["process"], spec["linux"]
        names = {variable.partition("=")[0] for variable in edit.env}
        process["env"] = [*(one for one in process["env"] if one.partition("=")[0] not in names), *edit.env]
        linux["devices"] = [
            *linux["devices"],
            *(device_of(_with_default_owner(node, process["user"])) for node in edit.devices),
        ]
        linux["resources"]["devices"] = [*linux["resources"]["devices"], *map(rule_of, edit.devices)]
        spec["mounts"] = [*spec["mounts"], *edit.mounts]
        if edit.groups:
            user = process["user"]
            user["additionalGids"] = list(dict.fromkeys([*user.get("additionalGids", ()), *edit.groups]))
        for hook in edit.hooks:
            program: dict[str, Any] = {"path": hook.path, "args": list(hook.args), "env": list(hook.env)}
            if hook.timeout_s is not None:
                program["timeout"] = hook.timeout_s
            spec.setdefault("hooks", {}).setdefault(hook.moment, []).append(program)
    return spec


def _with_default_owner(node: DeviceNode, user: dict[str, Any]) -> DeviceNode:
    return msgspec.structs.replace(node, **{key: user[key] for key in ("uid", "gid") if getattr(node, key) == UNSET_ID})
