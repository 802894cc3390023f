"""The privileges that a plugin requests, and a user's grant. Pure."""

from collections import Counter
from collections.abc import Iterable, Sequence

from api.errors import InvalidArgument
from api.types.plugin import PluginPrivilege
from worker.engine.plugins.config import PluginConfig

_ISOLATED = ("", "null", "none", "bridge")


def required_privileges(config: PluginConfig) -> list[PluginPrivilege]:
    """An entry for each permission beyond an ordinary container's, in Docker's words."""
    wanted: list[tuple[str, str, Sequence[str]]] = []
    if config.network.type not in _ISOLATED:
        wanted.append(("network", "permissions to access a network", [config.network.type]))
    if config.ipc_host:
        wanted.append(("host ipc namespace", "allow access to host ipc namespace", ["true"]))
    if config.pid_host:
        wanted.append(("host pid namespace", "allow access to host pid namespace", ["true"]))
    wanted += [("mount", "host path to mount", [mount.source]) for mount in config.mounts if mount.source]
    wanted += [("device", "host device to access", [device.path]) for device in config.all_devices if device.path]
    if config.linux.allow_all_devices:
        wanted.append(("allow-all-devices", "allow 'rwm' access to all devices", ["true"]))
    if config.all_capabilities:
        text = "list of additional capabilities required"
        wanted.append(("capabilities", text, list(config.all_capabilities)))
    return [PluginPrivilege(name=name, description=text, value=list(value)) for name, text, value in wanted]


def check_granted(name: str, config: PluginConfig, granted: Sequence[PluginPrivilege]) -> None:
    """Raises InvalidArgument with the difference between the plugin's requested privileges and the grant."""
    requested, accepted = _count_privileges(required_privileges(config)), _count_privileges(granted)
    if requested != accepted:
        parts = (("not granted", requested - accepted), ("not asked for", accepted - requested))
        text = "; ".join(f"{what}: {_format_privileges(some)}" for what, some in parts if some)
        raise InvalidArgument(f"plugin {name}: incorrect privileges: {text}")


_Count = Counter[tuple[str, tuple[str, ...]]]


def _count_privileges(some: Iterable[PluginPrivilege]) -> _Count:
    """Descriptions are for people, and the order says nothing."""
    return Counter((privilege.name, tuple(sorted(privilege.value or ()))) for privilege in some)


def _format_privileges(some: _Count) -> str:
    return ", ".join(f"{name} [{' '.join(value)}]" for name, value in sorted(some.elements()))
