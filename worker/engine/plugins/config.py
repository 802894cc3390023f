"""A plugin's own description: the config.json of its artifact, read leniently in its casing and strictly in its
meaning. Pure.

Keys are matched in any case, as Go does and as existing plugins rely on. Keys of the first plugin format
(`Capabilities` and `Devices` at the top) mean the same as those below `Linux`.
"""

import re
from collections.abc import Sequence
from typing import Annotated, Any

import msgspec

from api.errors import InvalidArgument, NotSupported
from base import decoding
from worker.engine.pluginclient.protocol import KINDS

SUPPORTED = tuple(kind.interface for kind in KINDS)
PROTOCOLS = ("", "moby.plugins.http/v1")
SOCKETS = "/run/docker/plugins"
"""The directory for a plugin's socket, as seen by the plugin."""
NETWORKS = ("", "null", "none", "host")
_TYPE = re.compile(r"[a-z0-9_-]+(?:\.[a-z0-9_-]+)*/[0-9.]+")
_SOCKET = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,63}")


class _Part(msgspec.Struct, kw_only=True, frozen=True, rename=lambda name: name.replace("_", "")):
    """Keys are the names in lower case, without underscores."""


class Interface(_Part, kw_only=True, frozen=True):
    types: list[str] = []
    socket: str = ""
    protocol_scheme: str = ""


Id = Annotated[int, msgspec.Meta(ge=0, lt=(1 << 32) - 1)]


class User(_Part, kw_only=True, frozen=True):
    uid: Id = 0
    gid: Id = 0


class Network(_Part, kw_only=True, frozen=True):
    type: str = ""


class Setting(_Part, kw_only=True, frozen=True):
    """The common part of all settings."""

    name: str = ""
    description: str = ""
    settable: list[str] | None = None
    """The changeable parts of the setting: `value`, `source`, `path`."""


class Mount(Setting, kw_only=True, frozen=True):
    source: str | None = None
    destination: str = ""
    type: str = ""
    options: list[str] | None = None


class Env(Setting, kw_only=True, frozen=True):
    value: str | None = None
    """None: the variable is not in the environment."""


class Args(Setting, kw_only=True, frozen=True):
    value: list[str] = []


class Device(Setting, kw_only=True, frozen=True):
    path: str | None = None


class Linux(_Part, kw_only=True, frozen=True):
    capabilities: list[str] = []
    allow_all_devices: bool = False
    devices: list[Device] = []


class Root(msgspec.Struct, kw_only=True, frozen=True):
    """The plugin's layers; written by the engine that made the artifact."""

    type: str = ""
    diff_ids: list[str] = []


class PluginConfig(_Part, kw_only=True, frozen=True):
    manifest_version: str = "v0"
    description: str = ""
    documentation: str = ""
    interface: Interface = Interface()
    entrypoint: list[str] = []
    work_dir: str = ""
    user: User = User()
    network: Network = Network()
    ipc_host: bool = False
    pid_host: bool = False
    propagated_mount: str = ""
    """A directory of the plugin whose mounts the host sees."""
    linux: Linux = Linux()
    capabilities: list[str] = []
    """Of the first format."""
    devices: list[Device] = []
    """Of the first format."""
    mounts: list[Mount] = []
    env: list[Env] = []
    args: Args = Args()
    docker_version: str = ""
    """Version of the engine that made the artifact."""
    rootfs: Root | None = None

    @property
    def all_capabilities(self) -> Sequence[str]:
        return [*self.linux.capabilities, *self.capabilities]

    @property
    def all_devices(self) -> Sequence[Device]:
        return [*self.linux.devices, *self.devices]


def parse(raw: bytes) -> PluginConfig:
    """A plugin's configuration. Raises InvalidArgument naming the wrong field."""
    try:
        config = decoding.convert(_normalize_keys(msgspec.json.decode(raw)), PluginConfig)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise InvalidArgument(f"invalid plugin config: {error}") from None
    _validate_config(config)
    return config


def _normalize_keys(value: Any) -> Any:
    """Keys in lower case, and null left out."""
    if isinstance(value, dict):
        return {key.lower(): _normalize_keys(item) for key, item in value.items() if item is not None}
    return [_normalize_keys(item) for item in value] if isinstance(value, list) else value


def _validate_config(config: PluginConfig) -> None:
    if not config.entrypoint:
        raise InvalidArgument("invalid plugin config: Entrypoint is empty")
    if not config.interface.types:
        raise InvalidArgument("invalid plugin config: Interface.Types is empty")
    for interface in config.interface.types:
        if not _TYPE.fullmatch(interface):
            raise InvalidArgument(
                f"invalid plugin config: Interface.Types: {interface!r} is not <prefix>.<capability>/<version>"
            )
    if not _SOCKET.fullmatch(config.interface.socket):
        raise InvalidArgument(
            f"invalid plugin config: Interface.Socket: {config.interface.socket!r} is not a file name"
        )
    if config.work_dir and not config.work_dir.startswith("/"):
        raise InvalidArgument(f"invalid plugin config: WorkDir: {config.work_dir!r} is not an absolute path")
    if config.propagated_mount and not _is_path(config.propagated_mount):
        raise InvalidArgument(
            f"invalid plugin config: PropagatedMount: {config.propagated_mount!r} is not an absolute path below /"
        )
    for mount in config.mounts:
        if not _is_path(mount.destination):
            raise InvalidArgument(
                f"invalid plugin config: Mounts: {mount.name!r} has no absolute destination: {mount.destination!r}"
            )
    for env in config.env:
        if not env.name or "=" in env.name:
            raise InvalidArgument(f"invalid plugin config: Env: {env.name!r} can't be the name of a variable")


def _is_path(path: str) -> bool:
    return path.startswith("/") and ".." not in path.split("/") and path.strip("/") != ""


def check_supported(name: str, config: PluginConfig) -> None:
    """Raises NotSupported for a plugin beyond this engine's means, naming the reason."""
    for interface in config.interface.types:
        if interface not in SUPPORTED:
            raise NotSupported(
                f"plugin {name}: interface {interface} is not supported: there are {', '.join(SUPPORTED)}"
            )
    if config.interface.protocol_scheme not in PROTOCOLS:
        raise NotSupported(f"plugin {name}: protocol {config.interface.protocol_scheme!r} is not supported")
    if config.network.type not in NETWORKS:
        raise NotSupported(
            f"plugin {name}: network type {config.network.type!r} is not supported: a plugin has the host's network, "
            "or none"
        )
