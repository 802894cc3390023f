"""The mounts of a RUN: directories of the context and of other images, caches, secrets, ssh agents, memory.

Invariant: every source is resolved inside its own directory. The container gets a path without links, to which no other
program writes. Secrets are only in memory, never in a record. Mount points that the image lacked are left out of the
layer.
"""

import contextlib
import functools
import os
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from api.errors import InvalidArgument, NotFound
from api.types.mount import Mount
from worker.engine.builder.cachekey import Copied, Files, sort_mounts
from worker.engine.builder.dockerfile.evaluate import SCRIPT_PATH
from worker.engine.builder.dockerfile.mountflags import MountRequest
from worker.engine.builder.scope import mark
from worker.engine.builder.steps import sources
from worker.engine.builder.steps.contenthash import checksum
from worker.engine.builder.steps.layers import LayerBuilder, Origin, open_on_stack
from worker.engine.containers.rootfs import layered
from worker.engine.containers.rootfs.inroot import resolve_in_root
from worker.engine.files.descriptors import directory_fd
from worker.engine.files.openat2 import open_in_root
from worker.engine.files.root import Root
from worker.engine.files.tree import copy_tree


class Prepared(msgspec.Struct):
    """The mounts in the form for a container."""

    mounts: list[Mount] = msgspec.field(default_factory=list)
    tmpfs: dict[str, str] = msgspec.field(default_factory=dict)
    env: list[str] = msgspec.field(default_factory=list)
    mount_points: list[str] = msgspec.field(default_factory=list)
    """Mount points that the image lacks, deepest first."""


