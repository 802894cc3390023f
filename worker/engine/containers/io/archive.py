"""Copying files out of and into containers (v1.24 "Get an archive of a filesystem resource in a container" and after).

Paths are resolved in a view of the container's file system (`syscalls.mountview`): its root with volumes and binds,
running or not, and nothing else. A link as the last part of a path stands for itself, as with dockerd; `link/` and
`link/.` stand for the link's target directory.
"""

import asyncio
import contextlib
import errno
import io
import os
import posixpath
import stat
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Any, cast

import msgspec

from api.errors import Cancelled, Forbidden, InvalidArgument, NotFound
from api.types.container import PathStat
from base.clock import rfc3339nano
from base.ids import hex_id
from base.offload import Pool
from worker.engine.containers.deps import Deps
from worker.engine.containers.io.viewaccess import ViewAccess
from worker.engine.containers.lifecycle.populate import VolumePopulator
from worker.engine.containers.model import ContainerRecord, MountRecord
from worker.engine.containers.rootfs.inroot import make_directories, make_working_directory, read_text
from worker.engine.containers.rootfs.rootfs import Rootfs
from worker.engine.containers.store import Container
from worker.engine.files import pathcalls
from worker.engine.files.compression import open_plain
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.extract import ExtractOptions, extract
from worker.engine.files.openat2 import open_directory, open_in_root
from worker.engine.files.root import Root
from worker.engine.files.tarwriter import Tree
from worker.engine.runtime import users
from worker.engine.syscalls.mountview import Graft, View, open_view

THREADS = 16
"""Uploads at a time to containers without volumes or bind mounts: each upload waits for its client in a thread."""
CLIENT_CHECK_S = 1.0
FETCH_BYTES = 1 << 20
_MISSING = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG)
_NETWORK_FILES = ("hosts", "hostname", "resolv.conf")
_GO_KINDS = {
    stat.S_IFDIR: 1 << 31,
    stat.S_IFLNK: 1 << 27,
    stat.S_IFBLK: 1 << 26,
    stat.S_IFIFO: 1 << 25,
    stat.S_IFSOCK: 1 << 24,
    stat.S_IFCHR: 1 << 26 | 1 << 21,
}


