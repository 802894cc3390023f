"""The plan for running a plugin: the OCI specification of its container and the places of its files. Pure."""

import posixpath
from collections.abc import Sequence
from pathlib import Path, PurePosixPath
from typing import Any

import msgspec

from api.errors import InvalidArgument
from worker.engine.interfaces import ProcessIO
from worker.engine.pluginclient.protocol import LOG, LOGGING
from worker.engine.plugins import settings
from worker.engine.plugins.config import SOCKETS, PluginConfig
from worker.engine.plugins.model import PluginRecord
from worker.engine.runtime import capabilities, spec
from worker.engine.runtime.host import DeviceNode, Host

LOG_BYTES_MAX = 1 << 20
LOG_FILES_MAX = 2
SHORT = 12
"""Length of ids in the paths of sockets, which end at 107 bytes."""
ALL_DEVICES = "a *:* rwm"


class PluginPaths(msgspec.Struct, frozen=True):
    """The files of a plugin."""

    directory: Path
    """`<data-root>/plugins/installed/<id>`."""
    sockets: Path
    """`<exec-root>/plugins/<short id>`: the plugin's own /run/docker/plugins."""

    @property
    def upper(self) -> Path:
        return self.directory / "upper"

    @property
    def work(self) -> Path:
        return self.directory / "work"

    @property
    def merged(self) -> Path:
        return self.directory / "rootfs"

    @property
    def propagated(self) -> Path:
        """Shows the plugin's mounts in its PropagatedMount."""
        return self.directory / "propagated-mount"

    @property
    def log(self) -> Path:
        return self.directory / "output.log"

    @property
    def logging(self) -> Path:
        """The log driver's own /run/docker/logging."""
        return self.directory / "logging"

    @property
    def exit_file(self) -> Path:
        return self.directory / "exit.json"

    @property
    def bundle(self) -> Path:
        return self.directory / "bundle"

    def on_host(self, path: str, propagated_mount: str) -> str:
        """The host's path for a plugin's `path`, never outside of the plugin's root; "" stays ""."""
        if not path:
            return ""
        inside = PurePosixPath("/", posixpath.normpath("/" + path).lstrip("/"))
        if inside.is_relative_to(LOGGING):
            return str(self.logging / inside.relative_to(LOGGING))
        if propagated_mount and inside.is_relative_to(propagated_mount):
            return str(self.propagated / inside.relative_to(propagated_mount))
        return str(self.merged / inside.relative_to("/"))


def process_io(paths: PluginPaths) -> ProcessIO:
    """Output goes to a log of bounded size."""
    return ProcessIO(log_path=paths.log, log_max_bytes=LOG_BYTES_MAX, log_max_files=LOG_FILES_MAX)


def build(
    record: PluginRecord, config: PluginConfig, paths: PluginPaths, devices: Sequence[DeviceNode], host: Host
) -> dict[str, Any]:
    """The content of the plugin's config.json for the OCI runtime.

    Args:
        devices: the nodes of the plugin's devices on the host.

    Raises: InvalidArgument for a mount without a source, an unknown capability.
    """
    wanted = capabilities.choose(add=config.all_capabilities, bounding=host.capabilities)
    overrides = record.overrides
    return spec.build(
        spec.ContainerSettings(
            id=record.id,
            process=spec.ProcessSettings(
                args=[*config.entrypoint, *settings.effective_arguments(config, overrides)],
                env=spec.build_environment(settings.effective_environment(config, overrides)),
                cwd=config.work_dir or "/",
                user=spec.User(config.user.uid, config.user.gid),
                capabilities=wanted,
            ),
            rootfs=paths.merged,
            mounts=_build_mounts(record, config, paths),
            new_netns=config.network.type != "host",
            pid_ns="host" if config.pid_host else "",
            ipc_ns="host" if config.ipc_host else "",
            hostname=record.id[:SHORT],
            devices=devices,
            device_rules=[ALL_DEVICES] if config.linux.allow_all_devices else [],
        ),
        host,
    )


def _build_mounts(record: PluginRecord, config: PluginConfig, paths: PluginPaths) -> list[spec.Mount]:
    mounts = [spec.Mount(SOCKETS, str(paths.sockets), options=("rbind", "rprivate"))]
    if LOG.interface in config.interface.types:
        mounts.append(spec.Mount(LOGGING, str(paths.logging), options=("rbind", "rprivate")))
    if config.network.type == "host":
        mounts += [spec.Mount(file, file, options=("rbind", "ro")) for file in ("/etc/hosts", "/etc/resolv.conf")]
    if config.propagated_mount:
        options = ("rbind", "rw", "rshared")
        mounts.append(spec.Mount(config.propagated_mount, str(paths.propagated), options=options))
    for mount in settings.effective_mounts(config, record.overrides):
        kind = mount.type or "bind"
        if kind == "bind" and not (mount.source or "").startswith("/"):
            raise InvalidArgument(
                f"mount {mount.name or mount.destination!r}: the source {mount.source or ''!r} is not an absolute path"
            )
        mounts.append(spec.Mount(mount.destination, mount.source or "", kind, tuple(mount.options or ())))
    return mounts
