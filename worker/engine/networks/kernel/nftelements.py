"""Adds and deletes the elements of nftables sets and maps over netlink, without libnftables.

libnftables reads the namespace's chains and sets before each transaction. Here a transaction is encoded once and costs
one system call in each namespace. Wire format: include/uapi/linux/netfilter/{nfnetlink,nf_tables}.h.
"""

import os
import socket
import struct
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

from api.errors import Internal
from worker.engine.networks.kernel.netlink import NESTED, encode_attribute, parse_attributes
from worker.engine.networks.kernel.nfthelper import name_thread

_NETLINK_NETFILTER, _SO_SNDBUFFORCE = 12, 32
_REQUEST, _CREATE = 0x1, 0x400
_ERROR, _BATCH_BEGIN, _BATCH_END = 2, 16, 17
_NFTABLES = 10
_NEW_ELEMENTS, _DELETE_ELEMENTS, _GET_GENERATION = (_NFTABLES << 8 | kind for kind in (12, 14, 16))
_FAMILIES = {"ip": 2, "ip6": 10}
_JUMP = struct.pack("!i", -3)
_HEADER = struct.Struct("=IHHII")
_ELEMENTS_PER_MESSAGE = 256
"""The length of an attribute has 16 bits."""
_DEFAULT_SEND_BYTES = 100_000


class Field(NamedTuple):
    """A part of a key or value: in the syntax of nft, and as the kernel stores it in a concatenation."""

    text: str
    packed: bytes


def address_field(text: str) -> Field:
    """Raises Internal."""
    try:
        return Field(text, socket.inet_pton(socket.AF_INET6 if ":" in text else socket.AF_INET, text))
    except OSError, ValueError:
        raise Internal(f"invalid IP address {text!r}") from None


def port_field(number: int) -> Field:
    return Field(str(number), struct.pack("!Hxx", number))


def protocol_field(name: str) -> Field:
    return Field(name, struct.pack("Bxxx", {"tcp": 6, "udp": 17, "sctp": 132}[name]))


def integer_field(number: int) -> Field:
    """To be compared with the result of `numgen`."""
    return Field(str(number), struct.pack("=I", number))


class Element(NamedTuple):
    """Of a set, of a map to `value`, or of a verdict map that jumps to `chain`."""

    family: str
    set_name: str
    key: tuple[Field, ...]
    value: tuple[Field, ...] = ()
    chain: str = ""

    @property
    def text(self) -> str:
        key, value = (" . ".join(field.text for field in fields) for fields in (self.key, self.value))
        return f"{key} : {value or f'jump {self.chain}'}" if value or self.chain else key


def encode_transaction(table: str, deleted: Collection[Element], added: Collection[Element]) -> bytes:
    """Empty without elements. Pure."""
    if not deleted and not added:
        return b""
    return b"".join(
        (
            _encode_message(_BATCH_BEGIN, resource=_NFTABLES),
            *_encode_messages(_DELETE_ELEMENTS, table, (element._replace(value=(), chain="") for element in deleted)),
            *_encode_messages(_NEW_ELEMENTS, table, added),
            _encode_message(_BATCH_END, resource=_NFTABLES),
        )
    )


def _encode_messages(kind: int, table: str, elements: Iterable[Element]) -> Iterator[bytes]:
    by_set: dict[tuple[str, str], list[bytes]] = {}
    for element in elements:
        by_set.setdefault((element.family, element.set_name), []).append(_encode_element(element))
    for (family, name), encoded in by_set.items():
        for at in range(0, len(encoded), _ELEMENTS_PER_MESSAGE):
            body = (
                _encode_string(1, table)
                + _encode_string(2, name)
                + _encode_nested(3, *encoded[at : at + _ELEMENTS_PER_MESSAGE])
            )
            yield _encode_message(kind, body, family=_FAMILIES[family], flags=_CREATE if kind == _NEW_ELEMENTS else 0)


def _encode_element(element: Element) -> bytes:
    key, value = (
        encode_attribute(1, b"".join(field.packed for field in fields)) for fields in (element.key, element.value)
    )
    if element.chain:
        value = _encode_nested(2, encode_attribute(1, _JUMP), _encode_string(2, element.chain))
    return _encode_nested(
        1, _encode_nested(1, key), _encode_nested(2, value) if element.value or element.chain else b""
    )


def _encode_message(kind: int, body: bytes = b"", *, family: int = 0, flags: int = 0, resource: int = 0) -> bytes:
    body = struct.pack("!BxH", family, resource) + body
    return _HEADER.pack(_HEADER.size + len(body), kind, _REQUEST | flags, 0, 0) + body


def _encode_nested(kind: int, *parts: bytes) -> bytes:
    return encode_attribute(kind | NESTED, b"".join(parts))


def _encode_string(kind: int, text: str) -> bytes:
    return encode_attribute(kind, text.encode() + b"\0")


def connect() -> socket.socket:
    """A socket in the calling thread's network namespace. After a deletion, closing it takes some milliseconds."""
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, _NETLINK_NETFILTER)


def commit(connection: socket.socket, encoded: bytes) -> None:
    """Apply a `encode_transaction` completely or not at all. Blocking. Raises Internal; the socket is useless
    afterwards."""
    name_thread()
    if len(encoded) > _DEFAULT_SEND_BYTES:
        with suppress(PermissionError):  # in a user namespace
            connection.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, len(encoded) + 1024)
    try:
        connection.send(encoded)
        response = connection.recv(4096, socket.MSG_DONTWAIT)
    except BlockingIOError:
        return  # the kernel works within `send`, and responds only with errors
    except OSError as error:
        raise Internal(f"nftables: failed to change set elements: {error.strerror}") from None
    _body_of(response)


def commit_here(encoded: bytes) -> None:
    """The same in the calling thread's namespace. Raises Internal, OSError."""
    with connect() as connection:
        commit(connection, encoded)


def read_generation() -> int:
    """In the calling thread's namespace. Each transaction of any program adds 1. Blocking. Raises Internal, OSError."""
    with connect() as connection:
        connection.send(_encode_message(_GET_GENERATION))
        return int.from_bytes(parse_attributes(_body_of(connection.recv(4096))[4:])[1], "big")


def _body_of(response: bytes) -> bytes:
    if _HEADER.unpack_from(response)[1] == _ERROR:
        raise Internal(f"nftables: {os.strerror(-struct.unpack_from('=i', response, _HEADER.size)[0])}")
    return response[_HEADER.size :]
