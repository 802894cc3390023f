"""Build contexts other than a client's directory: a repository, an archive on the web, or an archive from the client
(`docker build - < context.tar`), which the client sends only once."""

import errno
import os
import urllib.parse
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from api.errors import InvalidArgument
from base.offload import Pool
from worker.engine.builder import git
from worker.engine.builder.context import DEFAULT_DOCKERFILE, DOCKERFILE_BYTES_MAX, unpack_download
from worker.engine.builder.dockerfile.globs import Ignored
from worker.engine.builder.downloads import download, is_web_address
from worker.engine.builder.scope import check_download
from worker.engine.buildkit.messages import BytesMessage
from worker.engine.buildkit.options import SESSION_HOST
from worker.engine.buildkit.session import Session
from worker.engine.buildkit.sshforward import serve_agent
from worker.engine.files.compression import unpack_archive
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.openat2 import open_directory
from worker.engine.files.root import Root
from worker.engine.files.threadpipe import open_blocking_stream

PULL = "/moby.upload.v1.Upload/Pull"


async def fetch(address: str, session: Session, work: Path, disk: Pool) -> tuple[Path, str]:
    """Download a context and unpack it in `work`, an empty directory. If the address has a text, the text becomes the
    only file, `Dockerfile`. Returns the files, and the commit of a repository, "" for all else.

    Raises: InvalidArgument, NotSupported, Upstream.
    """
    files, spool = work / "files", work / "spool"
    await disk.run(files.mkdir)
    url = urllib.parse.urlsplit(address)
    if url.hostname != SESSION_HOST:
        check_download(session.limits, address)
    if url.hostname == SESSION_HOST:
        async with open_blocking_stream(_stream_upload(session, url.path), "build-context") as came:
            await came.thread.run(unpack_archive, came.source, files)
    elif git.is_git(address):
        source = git.parse(address)
        commit = await git.fetch(source, files, lambda name: serve_agent(session, name, work))
        return await disk.run(git.resolve_subdirectory, files, source.directory), commit
    elif is_web_address(address):
        await download(address, spool, disk)
        await disk.run(_unpack_context, spool, files, address)
    else:
        raise InvalidArgument(f"failed to get a build context from {address}")
    return files, ""


def leave_out(files: Path, ignore: Sequence[str]) -> None:
    """Remove the files that a .dockerignore excludes. For local directories, the client does this itself."""
    ignored = Ignored(ignore)
    excluded_directories = []
    with Root(files).open_top() as top:
        for directory, entry in Root(top).walk_entries():
            path = directory.path_of(entry.name)
            if not ignored(path):
                continue
            if entry.is_directory:
                excluded_directories.append(path)
            else:
                os.unlink(entry.name, dir_fd=directory.fd)
        for path in reversed(excluded_directories):
            above, _, name = path.rpartition("/")
            with closing_fd(open_directory(top, above)) as parent:
                _remove_if_empty(parent, name)


def _remove_if_empty(parent: int, name: str) -> None:
    try:
        os.rmdir(name, dir_fd=parent)
    except OSError as error:
        if error.errno != errno.ENOTEMPTY:  # the directory contains a file that stays
            raise


async def _stream_upload(session: Session, path: str) -> AsyncIterator[bytes]:
    async with session.call(PULL, BytesMessage, {"urlpath": [path], "urlhost": [SESSION_HOST]}) as call:
        while messages := await call.receive():
            yield b"".join(message.data for message in messages)


def _unpack_context(spool: Path, files: Path, address: str) -> None:
    """An archive, or else a Dockerfile."""
    if unpack_download(spool, files):
        return
    if spool.stat().st_size > DOCKERFILE_BYTES_MAX:
        raise InvalidArgument(f"{address} is not an archive, and is too long for a Dockerfile")
    spool.rename(files / DEFAULT_DOCKERFILE)
