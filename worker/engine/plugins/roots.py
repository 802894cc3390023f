"""A plugin's directories and mounts: made before its run, kept while the plugin is enabled, taken away afterwards.
Blocking.

Invariant: the host sees the plugin's mounts in its PropagatedMount at once, and no longer after `unmount_all` returns.
Nothing is ever removed through a mount.
"""

from collections.abc import Sequence
from pathlib import Path

from api.errors import Internal
from base import faultpoint
from worker.engine.files.tree import remove_tree
from worker.engine.plugins.plan import PluginPaths
from worker.engine.syscalls import mounts

_MS_SHARED = 1 << 20


def prepare(paths: PluginPaths, layers: Sequence[Path], *, propagated: bool) -> None:
    """Make all mounts for a plugin; idempotent. `layers` are lowest first. Raises Internal."""
    try:
        for path in (paths.upper, paths.work, paths.merged, paths.bundle):
            path.mkdir(mode=0o710, parents=True, exist_ok=True)
        paths.upper.chmod(0o755)  # becomes the plugin's /
        remove_tree(paths.logging)  # pipes of an earlier run
        paths.logging.mkdir(mode=0o700)
        mounted = mounts_below(paths.directory)
        if paths.merged not in mounted:
            mounts.mount_overlay(layers, paths.upper, paths.work, paths.merged)
            mounts.make_private(paths.merged)
        if propagated:
            paths.propagated.mkdir(mode=0o755, exist_ok=True)
            if paths.propagated not in mounted:
                mounts.bind(paths.propagated, paths.propagated)
                mounts.mount("none", paths.propagated, None, _MS_SHARED)
    except OSError as error:
        raise Internal(f"preparing the plugin's file system: {error}") from error
    faultpoint.reach("plugin.mounted")


def forget_writes(paths: PluginPaths) -> None:
    """Remove the plugin's own files from its root, and keep its PropagatedMount; idempotent, only for a stopped
    plugin."""
    for path in (paths.upper, paths.work):
        remove_tree(path)


def clear_sockets(paths: PluginPaths) -> None:
    """An empty directory for the socket: the socket of an earlier run would answer to nobody."""
    remove_tree(paths.sockets)
    paths.sockets.mkdir(mode=0o700, parents=True)


def unmount_all(paths: PluginPaths) -> None:
    """Unmount everything, the plugin's own mounts first; idempotent. The plugin's files stay."""
    remove_tree(paths.sockets)
    for target in reversed(mounts_below(paths.directory)):
        mounts.umount(target)


def remove(paths: PluginPaths) -> None:
    """Everything of a plugin; idempotent."""
    unmount_all(paths)
    remove_tree(paths.directory)


def mounts_below(directory: Path) -> list[Path]:
    """Mount points at or below a directory, in the order of mounting, each as often as it is mounted. As paths below
    `directory`, although the kernel reports paths without symbolic links."""
    real = directory.resolve()
    return [directory / target.relative_to(real) for target in mounts.mount_points() if target.is_relative_to(real)]
