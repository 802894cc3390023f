"""The API's sockets. A unix socket is taken over only if nobody answers on it."""

import asyncio
import contextlib
import errno
import grp
import logging
import os
import socket
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from api.errors import Conflict, InvalidArgument
from api.server import tls
from api.server.access.identity import Role
from api.server.app import App
from api.server.reservedports import ReservedPorts
from api.wire.hosts import split_host
from base import pem
from base.hostsocket import DEFAULT_HOST
from daemon.config.settings import Config

log = logging.getLogger(__name__)
BACKLOG = 1024
SWARM_WIDE_SOCKET = "swarm.sock"
READER_DIRECTORY = "reader"
"""Holds only the readers' sockets, so a container can mount it and keep them when the daemon restarts."""
SECOND_THOUGHTS_S = 15.0
"""Time to stop a daemon that is about to open this machine to everybody, perhaps by mistake."""
LEAVING_S = 3.0
"""Time for a killed daemon's processes to let go of a port."""


def forget_sockets(config: Config, inherited: Sequence[socket.socket] = ()) -> None:
    """Remove the unix sockets after the API has closed: clients then see at once that nobody listens. `inherited`
    belong to the service manager, who keeps them for the next daemon."""
    for path in _unix_paths(config.hosts) - {sock.getsockname() for sock in inherited}:
        Path(path).unlink(missing_ok=True)


def _unix_paths(hosts: Iterable[str]) -> set[str]:
    return {address for scheme, address, _ in map(split_host, hosts) if scheme == "unix"}


def unix_path(config: Config, inherited: Sequence[socket.socket]) -> Path | None:
    """A unix socket with the API, for containers that steer this engine; None without any."""
    activated = [sock.getsockname() for sock in inherited if sock.family == socket.AF_UNIX]
    return next((Path(path) for path in [*activated, *sorted(_unix_paths(config.hosts))]), None)


def own_sockets(config: Config) -> tuple[Path, ...]:
    """All unix sockets with the API."""
    readers = (config.exec_root / READER_DIRECTORY / name for name in ("shoal.sock", SWARM_WIDE_SOCKET))
    return (*map(Path, sorted(_unix_paths(config.hosts))), config.exec_root / SWARM_WIDE_SOCKET, *readers)


async def listen(
    app: App,
    config: Config,
    inherited: Sequence[socket.socket] = (),
    reserved: ReservedPorts | None = None,
    security: tls.ServerTls | None = None,
) -> None:
    """Open every configured socket, and serve the service manager's open sockets, which replace the default socket.
    `security`: for TCP, if the settings ask for TLS. Raises Conflict for a socket in use; then none stays open."""
    loop = asyncio.get_running_loop()
    assert (security is not None) == (config.tls or config.tlsverify)
    if security is not None:
        from daemon.servernames import names_in_certificate  # late: most daemons do without

        app.add_host_names(names_in_certificate(pem.read(config.tlscert, pem.CERTIFICATE)))
    for sock in inherited:
        factory: tls.Factory = app.protocol_factory()
        if sock.family != socket.AF_UNIX and security is not None:
            factory = security.wrap_protocol(factory)
        app.add_listener(await loop.create_server(factory, sock=sock, backlog=BACKLOG))
        log.info("listening socket=%s", sock.getsockname())
    for host in sorted(config.hosts, key=lambda host: host.startswith("tcp://")):  # nobody else has to wait
        scheme, address, port = split_host(host)
        if scheme == "fd" and not inherited:
            raise Conflict("no sockets found via socket activation: make sure the service was started by systemd")
        if scheme == "fd" or (inherited and host == DEFAULT_HOST):
            continue
        if scheme == "unix":
            if any(sock.getsockname() == address for sock in inherited):
                continue
            sock = _unix_socket(Path(address), config.group)
            app.add_listener(await loop.create_unix_server(app.protocol_factory(), sock=sock, backlog=BACKLOG))
        else:
            factory = app.protocol_factory()
            if address not in ("127.0.0.1", "::1", "localhost") and not config.tlsverify:
                how = "without client certificate verification" if security is not None else "without TLS"
                log.warning("the API listens %s: anyone who can reach it has root access host=%s", how, host)
                if not config.open_by_choice:
                    log.warning(
                        "delaying this socket by %.0f s; pass --tlsverify=false to skip the delay", SECOND_THOUGHTS_S
                    )
                    await asyncio.sleep(SECOND_THOUGHTS_S)
            if security is not None:
                factory = security.wrap_protocol(factory)
            if reserved is not None:
                reserved.release(host)
            await listen_on(app, factory, address, port)
        log.info("listening host=%s", host)


