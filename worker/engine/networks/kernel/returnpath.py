"""Traffic control filters on the loopback interface that let a marked packet arrive on another interface.

nftables can only send a packet out of an interface. Each filter is a classic BPF program, which needs no privilege
beyond the network namespace, with the action `mirred ingress redirect`. That action also clears the packet's conntrack
state and route. Blocking. Wire format: include/uapi/linux/{pkt_cls.h,pkt_sched.h,tc_act/tc_mirred.h,filter.h}.
"""

import errno
import socket
import struct
import zlib
from collections.abc import Collection, Mapping
from contextlib import suppress

from worker.engine.networks.kernel.netlink import NESTED, encode_attribute
from worker.engine.networks.kernel.rtnl import RouteSocket
from worker.engine.networks.kernel.sysctls import NET, write_sysctl

_NEW_QDISC, _NEW_FILTER, _DELETE_FILTER = 36, 44, 45
_CREATE = 0x400
_LOOPBACK = 1
_STRICT, _LOOSE = 1, 2
_CLSACT_HANDLE, _CLSACT, _EGRESS = 0xFFFF0000, 0xFFFFFFF1, 0xFFFFFFF3
_ALL_PROTOCOLS = socket.htons(3)
_KIND, _OPTIONS = 1, 2
_BPF_ACTIONS, _BPF_LENGTH, _BPF_PROGRAM = 1, 4, 5
_MIRRED_PARAMETERS, _STOLEN, _INGRESS_REDIRECT = 2, 4, 3
_LOAD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_PACKET_MARK = 0xFFFFF000 + 20
"""SKF_AD_OFF + SKF_AD_MARK."""


def install(owner: str, marks: Mapping[int, int], gone: Collection[int] = ()) -> None:
    """Add or replace a filter for each interface. Raises OSError.

    Args:
        owner: the daemon's table. Daemons on one host have filters of their own.
        marks: by the interface's index.
        gone: the indexes of the interfaces that need no filter any more.
    """
    if _LOOPBACK in marks:
        _loosen_loopback_filter()
    with RouteSocket() as route:
        qdisc = _encode_header(_CLSACT_HANDLE, _CLSACT, 0) + encode_attribute(_KIND, b"clsact\0")
        # This fails if the qdisc `ingress` is in its place, which would accept the filters but not apply them.
        route.request(_NEW_QDISC, _CREATE, qdisc, "add the qdisc clsact to lo")
        for index, mark in marks.items():
            body = _encode_filter_header(owner, index) + _encode_filter(index, mark)
            route.request(_NEW_FILTER, _CREATE, body, "add a bpf filter with mirred to lo", gone=errno.ENODEV)
        for index in gone:
            body = _encode_filter_header(owner, index)
            route.request(_DELETE_FILTER, 0, body, "remove a filter from lo", gone=errno.ENOENT)


def _loosen_loopback_filter() -> None:
    """Strict reverse path filtering would drop a container's packet on the loopback interface. The higher value of
    `all` and the interface counts. The host's own packets keep their route, so that filter never sees them."""
    if max(int((NET / f"ipv4/conf/{name}/rp_filter").read_text()) for name in ("all", "lo")) == _STRICT:
        write_sysctl("ipv4/conf/lo/rp_filter", str(_LOOSE))


def remove(owner: str) -> None:
    """Remove all filters of this daemon. Idempotent. The qdisc stays, because other programs may use it by now."""
    with RouteSocket() as route, suppress(OSError):  # there is no qdisc, or no filter
        route.request(_DELETE_FILTER, 0, _encode_filter_header(owner, 0), "remove the filters from lo")


def _encode_header(handle: int, parent: int, info: int) -> bytes:
    return struct.pack("=BxxxiIII", socket.AF_UNSPEC, _LOOPBACK, handle, parent, info)


def _encode_filter_header(owner: str, handle: int) -> bytes:
    preference = 1000 + zlib.crc32(owner.encode()) % 30_000  # tc chooses numbers around 49152 by itself
    return _encode_header(handle, _EGRESS, preference << 16 | _ALL_PROTOCOLS)


def _encode_filter(index: int, mark: int) -> bytes:
    program = (
        (_LOAD, 0, 0, _PACKET_MARK),
        (_JUMP_IF_EQUAL, 0, 1, mark),
        (_RETURN, 0, 0, 2**32 - 1),
        (_RETURN, 0, 0, 0),
    )
    parameters = struct.pack("=IIiiiiI", 0, 0, _STOLEN, 0, 0, _INGRESS_REDIRECT, index)
    action = encode_attribute(_KIND, b"mirred\0") + encode_attribute(
        _OPTIONS | NESTED, encode_attribute(_MIRRED_PARAMETERS, parameters)
    )
    options = (
        encode_attribute(_BPF_LENGTH, struct.pack("=H", len(program)))
        + encode_attribute(_BPF_PROGRAM, b"".join(struct.pack("=HBBI", *instruction) for instruction in program))
        + encode_attribute(_BPF_ACTIONS | NESTED, encode_attribute(1 | NESTED, action))
    )
    return encode_attribute(_KIND, b"bpf\0") + encode_attribute(_OPTIONS | NESTED, options)
