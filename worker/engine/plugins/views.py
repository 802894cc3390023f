"""Plugins as seen by clients. Pure."""

from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import asdict

from api.types.plugin import (
    FirstPlugin,
    Plugin,
    PluginArgs,
    PluginDescription,
    PluginDevice,
    PluginEnv,
    PluginInterface,
    PluginLinux,
    PluginManifest,
    PluginMount,
    PluginNetwork,
    PluginRoot,
    PluginSettings,
    PluginUser,
)
from worker.engine.plugins import settings
from worker.engine.plugins.config import Device, Mount, PluginConfig
from worker.engine.plugins.model import PluginRecord


def to_api_plugin(record: PluginRecord, config: PluginConfig) -> Plugin:
    """List and inspect answer the same."""
    overrides = record.overrides
    return Plugin(
        id=record.id,
        name=record.full_name,
        enabled=record.enabled,
        settings=PluginSettings(
            mounts=_mounts_view(settings.effective_mounts(config, overrides)),
            env=settings.effective_environment(config, overrides),
            args=settings.effective_arguments(config, overrides),
            devices=_devices_view(settings.effective_devices(config, overrides)),
        ),
        plugin_reference=record.reference or record.full_name,
        config=_description_view(config),
    )


def _description_view(config: PluginConfig) -> PluginDescription:
    return PluginDescription(
        docker_version=config.docker_version or UNSET,
        description=config.description,
        documentation=config.documentation,
        interface=_interface_view(config),
        entrypoint=config.entrypoint,
        work_dir=config.work_dir,
        user=PluginUser(uid=config.user.uid, gid=config.user.gid),
        network=PluginNetwork(type=config.network.type),
        linux=PluginLinux(
            capabilities=list(config.all_capabilities),
            allow_all_devices=config.linux.allow_all_devices,
            devices=_devices_view(config.all_devices),
        ),
        propagated_mount=config.propagated_mount,
        ipc_host=config.ipc_host,
        pid_host=config.pid_host,
        mounts=_mounts_view(config.mounts),
        env=[PluginEnv(**asdict(env)) for env in config.env],
        args=PluginArgs(**asdict(config.args)),
        root=PluginRoot(type=config.rootfs.type, diff_ids=config.rootfs.diff_ids) if config.rootfs else UNSET,
    )


def _interface_view(config: PluginConfig) -> PluginInterface:
    scheme = config.interface.protocol_scheme or UNSET
    return PluginInterface(types=config.interface.types, socket=config.interface.socket, protocol_scheme=scheme)


def to_v1_24_plugin(record: PluginRecord, config: PluginConfig) -> FirstPlugin:
    """In the shape of 1.24 (section 3.6)."""
    overrides = record.overrides
    return FirstPlugin(
        id=record.id,
        name=record.name,
        tag=record.tag,
        active=record.enabled,
        config=PluginSettings(
            mounts=_mounts_view(settings.effective_mounts(config, overrides)),
            env=settings.effective_environment(config, overrides),
            args=settings.effective_arguments(config, overrides) or None,
            devices=_devices_view(settings.effective_devices(config, overrides)) or None,
        ),
        manifest=_manifest_view(config),
    )


def _manifest_view(config: PluginConfig) -> PluginManifest:
    return PluginManifest(
        manifest_version=config.manifest_version,
        description=config.description,
        documentation=config.documentation,
        interface=PluginInterface(types=config.interface.types, socket=config.interface.socket),
        entrypoint=config.entrypoint,
        workdir=config.work_dir,
        user=PluginUser(uid=config.user.uid, gid=config.user.gid),
        network=PluginNetwork(type=config.network.type),
        capabilities=list(config.all_capabilities) or None,
        mounts=_mounts_view(config.mounts),
        devices=_devices_view(config.all_devices),
        env=[PluginEnv(**asdict(env)) for env in config.env],
        args=PluginArgs(**asdict(config.args)),
    )


def _mounts_view(some: Sequence[Mount]) -> list[PluginMount]:
    return [PluginMount(**asdict(mount)) for mount in some]


def _devices_view(some: Sequence[Device]) -> list[PluginDevice]:
    return [PluginDevice(**asdict(device)) for device in some]
