"""Who is at the other end of a connection."""

from __future__ import annotations

import asyncio
import enum
import pwd
import socket
import struct
from functools import lru_cache
from typing import Any, Final, NamedTuple

ROLE_PREFIX: Final = "shoal:"
"""Of the organizational unit that gives a client certificate its role."""
_CREDENTIALS: Final = struct.Struct("iII")


class Role(enum.StrEnum):
    ADMIN = "admin"
    READER = "reader"
    NONE = "none"
    """A certificate names a role that this release does not know."""


class Identity(NamedTuple):
    user: str
    """Empty if the client is not authenticated."""
    via: str
    """`unix`, `tls`, `tcp` or `ui`."""
    role: Role = Role.ADMIN
    address: str = ""


def identify(transport: asyncio.BaseTransport, role: Role) -> Identity:
    """`role`: that of the socket, which a certificate can only lower."""
    sock = transport.get_extra_info("socket")
    if sock is not None and sock.family == socket.AF_UNIX:
        _, uid, _ = _CREDENTIALS.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
        return Identity(_user_name(uid), "unix", role)
    address = (transport.get_extra_info("peername") or ("",))[0]
    certificate = transport.get_extra_info("peercert")
    if not certificate:
        return Identity("", "tcp", role, address)
    units = {each.strip().lower() for each in _subject(certificate, "organizationalUnitName")}
    if roles := {each.removeprefix(ROLE_PREFIX) for each in units if each.startswith(ROLE_PREFIX)}:
        role = Role.READER if roles == {Role.READER} else Role.NONE
    names = _subject(certificate, "commonName") or [f"serial {certificate.get('serialNumber', '')}"]
    return Identity(names[0], "tls", role, address)


def _subject(certificate: dict[str, Any], attribute: str) -> list[str]:
    return [value for entry in certificate.get("subject", ()) for name, value in entry if name == attribute]


@lru_cache(maxsize=1024)
def _user_name(uid: int) -> str:
    """Cached, because the lookup may ask a directory server."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