class Archiver:
    """HEAD, GET and PUT /containers/{id}/archive."""

    def __init__(self, deps: Deps, rootfs: Rootfs, populator: VolumePopulator) -> None:
        self._deps = deps
        self._rootfs = rootfs
        self._populator = populator
        self._pool = Pool("archive", THREADS)

    def close(self) -> None:
        self._pool.close()

    async def stat(self, ref: str, path: str) -> PathStat:
        """The entry at `path`. Raises NotFound, InvalidArgument (a file in place of an asserted directory)."""
        archive_path = ArchivePath.parse(path)
        container = self._deps.store.get(ref)
        async with self._open_view(container) as access:
            return await access.run(_stat_path, access.view.root, archive_path, ref)

    async def get(self, ref: str, path: str) -> tuple[PathStat, AsyncGenerator[bytes]]:
        """The entry at `path`, and a tar of it. Raises as `stat`."""
        archive_path = ArchivePath.parse(path)
        container = self._deps.store.get(ref)
        async with contextlib.AsyncExitStack() as stack:
            access = await stack.enter_async_context(self._open_view(container))
            view = access.view
            path_stat = await access.run(_stat_path, view.root, archive_path, ref)
            with _translate_errors(archive_path, ref):  # the container may go away meanwhile
                start = await access.run(_real_path, view.root, archive_path)
                tar = Tree(view.root, start, archive_path.name, ids=self._deps.remap_of(container.record).ids).pieces()
                access.on_close(tar.close)
                first = await access.run(next, tar)
            pieces = self._stream_chunks(access, first, tar, stack.pop_all())
        self._deps.events.publish("container", "archive-path", container.id, container.attributes())
        await anext(pieces)  # the view is the generator's from here on, however early the client leaves
        return path_stat, pieces

    async def _stream_chunks(
        self, access: ViewAccess, first: bytes, rest: Iterator[bytes], stack: contextlib.AsyncExitStack
    ) -> AsyncGenerator[bytes]:
        async with stack:
            yield b""
            yield first
            while piece := await access.run(lambda: next(rest, b"")):
                yield piece

    async def put(
        self, ref: str, path: str, body: AsyncIterator[bytes], *, keep_kinds: bool = False, as_user: bool = False
    ) -> None:
        """Unpack a tar, maybe compressed, into the directory `path`.

        Args:
            keep_kinds: no directory is replaced by another kind of entry, nor the other way round.
            as_user: all files belong to the container's user.

        Raises: NotFound, InvalidArgument (no directory, a bad archive), Forbidden (read-only).
        """
        archive_path = ArchivePath.parse(path)
        container = self._deps.store.get(ref)
        source = _Body(body)
        async with self._open_view(container) as access:
            try:
                await access.run(
                    self._unpack, access.view, archive_path, container.record, ref, source, keep_kinds, as_user
                )
            finally:
                source.over = True
        self._deps.events.publish("container", "extract-to-dir", container.id, container.attributes())

    def _unpack(
        self,
        view: View,
        archive_path: ArchivePath,
        record: ContainerRecord,
        called: str,
        source: _Body,
        keep_kinds: bool,
        as_user: bool,
    ) -> None:
        root = view.root
        with closing_fd(_open_target(root, archive_path, called)) as directory:
            mount = _mount_of(os.readlink(f"/proc/self/fd/{directory}"), root, record)
            closed_tmpfs = mount is not None and mount.type == "tmpfs" and not mount.rw  # the view has no tmpfs
            if closed_tmpfs or os.fstatvfs(directory).f_flag & os.ST_RDONLY:
                what = "container rootfs" if mount is None else "mounted volume"
                raise Forbidden(f"{what} is marked read-only")
        owner = None
        if as_user and record.config.user:
            here = Root(root)
            passwd, group = read_text(here, "/etc/passwd"), read_text(here, "/etc/group")
            owner = users.resolve_owner(record.config.user, passwd, group)
        remap = self._deps.remap_of(record)
        options = ExtractOptions(
            keep_kinds=keep_kinds,
            owner=owner,
            ids=remap.ids,
            busy=view.mounted,
            below=archive_path.path or ".",
            may_fill=True,
        )
        with io.BufferedReader(source, FETCH_BYTES) as reader, remap.act_as_container_root():
            extract(open_plain(cast(io.BufferedReader, reader)), root, options)

    # --- the view ----------------------------------------------------------------------------------------------

    @contextlib.asynccontextmanager
    async def _open_view(self, container: Container) -> AsyncIterator[ViewAccess]:
        """The container's file system, for the length of a block."""
        deps, record = self._deps, container.record
        image = await deps.images.resolve(record.image_id)
        holder = f"{record.id}:archive-{hex_id()[:12]}"
        async with contextlib.AsyncExitStack() as stack:
            root = await stack.enter_async_context(
                self._rootfs.hold_mounted(record.id, image.layers, deps.remap_of(record))
            )
            sources: dict[str, Path] = {}
            user_paths: list[Path] = []
            for mount in record.mounts:
                if mount.type == "volume":
                    whole = await deps.volumes.mount(mount.name, holder, mount.event_attributes())
                    stack.push_async_callback(deps.volumes.unmount, mount.name, holder)
                    user_paths.append(whole)
                    part = deps.subpaths.mount_subpath(whole, mount.subpath)
                    sources[mount.destination] = await stack.enter_async_context(part)
                elif mount.type == "image":
                    layers = (await deps.images.resolve(mount.source)).layers
                    whole = await stack.enter_async_context(deps.subpaths.mount_image(layers, deps.remap_of(record)))
                    part = deps.subpaths.mount_subpath(whole, mount.subpath)
                    sources[mount.destination] = await stack.enter_async_context(part)
                elif mount.type == "bind":
                    sources[mount.destination] = Path(mount.source)
                    user_paths.append(Path(mount.source))
            for path in user_paths:
                await pathcalls.probe(path)
            async with container.lock:
                await self._populator.fill(container)
            opening = partial(self._open, container.record, root, sources)
            if user_paths:
                view = await pathcalls.run(", ".join(map(str, user_paths)), opening, undo=View.close)
            else:
                view = await self._pool.run(opening)
            access = ViewAccess(view, user_paths, self._pool)
            stack.push_async_callback(access.close)
            yield access

    def _open(self, record: ContainerRecord, root: Root, sources: dict[str, Path]) -> View:
        remap = self._deps.remap_of(record)
        make_working_directory(record, root, remap)
        directory = self._deps.layout.directory(record.id)
        grafts = [
            Graft(f"/etc/{name}", remap.remapped_path(directory / name), readonly=record.host_config.readonly_rootfs)
            for name in _NETWORK_FILES
            if (directory / name).exists()
        ]
        for mount in record.mounts:
            source = sources.get(mount.destination)
            if source is None or not source.exists():
                continue
            if source.is_dir() and not record.started_ns:
                make_directories(root, mount.destination, remap)
            grafts.append(Graft(mount.destination, source, readonly=not mount.rw))
        return open_view(root.host_path(), grafts, readonly=record.host_config.readonly_rootfs)


class ArchivePath(msgspec.Struct, frozen=True):
    """A path of a request: relative to the root, without `.`, `..` and doubled slashes, and the meaning of its end."""

    path: str
    """"" is the root."""
    directory: bool
    """The path ended in `/` or `/.`."""
    contents: bool
    """The path ended in `/.` or `/./`: the directory's contents are meant."""
    requested: str
    """As the request has it."""

    @classmethod
    def parse(cls, text: str) -> ArchivePath:
        """Raises InvalidArgument for an empty path."""
        if not text:
            raise InvalidArgument("bad parameter: path cannot be empty")
        if "\0" in text:
            raise InvalidArgument("bad parameter: path can't contain NUL")
        path = posixpath.normpath("/" + text.lstrip("/")).lstrip("/")
        contents = posixpath.basename(text.rstrip("/")) == "."
        return cls(path, contents or text.endswith("/") or not path, contents, text)

    @property
    def name(self) -> str:
        """The entry's name in the archive."""
        return "." if self.contents else posixpath.basename(self.path) or "/"


