"""The build context: the files for COPY and ADD, and the Dockerfile.

Invariant: a context is unpacked by our own code into a new directory. Files in it are opened only below this directory.
"""

import contextlib
import os
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Protocol

import msgspec

from api.errors import InvalidArgument, Upstream
from base.offload import Pool
from base.text import decode_text_file
from worker.engine.builder import git
from worker.engine.builder.dockerfile.globs import Ignored
from worker.engine.builder.downloads import download, is_web_address
from worker.engine.files.compression import is_archive, unpack_archive
from worker.engine.files.descriptors import closing_fd, directory_fd
from worker.engine.files.openat2 import open_directory, open_file
from worker.engine.files.threadpipe import open_blocking_stream

DEFAULT_DOCKERFILE = "Dockerfile"
IGNORE_FILE = ".dockerignore"
DOCKERFILE_BYTES_MAX = 8 << 20


class Directories(Protocol):
    """Empty directories for a while (`workspace.Workspace`)."""

    def directory(self) -> contextlib.AbstractAsyncContextManager[Path]: ...


class Context(msgspec.Struct, frozen=True):
    """An unpacked context."""

    files: Path
    dockerfile: str
    """The text."""


@contextlib.asynccontextmanager
async def open_context(
    remote: str, body: AsyncIterator[bytes], dockerfile: str, directories: Directories, disk: Pool
) -> AsyncIterator[Context]:
    """Provide the context for the time of a `with` block.

    Args:
        remote: an address; "" takes the body, which is an archive in any of Docker's compressions.
        dockerfile: path of the Dockerfile in the context; "" is `Dockerfile`.

    Raises: InvalidArgument (archive, Dockerfile), NotSupported, Upstream.
    """
    async with directories.directory() as scratch:
        files, spool = scratch / "files", scratch / "spool"
        await disk.run(files.mkdir)
        text: str | None = None
        if git.is_git(remote):
            source = git.parse(remote)
            await git.fetch(source, files)
            files = await disk.run(git.resolve_subdirectory, files, source.directory)
        elif remote:
            await _fetch_remote_context(remote, spool, disk)
            text = await disk.run(_unpack_or_read, spool, files, remote)
        else:
            async with open_blocking_stream(body, "build-context") as came:
                await came.thread.run(unpack_archive, came.source, files)
        if text is None:
            text = await disk.run(take_dockerfile, files, dockerfile)
        yield Context(files, text)


async def _fetch_remote_context(remote: str, spool: Path, disk: Pool) -> None:
    if not is_web_address(remote):
        raise InvalidArgument(f"remoteURL ({remote}) could not be recognized as URL")
    try:
        await download(remote, spool, disk)
    except Upstream as error:
        raise Upstream(f"error downloading remote context {remote}: {error.message}") from error


def unpack_download(spool: Path, files: Path) -> bool:
    """Unpack a file and remove it. Returns False if it is not an archive."""
    with open(spool, "rb") as file:
        if not is_archive(file):
            return False
        file.seek(0)
        unpack_archive(file, files)
    spool.unlink()
    return True


def _unpack_or_read(spool: Path, files: Path, remote: str) -> str | None:
    """The text of a Dockerfile; None for an archive."""
    if unpack_download(spool, files):
        return None
    with open(spool, "rb") as file:
        return _decode_file(file.read(DOCKERFILE_BYTES_MAX + 1), remote)


def take_dockerfile(files: Path, name: str) -> str:
    """The text of the Dockerfile. Files that .dockerignore excludes are removed from the context; these may be the
    Dockerfile and .dockerignore themselves."""
    path, text = read_dockerfile(files, name)
    ignore = read_text_file(files, IGNORE_FILE)
    if ignore is not None:
        ignored = Ignored(ignore.splitlines())
        with directory_fd(files) as root:
            for file_name in (path.strip("/"), IGNORE_FILE):
                if ignored(file_name):
                    _remove_from_context(root, file_name)
    return text


def read_dockerfile(files: Path, name: str) -> tuple[str, str]:
    """Path and text of the Dockerfile. Without a `name`, the file is `Dockerfile`, or else `dockerfile`. Raises
    InvalidArgument."""
    path = name or DEFAULT_DOCKERFILE
    try:
        text = read_text_file(files, path)
        if text is None and not name:
            path = DEFAULT_DOCKERFILE.lower()
            text = read_text_file(files, path)
    except OSError as error:
        raise InvalidArgument(f"failed to read dockerfile {path}: {error.strerror}") from error
    if text is None:
        raise InvalidArgument(f"Cannot locate specified Dockerfile: {name or DEFAULT_DOCKERFILE}")
    if not text:
        raise InvalidArgument(f"the Dockerfile ({path}) cannot be empty")
    return path, text


def read_text_file(files: Path, path: str) -> str | None:
    """The text of a small file in the directory; None for a missing file. Links are followed only within the
    directory."""
    with directory_fd(files) as root:
        try:
            with open_file(root, path) as file:
                return _decode_file(file.read(DOCKERFILE_BYTES_MAX + 1), path)
        except FileNotFoundError, NotADirectoryError:
            return None


def _decode_file(data: bytes, name: str) -> str:
    if len(data) > DOCKERFILE_BYTES_MAX:
        raise InvalidArgument(f"{name} is larger than {DOCKERFILE_BYTES_MAX} bytes")
    try:
        return decode_text_file(data, comment=b"#")
    except ValueError as error:
        raise InvalidArgument(f"{name}: {error}") from None


def _remove_from_context(root: int, path: str) -> None:
    above, _, name = path.rpartition("/")
    with contextlib.suppress(OSError), closing_fd(open_directory(root, above)) as directory:
        os.unlink(name, dir_fd=directory)