class RunMounts:
    """The mounts of one step. They stay until `stack` is closed."""

    def __init__(self, layers: LayerBuilder, mounts: Sequence[MountRequest], stack: contextlib.AsyncExitStack) -> None:
        self._layers = layers
        self._job = layers.job
        self._requests = mounts
        self._stack = stack
        self._origins: dict[str, Origin] = {}
        self._memory: Path | None = None

    async def words(self) -> list[str]:
        """A description of the mounts for the history, by which the cache finds the step. The content of caches and
        secrets is not part of it."""
        words = []
        for mount in self._requests:
            if mount.origin:  # resolved now, because building another stage takes the locks of its steps
                await self._resolve_origin(mount.origin)
            word = f"--mount=type={mount.kind},target={mount.target}"
            if mount.kind == "bind":
                word += f",source={mount.source or '.'},{await self._digest_mount(mount)}"
            elif mount.env:
                word += f",env={mount.env}"
            words.append(word + (f",id={mount.id}" if mount.id != mount.target else ""))
        return words

    async def _resolve_origin(self, name: str) -> Origin:
        """`name`: "" is the build context."""
        if name not in self._origins:
            if name:
                self._origins[name] = await self._layers.resolve_origin(name)
            else:
                self._origins[""] = Origin([await self._job.contexts.get(whole=self._layers.triggered)])
        return self._origins[name]

    async def _digest_mount(self, mount: MountRequest) -> str:
        origin, tools = await self._resolve_origin(mount.origin), self._job.tools
        whole = mount.source.strip("/") in ("", ".")
        if origin.image and whole:
            return origin.image
        async with contextlib.AsyncExitStack() as stack:
            root = origin.layers[0]
            if origin.image:
                root = (await stack.enter_async_context(tools.workspace.writable_root(origin.layers))).merged
            matches = await tools.disk.run(
                sources.find_sources, open_on_stack(stack, root), "/" if whole else _escape_pattern(mount.source),
                what="RUN --mount", unpack=False, from_context=not mount.origin, owned=True, strict=False,
            )  # fmt: skip
            return await tools.disk.run(sources.mounted_digest, matches)

    async def sources_by_origin(self, foreseen: Mapping[str, Files] | None = None) -> dict[str, Copied]:
        """The mounted files by origin, for keys. `foreseen`: origins that are not here."""
        paths: dict[str, list[str]] = {}
        for mount in sort_mounts(self._requests):
            if mount.kind == "bind":
                paths.setdefault(mount.origin, []).append(mount.source)
        known = foreseen or {}
        return {
            name: Copied(known[name], origin_paths)
            if name in known
            else await self._describe_source(await self._resolve_origin(name), origin_paths)
            for name, origin_paths in paths.items()
        }

    async def _describe_source(self, origin: Origin, paths: Sequence[str]) -> Copied:
        tools = self._job.tools
        paths_by_source = {path or "/": [path] for path in paths}
        async with contextlib.AsyncExitStack() as stack:
            root = origin.layers[0]
            if origin.image:
                root = (await stack.enter_async_context(tools.workspace.writable_root(origin.layers))).merged
            content = await tools.disk.run(checksum, open_on_stack(stack, root), paths_by_source, sent=not origin.image)
        return Copied(origin.files, paths, content)

    # --- when the step really runs ---

    async def prepare(self, script: str, command: str) -> Prepared:
        """`script`: the content of `SCRIPT_PATH`; "" for none. `command`: the step's text, to describe caches in
        lists."""
        done = Prepared()
        if script:
            file = await self._write_in_memory(script.encode("utf-8", "surrogateescape"), 0o755, 0, 0)
            done.mounts.append(_make_bind_mount(file, SCRIPT_PATH, writable=False))
        # all steps lock caches in the same order, so none can block another for ever
        for mount_request in sorted(
            self._requests, key=lambda mount_request: (mount_request.sharing == "locked", mount_request.id)
        ):
            if mount_request.kind == "bind":
                done.mounts.append(
                    _make_bind_mount(
                        await self._prepare_source(mount_request), mount_request.target, writable=mount_request.writable
                    )
                )
            elif mount_request.kind == "cache":
                done.mounts.append(
                    _make_bind_mount(
                        await self._prepare_cache(mount_request, command),
                        mount_request.target,
                        writable=mount_request.writable,
                    )
                )
            elif mount_request.kind == "tmpfs":
                done.tmpfs[mount_request.target] = "exec" + (
                    f",size={mount_request.size}" if mount_request.size else ""
                )
            elif mount_request.kind == "secret":
                await self._mount_secret(mount_request, done)
            else:
                await self._mount_agent(mount_request, done)
        targets = [*(mount.target for mount in done.mounts), *done.tmpfs]
        if targets:
            async with self._layers.root() as root:
                done.mount_points = await self._job.tools.disk.run(_find_missing_paths, root.merged, targets)
        return done

    async def _prepare_source(self, mount: MountRequest) -> Path:
        """The directory or file to mount. Changes to it are lost after the step."""
        origin, tools = await self._resolve_origin(mount.origin), self._job.tools
        # Also for a read-only mount, which a privileged step can remount: other steps rely on an unchanged context.
        root = await self._stack.enter_async_context(tools.workspace.writable_root(origin.layers, tools.remap))
        return await tools.disk.run(_resolve_within, root.merged, mount.source)

    async def _prepare_cache(self, mount: MountRequest, command: str) -> Path:
        tools, owner = self._job.tools, f"{mount.uid}:{mount.gid}:{mount.mode:o}"
        key, start = "\0".join((mount.id, owner)), None
        if mount.origin:
            origin = await self._resolve_origin(mount.origin)
            key = "\0".join((key, origin.image or mount.origin, mount.source))
            async with tools.workspace.writable_root(origin.layers) as root:
                start = await tools.disk.run(_resolve_within, root.merged, mount.source)
                return await self._acquire_cache(mount, key, command, start)
        return await self._acquire_cache(mount, key, command, start)

    async def _acquire_cache(self, mount: MountRequest, key: str, command: str, start: Path | None) -> Path:
        caches, limits = self._job.tools.caches, self._job.tools.limits
        if limits is not None:
            key += mark(limits.scope)
        about = f"cached mount {mount.target} from exec {command}"
        fill = functools.partial(_populate_cache_mount, mount, start)
        path = await self._stack.enter_async_context(caches.acquire(key, mount.sharing, about, fill))
        return self._job.tools.remap.remapped_path(path)

    async def _mount_secret(self, mount: MountRequest, done: Prepared) -> None:
        data = await self._job.client.secret(mount.id)
        if data is None:
            if mount.required:
                raise InvalidArgument(f"secret {mount.id}: not found")
            return
        if mount.env:
            if b"\0" in data:
                raise InvalidArgument(f"secret {mount.id} has a NUL, and can't be a variable")
            done.env.append(f"{mount.env}={os.fsdecode(data)}")
        if mount.target:
            file = await self._write_in_memory(data, mount.mode, mount.uid, mount.gid)
            done.mounts.append(_make_bind_mount(file, mount.target, writable=False))

    async def _mount_agent(self, mount: MountRequest, done: Prepared) -> None:
        try:
            socket = await self._stack.enter_async_context(self._job.client.agent(mount.id))
        except NotFound as error:
            if mount.required:
                raise InvalidArgument(f"unset ssh forward key {mount.id}: {error.message}") from error
            return
        await self._job.tools.disk.run(_set_owner_and_mode, socket, mount.mode, *self._host_ids(mount.uid, mount.gid))
        done.mounts.append(_make_bind_mount(socket, mount.target, writable=True))
        if not any(entry.startswith("SSH_AUTH_SOCK=") for entry in done.env):
            done.env.append(f"SSH_AUTH_SOCK={mount.target}")

    def _host_ids(self, uid: int, gid: int) -> tuple[int, int]:
        """The ids for files outside the data root."""
        return self._job.tools.remap.ids.to_host_ids(uid, gid)

    async def _write_in_memory(self, data: bytes, mode: int, uid: int, gid: int) -> Path:
        if self._memory is None:
            self._memory = await self._stack.enter_async_context(self._job.tools.workspace.memory())
        return await self._job.tools.disk.run(_write_numbered_file, self._memory, data, mode, *self._host_ids(uid, gid))