def _stat_path(root: int, archive_path: ArchivePath, called: str) -> PathStat:
    with _translate_errors(archive_path, called):
        fd = open_in_root(root, archive_path.path or ".", os.O_PATH | (0 if archive_path.directory else os.O_NOFOLLOW))
    with closing_fd(fd):
        info = os.fstat(fd)
        if archive_path.directory and not stat.S_ISDIR(info.st_mode):
            raise InvalidArgument(f"not a directory: {archive_path.path}")
        target = ""
        if stat.S_ISLNK(info.st_mode):
            target = _resolve_link_target(root, archive_path.path, os.readlink("", dir_fd=fd))
    return PathStat(
        name=archive_path.name,
        size=info.st_size,
        mode=go_mode(info.st_mode),
        mtime=rfc3339nano(info.st_mtime_ns),
        link_target=target,
    )


def _real_path(root: int, archive_path: ArchivePath) -> str:
    """The place, with a link at its end resolved if the path asserts a directory."""
    if not archive_path.directory:
        return archive_path.path
    with closing_fd(open_directory(root, archive_path.path or ".")) as fd:
        return os.readlink(f"/proc/self/fd/{fd}").lstrip("/")


def _resolve_link_target(root: int, path: str, link: str) -> str:
    """The final target of a link, as a path of the container; the link's text for a dangling link."""
    try:
        fd = open_in_root(root, path, os.O_PATH)
    except OSError:
        return posixpath.normpath(posixpath.join("/", posixpath.dirname(path), link))
    with closing_fd(fd):
        return os.readlink(f"/proc/self/fd/{fd}")


def _open_target(root: int, archive_path: ArchivePath, called: str) -> int:
    """The directory to extract into."""
    with _translate_errors(archive_path, called):
        fd = open_in_root(root, archive_path.path or ".", os.O_PATH)
    if not stat.S_ISDIR(os.fstat(fd).st_mode):
        os.close(fd)
        raise InvalidArgument(f"extraction point is not a directory: /{archive_path.path}")
    return fd


@contextlib.contextmanager
def _translate_errors(archive_path: ArchivePath, called: str) -> Iterator[None]:
    """`called`: the client's name for the container."""
    try:
        yield
    except OSError as error:
        if error.errno not in _MISSING:
            raise
        raise NotFound(f"Could not find the file {archive_path.requested} in container {called}") from None


def _mount_of(real_path: str, root: int, record: ContainerRecord) -> MountRecord | None:
    """The innermost mount that holds a path without links. A mount's destination may lead through links."""
    mounts = {_resolve_link_target(root, mount.destination, mount.destination): mount for mount in record.mounts}
    around = [place for place in mounts if f"{real_path}/".startswith(f"{place}/")]
    return mounts[max(around, key=len)] if around else None


def go_mode(mode: int) -> int:
    """st_mode as the stat header has it: permissions below, the kind in the high bits (note A20)."""
    result = stat.S_IMODE(mode) & 0o777 | _GO_KINDS.get(stat.S_IFMT(mode), 0)
    for bit, shown in ((stat.S_ISUID, 1 << 23), (stat.S_ISGID, 1 << 22), (stat.S_ISVTX, 1 << 20)):
        result |= shown if mode & bit else 0
    return result


class _Body(io.RawIOBase):
    """A request's body as a blocking file: a thread reads it, the event loop fetches it."""

    def __init__(self, body: AsyncIterator[bytes]) -> None:
        self._body = body
        self._loop = asyncio.get_running_loop()
        self._rest = memoryview(b"")
        self._ahead: Future[bytes] | None = None
        self.over = False
        """Nobody waits for the reader any more."""

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if not self._rest:
            self._rest = memoryview(self._next_chunk())
        taken = min(len(buffer), len(self._rest))
        buffer[:taken] = self._rest[:taken]
        self._rest = self._rest[taken:]
        return taken

    def _next_chunk(self) -> bytes:
        waiting = self._ahead or asyncio.run_coroutine_threadsafe(self._fetch_chunk(), self._loop)
        while True:
            try:
                data = waiting.result(CLIENT_CHECK_S)
                break
            except TimeoutError:
                if self.over:
                    waiting.cancel()
                    raise Cancelled("the client went away") from None
        # The next piece arrives while this piece is unpacked.
        self._ahead = asyncio.run_coroutine_threadsafe(self._fetch_chunk(), self._loop) if data else None
        return data

    async def _fetch_chunk(self) -> bytes:
        """Some of the body, in pieces large enough for a change of thread; `b""` at its end."""
        pieces: list[bytes] = []
        size = 0
        async for data in self._body:
            pieces.append(data)
            size += len(data)
            if size >= FETCH_BYTES:
                break
        return b"".join(pieces)

    def close(self) -> None:
        if self._ahead is not None:
            self._ahead.cancel()
        super().close()
