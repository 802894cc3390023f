"""The connections to receivers of log lines. A line counts as sent once the receiver's kernel has taken it.

`send` of a stream returns after the peer's kernel has acknowledged every byte (or the peer's program, in protocols with
acknowledgements). So a dying receiver takes no line along that counts as sent. Datagrams have no such response: they
are sent once.
"""

import asyncio
import contextlib
import errno
import fcntl
import socket
import ssl
import struct
import termios
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

CONNECT_S = 10.0
SETTLE_S = 30.0
"""A receiver that takes nothing for this time counts as broken."""
LOOK_S = 0.01
LOCAL_SYSLOG = ("/dev/log", "/var/run/syslog", "/var/run/log")
JOURNAL = "/run/systemd/journal/socket"


class Link(Protocol):
    """An open connection. All methods raise OSError if it breaks (asyncio.TimeoutError is an OSError)."""

    async def send(self, messages: Sequence[bytes], acks: Sequence[bytes] = ()) -> None:
        """Send in order; returns when the receiver has the messages, as far as can be told. `acks`: the expected
        acknowledgements."""
        ...

    async def finish(self) -> None:
        """All lines are sent, and no more will come."""
        ...

    def close(self) -> None: ...


class _Wordless:
    """For receivers that need no farewell."""

    async def finish(self) -> None:
        """See `Link`."""


class DatagramLink(_Wordless):
    """UDP or a datagram socket in the file system: a datagram for each message."""

    def __init__(self, connected: socket.socket) -> None:
        self._socket = connected

    async def send(self, messages: Sequence[bytes], acks: Sequence[bytes] = ()) -> None:
        del acks  # only streams are answered
        loop = asyncio.get_running_loop()
        for message in messages:
            try:
                await loop.sock_sendall(self._socket, message)
            except OSError as error:
                # UDP's late news of an earlier datagram without a listener, and messages too long for a datagram.
                if error.errno == errno.ECONNREFUSED and self._socket.family == socket.AF_UNIX:
                    raise
                if error.errno not in (errno.ECONNREFUSED, errno.EMSGSIZE):
                    raise

    def close(self) -> None:
        self._socket.close()


class StreamLink(_Wordless):
    """TCP or a stream socket in the file system."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def send(self, messages: Sequence[bytes], acks: Sequence[bytes] = ()) -> None:
        # After a reset there is no end of file, and uvloop raises RuntimeError for a write.
        if self._reader.at_eof() or self._writer.is_closing():
            raise ConnectionResetError("the receiver hung up")
        async with asyncio.timeout(SETTLE_S):
            self._writer.writelines(messages)
            await self._writer.drain()
            while self._has_unsent_data():
                if self._reader.at_eof():
                    raise ConnectionResetError("the receiver hung up")
                await asyncio.sleep(LOOK_S)
            heard = b""
            while not all(ack in heard for ack in acks):
                data = await self._reader.read(65536)
                if not data:
                    raise ConnectionResetError("the receiver hung up before it acknowledged")
                heard += data

    def _has_unsent_data(self) -> bool:
        transport = self._writer.transport
        if transport.is_closing():
            raise ConnectionResetError("the connection was lost")
        if transport.get_write_buffer_size():
            return True
        plain: socket.socket = transport.get_extra_info("socket")
        left: int = struct.unpack("i", fcntl.ioctl(plain.fileno(), termios.TIOCOUTQ, b"\0\0\0\0"))[0]
        return left > 0

    def close(self) -> None:
        self._writer.transport.abort()


async def connect(transport: str, host: str, port: int = 0, tls: ssl.SSLContext | None = None) -> Link:
    """`transport` is udp, tcp, tcp+tls, unix or unixgram, or "" for this host's own syslog.

    Raises:
        OSError: nobody listens; the message has the address.
    """
    if not transport:
        return await _local_syslog()
    try:
        async with asyncio.timeout(CONNECT_S):
            if transport.startswith("tcp"):
                return StreamLink(*await asyncio.open_connection(host, port, ssl=tls))
            if transport == "unix":
                return StreamLink(*await asyncio.open_unix_connection(host))
            if transport == "unixgram":
                return DatagramLink(await _open_datagram_socket(socket.AF_UNIX, host))
            loop = asyncio.get_running_loop()
            address_infos = await loop.getaddrinfo(host, port, type=socket.SOCK_DGRAM)
            return DatagramLink(await _open_datagram_socket(address_infos[0][0], address_infos[0][4]))
    except OSError as error:
        reason = "i/o timeout" if isinstance(error, TimeoutError) else _describe_error(error)
        address = host if transport.startswith("unix") else f"{host}:{port}"
        raise OSError(error.errno, f"dial {transport} {address}: {reason}") from error


def _describe_error(error: OSError) -> str:
    texts = {errno.ECONNREFUSED: "connect: connection refused", errno.ENOENT: "connect: no such file or directory"}
    return texts.get(error.errno or 0, error.strerror or str(error))


async def _open_datagram_socket(family: int, address: object) -> socket.socket:
    plain = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
    plain.setblocking(False)
    try:
        plain.connect(address)  # type: ignore[arg-type]  # whatever getaddrinfo gives for the family
    except OSError:
        plain.close()
        raise
    return plain


async def _local_syslog() -> Link:
    for path in LOCAL_SYSLOG:
        with contextlib.suppress(OSError):
            return await connect("unixgram", path)
        with contextlib.suppress(OSError):
            return await connect("unix", path)
    raise OSError(errno.ENOENT, "Unix syslog delivery error")


async def connect_journal() -> Link:
    """The journal of this host. Raises OSError without a journal."""
    if not Path(JOURNAL).exists():
        raise OSError(errno.ENOENT, "journald is not enabled on this host")
    return await connect("unixgram", JOURNAL)