def _make_bind_mount(source: Path, target: str, *, writable: bool) -> Mount:
    return Mount(type="bind", source=str(source), target=target, read_only=not writable)


def _escape_pattern(path: str) -> str:
    """A pattern that matches only this path."""
    return "".join(f"\\{char}" if char in "*?[\\" else char for char in path)


def _resolve_within(root: Path, path: str) -> Path:
    """Where a path leads within the directory. Raises InvalidArgument."""
    top = os.open(root, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fd = open_in_root(top, path or ".", os.O_PATH)
    except OSError as error:
        raise InvalidArgument(f"failed to open the source of a mount: {path}: {sources.reason_of(error)}") from None
    finally:
        os.close(top)
    try:
        resolved = Path(os.readlink(f"/proc/self/fd/{fd}"))
        # The kernel calls a removed file "NAME (deleted)", and the context may have a link with that name.
        with contextlib.suppress(OSError):
            if os.path.samestat(resolved.lstat(), os.fstat(fd)):
                return resolved
        raise InvalidArgument(f"failed to open the source of a mount: {path}: it was removed")
    finally:
        os.close(fd)


def _populate_cache_mount(mount: MountRequest, start: Path | None, directory: Path) -> None:
    directory.mkdir(0o700)
    if start is not None:
        with directory_fd(start) as source, directory_fd(directory) as target:
            copy_tree(source, target)
    if start is None or (mount.uid, mount.gid, mount.mode) != (0, 0, 0o755):
        _set_owner_and_mode(directory, mount.mode, mount.uid, mount.gid)


def _set_owner_and_mode(path: Path, mode: int, uid: int, gid: int) -> None:
    os.chown(path, uid, gid)
    path.chmod(mode)


def _write_numbered_file(directory: Path, data: bytes, mode: int, uid: int, gid: int) -> Path:
    path = directory / str(len(Root(directory).names()))
    path.touch(0o600)
    path.write_bytes(data)
    _set_owner_and_mode(path, mode, uid, gid)
    return path


def _find_missing_paths(root: Path, targets: Sequence[str]) -> list[str]:
    """Relative paths that have to be made for mounts at these targets, deepest first."""
    missing: set[str] = set()
    for target in targets:
        path = resolve_in_root(Root(root), target).strip("/")
        while path and not _is_there(root, path):
            missing.add(path)
            path = path.rpartition("/")[0]
    return sorted(missing, key=lambda path: (-path.count("/"), path))


def _is_there(root: Path, path: str) -> bool:
    """A link that `resolve_in_root` has left dangles in the image, and must not be followed on the host."""
    entry = layered.find([str(root)], path)
    return entry is not None and entry.path == f"/{path}"
