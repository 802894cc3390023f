"""The client's side of SOCKS5 (RFC 1928), with a user name and password (RFC 1929)."""

import asyncio
import ipaddress
import socket

from yarl import URL

_NO_LOGIN, _PASSWORD = 0, 2
_IPV4, _NAME, _IPV6 = 1, 3, 4
_REPLIES = {
    1: "general failure",
    2: "connection not allowed by its rules",
    3: "network unreachable",
    4: "host unreachable",
    5: "connection refused",
    6: "TTL expired",
    7: "command not supported",
    8: "address type not supported",
}


class SocksError(Exception):
    """The proxy refused, or is not a SOCKS5 proxy."""


async def connect(connection: socket.socket, proxy: URL, host: str, port: int) -> None:
    """Have the proxy at the other end of a non-blocking socket connect to `host`. The proxy resolves names.

    Raises SocksError, OSError.
    """
    methods = bytes([_NO_LOGIN, _PASSWORD] if proxy.user else [_NO_LOGIN])
    version, method = await _send_and_receive(connection, b"\5" + _with_length_prefix(methods), 2)
    if version != 5:
        raise SocksError("not a SOCKS5 proxy")
    if method not in methods:
        raise SocksError("it needs a login: put user:password@ into the proxy's URL")
    if method == _PASSWORD:
        login = _with_length_prefix((proxy.user or "").encode()) + _with_length_prefix((proxy.password or "").encode())
        if (await _send_and_receive(connection, b"\1" + login, 2))[1] != 0:
            raise SocksError("wrong user name or password")
    _, reply, _, kind = await _send_and_receive(connection, b"\5\1\0" + _encode_address(host) + port.to_bytes(2), 4)
    if reply != 0:
        raise SocksError(f"cannot connect to {host}:{port}: {_REPLIES.get(reply, f'error {reply}')}")
    size = {_IPV4: 4, _IPV6: 16}.get(kind) or (await _receive_exactly(connection, 1))[0]
    await _receive_exactly(connection, size + 2)  # the proxy's own address and port


def _encode_address(host: str) -> bytes:
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return bytes([_NAME]) + _with_length_prefix(host.encode())
    return bytes([_IPV4 if address.version == 4 else _IPV6]) + address.packed


def _with_length_prefix(field: bytes) -> bytes:
    if len(field) > 255:
        raise SocksError("a host name, user name or password is longer than 255 bytes")
    return bytes([len(field)]) + field


async def _send_and_receive(connection: socket.socket, request: bytes, size: int) -> bytes:
    await asyncio.get_running_loop().sock_sendall(connection, request)
    return await _receive_exactly(connection, size)


async def _receive_exactly(connection: socket.socket, size: int) -> bytes:
    """Never reads ahead: what follows belongs to the server."""
    data = b""
    while len(data) < size:
        if not (more := await asyncio.get_running_loop().sock_recv(connection, size - len(data))):
            raise SocksError("it closed the connection")
        data += more
    return data
