"""Notices when another program changes firewall rules that matter to us.

The kernel reports every change to every listener (netlink group NFNLGRP_NFTABLES), and ends each transaction with
the name of the thread that made it. Source: include/uapi/linux/netfilter/{nfnetlink,nf_tables}.h.
"""

import asyncio
import socket
from collections.abc import Callable, Iterator

import msgspec

from worker.engine.networks.kernel.netlink import parse_attributes, parse_messages
from worker.engine.networks.kernel.nfthelper import THREAD_NAME

_NETLINK_NETFILTER, _SOL_NETLINK, _ADD_MEMBERSHIP, _GROUP_NFTABLES = 12, 270, 1, 7
_SUBSYSTEM_NFTABLES = 10
_DELETIONS = {2, 5, 8, 14}
"""NFT_MSG_DELTABLE, DELCHAIN, DELRULE, DELSETELEM."""
_ADDITIONS = {3, 6}
"""NFT_MSG_NEWCHAIN (also of a changed policy), NEWRULE."""
_CHAINS = {3, 5}
_TABLE = 1
"""The attribute with the table's name, in all of these messages."""
_END, _AUTHOR = 15, 3
"""NFT_MSG_NEWGEN, and its attribute with the thread's name."""
_FAMILY_HEADER_BYTES = 4
_RECEIVE_BYTES = 1 << 16


class Change(msgspec.Struct, frozen=True):
    """One change of the rules."""

    table: str
    deleted: bool
    """Something was taken away; else a chain or rule was added."""
    is_chain: bool = False
    """A chain has come or gone, and so perhaps a firewall."""


class Commit(msgspec.Struct, frozen=True):
    """The end of a transaction."""

    by_shoald: bool


def parse_changes(data: bytes) -> Iterator[Change | Commit]:
    """The changes in a datagram of netlink messages; other messages are skipped. Pure."""
    for kind, body in parse_messages(data):
        if kind >> 8 == _SUBSYSTEM_NFTABLES and kind & 0xFF in {*_DELETIONS, *_ADDITIONS, _END}:
            about = parse_attributes(body[_FAMILY_HEADER_BYTES:])
            if kind & 0xFF == _END:
                yield Commit(about.get(_AUTHOR, b"").rstrip(b"\0") == THREAD_NAME)
            else:
                table = about.get(_TABLE, b"").rstrip(b"\0").decode(errors="replace")
                yield Change(table, kind & 0xFF in _DELETIONS, kind & 0xFF in _CHAINS)


class RuleWatcher:
    """Calls `noticed` from the event loop after each change that `concerns` us, unless shoald made it. `open` must run
    in the host's namespace."""

    def __init__(self, noticed: Callable[[], None], concerns: Callable[[Change], bool]) -> None:
        self._noticed = noticed
        self._concerns = concerns
        self._socket: socket.socket | None = None
        self._suspect = False
        """The transaction that is being reported concerns us."""

    def open(self) -> None:
        """Raises OSError when the kernel has no nftables."""
        listening = socket.socket(
            socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK, _NETLINK_NETFILTER
        )
        try:
            listening.bind((0, 0))
            listening.setsockopt(_SOL_NETLINK, _ADD_MEMBERSHIP, _GROUP_NFTABLES)
        except BaseException:
            listening.close()
            raise
        self._socket = listening
        asyncio.get_running_loop().add_reader(listening, self._read)

    def close(self) -> None:
        if self._socket is not None:
            asyncio.get_running_loop().remove_reader(self._socket)
            self._socket.close()
            self._socket = None

    def _read(self) -> None:
        assert self._socket is not None
        has_changed = False
        while True:
            try:
                data = self._socket.recv(_RECEIVE_BYTES)
            except BlockingIOError:
                break
            except OSError:
                has_changed = True  # messages were lost, and one of them may concern us
                continue
            for change in parse_changes(data):
                if isinstance(change, Change):
                    self._suspect = self._suspect or self._concerns(change)
                else:
                    has_changed, self._suspect = has_changed or (self._suspect and not change.by_shoald), False
        if has_changed:
            self._noticed()
