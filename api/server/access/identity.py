"""Who is at the other end of a connection."""

import asyncio
import enum
import pwd
import re
import socket
import struct
from functools import cache, lru_cache
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

from api.server.tls import HAS_SCOPES, REFUSAL
from api.types.access import fingerprint
from base.unprivileged import User

ROLE_PREFIX: Final = "shoal:"
"""Of the organizational unit that gives a client certificate its role."""
_CREDENTIALS: Final = struct.Struct("iII")
_CONTAINER_ID: Final = re.compile(rb"[/-]([0-9a-f]{64})\b")
_READER_WORD: Final = re.compile(r"(?<![a-z])(shoal)?(readers?|read.?only)(?![a-z])", re.IGNORECASE)
_NO_LOGIN: Final = 2**32 - 1


class Role(enum.StrEnum):
    ADMIN = "admin"
    READER = "reader"
    STACK = "stack"
    NONE = "none"
    """A certificate is revoked, or names a role that this release does not know."""


class Identity(NamedTuple):
    user: str
    """Empty if the client is not authenticated."""
    via: str
    """`unix`, `sudo`, `container`, `tls`, `tcp`, `ui`, or `node` for a forwarded request."""
    role: Role = Role.ADMIN
    address: str = ""
    uid: int | None = None
    """On a unix socket."""
    over_limit: bool = False
    """The connection is one too many, and stays only to tell the client so."""
    refusal: str = ""
    """Why its role is `NONE`."""
    doubtful_subject: str = ""
    """Of an administrator's certificate that may have been meant for a reader."""
    certificate: str = ""
    """The fingerprint of one that `shoal access` has issued."""

    @property
    def names_users(self) -> bool:
        """Whether it is believed when it says for whom it acts. Root could pose as any user anyway."""
        return self.role is Role.ADMIN and self.via in ("unix", "sudo") and self.uid in (0, User.STACKS)


def identify(transport: asyncio.BaseTransport, role: Role) -> Identity:
    """`role`: that of the socket, which a certificate can only lower."""
    sock = transport.get_extra_info("socket")
    if sock is not None and sock.family == socket.AF_UNIX:
        pid, uid, _ = _CREDENTIALS.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
        return Identity(*_local_user(pid, uid), role, uid=uid)
    address = (transport.get_extra_info("peername") or ("",))[0]
    certificate = transport.get_extra_info("peercert")
    if not certificate:
        return Identity("", "tcp", role, address)
    units = {unit.strip().lower() for unit in _subject_values(certificate, "organizationalUnitName")}
    roles = {unit.removeprefix(ROLE_PREFIX) for unit in units if unit.startswith(ROLE_PREFIX)}
    # Only the swarm's own certificates have a record with a scope.
    if roles == {Role.STACK} and transport.get_extra_info(HAS_SCOPES):
        role = Role.STACK
    elif roles:
        role = Role.READER if roles == {Role.READER} else Role.NONE
    names = _subject_values(certificate, "commonName") or [f"serial {certificate.get('serialNumber', '')}"]
    if refusal := transport.get_extra_info(REFUSAL, str)():
        return Identity(names[0], "tls", Role.NONE, address, refusal=refusal)
    doubtful = _nearly_reader(certificate) if role is Role.ADMIN else ""
    issued = ""
    if transport.get_extra_info(HAS_SCOPES):
        issued = fingerprint(transport.get_extra_info("ssl_object").getpeercert(binary_form=True))
    return Identity(names[0], "tls", role, address, doubtful_subject=doubtful, certificate=issued)


def _nearly_reader(certificate: dict[str, Any]) -> str:
    """The subject, if it mentions the role anywhere."""
    subject = ", ".join(f"{name}={value}" for entry in certificate.get("subject", ()) for name, value in entry)
    return subject if _READER_WORD.search(subject) else ""


def with_ui_user(who: Identity, ui_user: str | None) -> Identity:
    """`ui_user`: the header with which the web UI names its user."""
    return who._replace(user=unquote(ui_user), via="ui") if ui_user is not None and who.names_users else who


def lower_role(who: Identity, role: str | None) -> Identity:
    """`role`: the header with which a manager or the web UI names the role of its own client."""
    # A reader gets the logs of all stacks, so that role is not below a stack's.
    if role is None or role == Role.ADMIN or who.role in (Role.NONE, Role.STACK):
        return who
    return who._replace(role=Role.READER if role == Role.READER else Role.NONE)


def _local_user(pid: int, uid: int) -> tuple[str, str]:
    """The name and the `via`. A container's UIDs are not the host's users. What a process has in common with the daemon
    says nothing: the daemon may run in a container, or have been started with sudo."""
    container, login = _find_process_origin(str(pid))
    own_container, own_login = _own_origin()
    if container not in ("", own_container):
        return container[:12], "container"
    if uid == 0 and login not in (0, _NO_LOGIN, own_login):
        return _user_name(login), "sudo"
    return _user_name(uid), "unix"


def _find_process_origin(pid: str) -> tuple[str, int]:
    """The ID of a process's container, and the user who has logged in."""
    containers = _CONTAINER_ID.findall(_read_proc_file(pid, "cgroup"))
    container = containers[-1].decode() if containers else ""
    login = int(_read_proc_file(pid, "loginuid") or _NO_LOGIN)
    return container, login


@cache
def _own_origin() -> tuple[str, int]:
    return _find_process_origin("self")


def _read_proc_file(pid: str, name: str) -> bytes:
    try:
        with open(f"/proc/{pid}/{name}", "rb", buffering=0) as file:
            return file.read(8192)
    except OSError:
        return b""


def _subject_values(certificate: dict[str, Any], attribute: str) -> list[str]:
    return [value for entry in certificate.get("subject", ()) for name, value in entry if name == attribute]


@lru_cache(maxsize=1024)
def _user_name(uid: int) -> str:
    """Cached, because the lookup may ask a directory server."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