async def listen_swarm_wide(
    app: App, config: Config, inherited: Sequence[socket.socket], stack: contextlib.AsyncExitStack
) -> None:
    """Serve on the second socket, for the group of the main one. The daemon starts even if that fails."""
    path, main = config.exec_root / SWARM_WIDE_SOCKET, unix_path(config, inherited)
    try:
        sock = _unix_socket(path, str(main.stat().st_gid) if main is not None else "")
    except (OSError, Conflict) as error:
        log.warning("failed to open the swarm-wide socket path=%s error=%s", path, error)
        return
    stack.callback(path.unlink, missing_ok=True)
    loop = asyncio.get_running_loop()
    app.add_listener(await loop.create_unix_server(app.protocol_factory(), sock=sock, backlog=BACKLOG))


async def listen_for_readers(main: App, swarm_wide: App, config: Config, stack: contextlib.AsyncExitStack) -> None:
    """Serve both APIs with the reader role. The daemon starts even if that fails."""
    directory, loop = config.exec_root / READER_DIRECTORY, asyncio.get_running_loop()
    for name, app in (("shoal.sock", main), (SWARM_WIDE_SOCKET, swarm_wide)):
        # A container may have write access to the directory, so the socket gets its owner and mode elsewhere.
        path, new = directory / name, config.exec_root / "reader.new"
        try:
            directory.mkdir(exist_ok=True)
            directory.chmod(0o755)
            sock = _unix_socket(new, config.reader_group)
            app.add_listener(await loop.create_server(app.protocol_factory(Role.READER), sock=sock, backlog=BACKLOG))
            _set_directory_aside(path)
            new.replace(path)
        except (OSError, Conflict) as error:
            log.warning("failed to open the readers' socket path=%s error=%s", path, error)
        else:
            stack.callback(_remove_socket_file, path)


def _remove_socket_file(path: Path) -> None:
    with contextlib.suppress(OSError):
        path.unlink()


async def listen_privately(app: App, path: Path) -> None:
    """Serve on a unix socket for root alone, beside the configured sockets. Raises Conflict."""
    sock = _unix_socket(path, "")
    path.chmod(0o600)
    app.add_listener(await asyncio.get_running_loop().create_unix_server(app.protocol_factory(), sock=sock))


async def open_sockets(address: str, port: int) -> list[socket.socket]:
    """Listening TCP sockets for another process. Raises Conflict. The last daemon's process may take a moment to end if
    the daemon was killed, so an address in use is tried again."""
    deadline = time.monotonic() + LEAVING_S
    while True:
        try:
            return await asyncio.to_thread(_open_tcp_listener, address, port)
        except OSError as error:
            if error.errno != errno.EADDRINUSE or time.monotonic() > deadline:
                raise Conflict(f"failed to listen on tcp://{address}:{port}: {error.strerror or error}") from None
        await asyncio.sleep(0.05)


def _open_tcp_listener(address: str, port: int) -> list[socket.socket]:
    """Raises OSError."""
    address_infos = dict.fromkeys(
        socket.getaddrinfo(address or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    )
    with contextlib.ExitStack() as stack:
        opened = []
        for family, _, _, _, sockaddr in address_infos:
            opened.append(stack.enter_context(socket.create_server(sockaddr[:2], family=family, backlog=BACKLOG)))
        stack.pop_all()
        return opened


async def listen_on(app: App, factory: tls.Factory, address: str, port: int) -> None:
    """Open a TCP socket owned by `app`. Raises Conflict."""
    try:
        server = await asyncio.get_running_loop().create_server(factory, address, port, backlog=BACKLOG)
    except OSError as error:
        raise Conflict(f"failed to listen on tcp://{address}:{port}: {error.strerror or error}") from None
    app.add_listener(server)


def _unix_socket(path: Path, group: str) -> socket.socket:
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o711)
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        _set_directory_aside(path)
        if path.exists():
            with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
                if probe.connect_ex(str(path)) == 0:
                    raise Conflict(f"failed to listen on unix://{path}: another daemon is using it")
            path.unlink()
        mask = os.umask(0o177)
        try:
            sock.bind(str(path))
        finally:
            os.umask(mask)
        if group:
            try:
                os.chown(path, 0, int(group) if group.isdecimal() else grp.getgrnam(group).gr_gid)
            except KeyError:
                raise InvalidArgument(f"group: {group} does not exist") from None
        os.chmod(path, 0o660)
    except BaseException:
        sock.close()
        raise
    return sock


def _set_directory_aside(path: Path) -> None:
    """A bind mount of a missing path makes a directory, which must not keep the daemon from starting."""
    if path.is_symlink() or not path.is_dir():
        return
    try:
        path.rmdir()
    except OSError:
        aside = path.rename(path.with_name(f"{path.name}.directory-{time.time_ns()}"))
        log.warning("a directory had the place of a socket, and was renamed path=%s", aside)
