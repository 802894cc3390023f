"""A plugin's settings: its configuration's defaults, and a user's settings over them, part by part. Pure."""

from collections.abc import Sequence

from msgspec.structs import replace

from api.errors import InvalidArgument
from worker.engine.plugins.config import Device, Mount, PluginConfig, Setting
from worker.engine.plugins.model import Overrides


def effective_environment(config: PluginConfig, overrides: Overrides) -> list[str]:
    """`NAME=value` of every variable with a value."""
    values = {env.name: overrides.env.get(env.name, env.value) for env in config.env}
    return [f"{name}={value}" for name, value in values.items() if value is not None]


def effective_arguments(config: PluginConfig, overrides: Overrides) -> list[str]:
    return list(config.args.value if overrides.args is None else overrides.args)


def effective_mounts(config: PluginConfig, overrides: Overrides) -> list[Mount]:
    return [replace(mount, source=overrides.sources.get(mount.name, mount.source)) for mount in config.mounts]


def effective_devices(config: PluginConfig, overrides: Overrides) -> list[Device]:
    return [replace(device, path=overrides.paths.get(device.name, device.path)) for device in config.all_devices]


def apply_settings(config: PluginConfig, overrides: Overrides, settings: Sequence[str]) -> Overrides:
    """`overrides` with more of them: `NAME=value`, `NAME.source=/path`, `NAME.path=/dev/...`; values of `args` are
    words. Raises InvalidArgument for unknown and for fixed settings."""
    for requested in settings:
        key, _, value = requested.partition("=")
        if not key:
            raise InvalidArgument(f"invalid plugin setting {requested!r}: it is not NAME=value")
        name, _, part = key.partition(".")
        overrides = _apply_setting(config, overrides, name, part, value)
    return overrides


def _apply_setting(config: PluginConfig, overrides: Overrides, name: str, part: str, value: str) -> Overrides:
    if (env := _find_by_name(config.env, name)) is not None:
        _require_settable(env, part, "value")
        return replace(overrides, env={**overrides.env, name: value})
    if (mount := _find_by_name(config.mounts, name)) is not None:
        _require_settable(mount, part, "source")
        return replace(overrides, sources={**overrides.sources, name: value})
    if (device := _find_by_name(config.all_devices, name)) is not None:
        _require_settable(device, part, "path")
        return replace(overrides, paths={**overrides.paths, name: value})
    if config.args.name == name:
        _require_settable(config.args, part, "value")
        return replace(overrides, args=tuple(value.split()))
    raise InvalidArgument(f'setting "{name}" not found in the plugin configuration')


def _find_by_name[S: Setting](some: Sequence[S], name: str) -> S | None:
    return next((setting for setting in some if setting.name == name), None)


def _require_settable(setting: Setting, part: str, only: str) -> None:
    """`only` is the changeable part of this kind of setting, and the default if the user names no part."""
    if (part or only) != only:
        raise InvalidArgument(f'"{setting.name}" has no part "{part}" that could be set, only "{only}"')
    if only not in (setting.settable or ()):
        raise InvalidArgument(f'"{setting.name}" is not settable')
