"""Binds of dockerd's own paths. Tools that steer an engine (Traefik, Portainer) mount its socket, some its volumes, log
shippers its containers, and cAdvisor all its data. Where no other engine has these paths, they mean ours.
Nothing is made on the host.

A bind of one of the daemon's own sockets is treated in the same way: it waits for the socket, instead of making a
directory in its place."""

import asyncio
import errno
import os
import socket
import stat
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

from api.errors import InvalidArgument
from worker.engine.files import pathcalls

SOCKETS: Final = ("/var/run/docker.sock", "/run/docker.sock")
DATA: Final = "/var/lib/docker"
VOLUMES: Final = f"{DATA}/volumes"
OPENS_S: Final = 30.0
"""At its start, the daemon starts containers before it opens its API."""


class DockerPaths:
    """For one engine. `socket`: of its API; None if it listens on no unix socket. `data`: its data root.
    `own_sockets`: all unix sockets that the daemon opens."""

    def __init__(self, socket: Path | None, data: Path, own_sockets: Collection[Path] = ()) -> None:
        self._socket = socket
        self._data = data
        self._own_sockets = {_below_run(str(path)): path for path in own_sockets}

    def is_socket(self, source: str) -> bool:
        """Whether the source of a bind may stand for a socket of this daemon."""
        return source in SOCKETS or _below_run(source) in self._own_sockets

    def is_engine_path(self, source: str) -> bool:
        """Whether the source of a bind means something of this engine. Blocking."""
        if source in SOCKETS:
            if self._socket is not None and os.path.realpath(source) == os.path.realpath(self._socket):
                return True  # the link of `shoal node add`
            return not _accepts_connections(Path(source)) and _is_free(Path(source))
        if source == VOLUMES:
            return _is_free(Path(source))
        return has_no_files(Path(DATA)) and self._to_engine_path(source).exists()

    def _to_engine_path(self, source: str) -> Path:
        return self._data / Path(source).relative_to(DATA)

    async def of(self, source: str) -> Path | None:
        """What to mount for the source of a bind; None for a source that means itself. Raises InvalidArgument."""
        source = os.path.normpath(source)
        if source not in SOCKETS and (own := self._own_sockets.get(_below_run(source))) is not None:
            return await _wait_for_api(own)
        if not is_dockerd_path(source) or not await pathcalls.run(source, lambda: self.is_engine_path(source)):
            return None
        if source not in SOCKETS:
            return self._to_engine_path(source)
        if self._socket is None:
            raise InvalidArgument(f"bind of {source}: no engine listens there, and this one has no unix socket")
        return await _wait_for_api(self._socket)


def _below_run(path: str) -> str:
    """/var/run is a link to /run."""
    path = os.path.normpath(path)
    return path.removeprefix("/var") if path.startswith("/var/run/") else path


async def _wait_for_api(path: Path) -> Path:
    """Wait until the API answers there. Raises InvalidArgument."""
    with suppress(TimeoutError):
        async with asyncio.timeout(OPENS_S):
            while not _accepts_connections(path):
                await asyncio.sleep(0.1)
            return path
    raise InvalidArgument(f"the API does not respond on {path}, which the container has to get")


def is_dockerd_path(source: str) -> bool:
    """Whether the source of a bind is one of dockerd's own paths."""
    source = os.path.normpath(source)
    return source in (*SOCKETS, DATA) or f"{source}/".startswith((f"{VOLUMES}/", f"{DATA}/containers/"))


def has_no_files(directory: Path) -> bool:
    """Whether it is missing, or holds only what binds have created. Blocking."""
    try:
        with os.scandir(directory) as entries:
            return all(
                entry.name in ("containers", "volumes")
                and entry.is_dir(follow_symlinks=False)
                and not os.listdir(entry)
                for entry in entries
            )
    except FileNotFoundError:
        return True
    except OSError:
        return False


def _accepts_connections(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)
        return probe.connect_ex(os.fsencode(path)) in (0, errno.EAGAIN)  # its queue is full


def _is_free(path: Path) -> bool:
    """Nothing is there but remains: a dead socket, the empty directory that a bind once made, or the empty file that is
    made for the socket in a container with the host's /var/run."""
    try:
        path_stat = path.stat()
        if stat.S_ISREG(path_stat.st_mode):
            return path_stat.st_size == 0
        return stat.S_ISSOCK(path_stat.st_mode) or not os.listdir(path)
    except FileNotFoundError:
        return True
    except OSError:
        return False
