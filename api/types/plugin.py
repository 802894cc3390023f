"""Plugins as seen by clients. From 1.25 on `Config` is the plugin's own description, and `Settings` its present
settings; in 1.24 (section 3.6) these were `Manifest` and `Config`."""

from __future__ import annotations

from typing import Annotated

import msgspec

from api.types.base import Api
from api.types.since import since


class PluginPrivilege(Api):
    """Something a plugin asks of the host."""

    name: str = ""
    description: str = ""
    value: list[str] | None = None


class PluginInterface(Api):
    types: list[str] = []
    socket: str = ""
    protocol_scheme: Annotated[str | msgspec.UnsetType, since("1.38")] = msgspec.UNSET
    """Absent for the usual scheme."""


class PluginNetwork(Api):
    type: str = ""


class PluginUser(Api, omit_defaults=True):
    uid: int = msgspec.field(name="UID", default=0)
    gid: int = msgspec.field(name="GID", default=0)


class PluginMount(Api):
    name: str = ""
    description: str = ""
    settable: list[str] | None = None
    source: str | None = None
    destination: str = ""
    type: str = ""
    options: list[str] | None = None


class PluginDevice(Api):
    name: str = ""
    description: str = ""
    settable: list[str] | None = None
    path: str | None = None


class PluginEnv(Api):
    name: str = ""
    description: str = ""
    settable: list[str] | None = None
    value: str | None = None


class PluginArgs(Api):
    name: str = ""
    description: str = ""
    settable: list[str] | None = None
    value: list[str] = []


class PluginLinux(Api):
    capabilities: list[str] = []
    allow_all_devices: bool = False
    devices: list[PluginDevice] = []


class PluginRoot(Api):
    type: str = msgspec.field(name="type", default="layers")
    diff_ids: list[str] = msgspec.field(name="diff_ids", default_factory=list)


class PluginDescription(Api, kw_only=True):
    """A plugin's own description."""

    docker_version: Annotated[str | msgspec.UnsetType, since("1.29")] = msgspec.UNSET
    description: str = ""
    documentation: str = ""
    interface: PluginInterface
    entrypoint: list[str] = []
    work_dir: str = ""
    user: PluginUser
    network: PluginNetwork
    linux: PluginLinux
    propagated_mount: str = ""
    ipc_host: Annotated[bool, since("1.29")] = msgspec.field(name="IpcHost", default=False)
    pid_host: Annotated[bool, since("1.29")] = msgspec.field(name="PidHost", default=False)
    mounts: list[PluginMount] = []
    env: list[PluginEnv] = []
    args: PluginArgs
    root: PluginRoot | msgspec.UnsetType = msgspec.field(name="rootfs", default=msgspec.UNSET)


class PluginManifest(Api, kw_only=True):
    manifest_version: str = "v0"
    description: str = ""
    documentation: str = ""
    interface: PluginInterface
    entrypoint: list[str] = []
    workdir: str = ""
    user: PluginUser
    network: PluginNetwork
    capabilities: list[str] | None = None
    mounts: list[PluginMount] = []
    devices: list[PluginDevice] = []
    env: list[PluginEnv] = []
    args: PluginArgs


class PluginSettings(Api):
    """How a plugin is set up."""

    mounts: list[PluginMount] = []
    env: list[str] = []
    args: list[str] | None = None
    devices: list[PluginDevice] | None = None


class Plugin(Api, kw_only=True):
    """An installed plugin."""

    id: str = msgspec.field(name="Id")
    name: str
    """With the tag."""
    enabled: bool
    settings: PluginSettings
    plugin_reference: Annotated[str, since("1.26")]
    config: PluginDescription


class FirstPlugin(Api, kw_only=True):
    """An installed plugin, in the shape of 1.24."""

    id: str = msgspec.field(name="Id")
    name: str
    tag: str
    active: bool
    config: PluginSettings
    manifest: PluginManifest
