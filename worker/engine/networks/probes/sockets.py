"""The sockets that send probes and receive their replies."""

import ctypes
import logging
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from api.errors import ShoalError
from worker.engine.networks.kernel.nft import apply_here
from worker.engine.networks.overlay.vxlan import VXLAN
from worker.engine.networks.probes import packets
from worker.engine.networks.probes.ring import Notice
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)

_ALL_PROTOCOLS, _SOL_PACKET, _IGNORE_OUTGOING, _ATTACH_FILTER = 3, 263, 23, 26
_MTU_DISCOVER, _MTU_DISCOVER6, _DONT_FRAGMENT, _DONT_FRAGMENT6 = 10, 23, 3, 62
_READS_MAX = 1000
"""For each call: a container can send frames that pass the filter."""


def open_sender(*, ipv6: bool) -> socket.socket:
    """A UDP socket in the host's namespace whose packets are never fragmented. Raises OSError."""
    sender = socket.socket(socket.AF_INET6 if ipv6 else socket.AF_INET, socket.SOCK_DGRAM)
    sender.setblocking(False)
    if ipv6:
        sender.setsockopt(socket.IPPROTO_IPV6, _MTU_DISCOVER6, _DONT_FRAGMENT)
        sender.setsockopt(socket.IPPROTO_IPV6, _DONT_FRAGMENT6, 1)
    else:
        sender.setsockopt(socket.IPPROTO_IP, _MTU_DISCOVER, _DONT_FRAGMENT)
    return sender


def open_receiver(namespace: Path, gateway: str) -> socket.socket:
    """A packet socket for the replies that arrive at an overlay's VXLAN link. Blocking, and so is closing the socket.
    Raises OSError."""

    def inside() -> socket.socket:
        try:
            apply_here(packets.drop_replies(VXLAN, gateway))
        except ShoalError as error:  # the kernel lacks the netdev family; containers ignore the replies
            log.debug("replies to probes reach containers error=%s", error)
        receiver = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
        try:
            program = ctypes.create_string_buffer(
                b"".join(struct.pack("HBBI", *instruction) for instruction in packets.REPLY_FILTER)
            )
            described = struct.pack("HP", len(packets.REPLY_FILTER), ctypes.addressof(program))
            receiver.setsockopt(socket.SOL_SOCKET, _ATTACH_FILTER, described)
            receiver.setsockopt(_SOL_PACKET, _IGNORE_OUTGOING, 1)
            receiver.bind((VXLAN, _ALL_PROTOCOLS))
        except BaseException:
            receiver.close()
            raise
        return receiver

    return netns.call(namespace, inside)


def read_replies(receiver: socket.socket) -> Iterator[packets.Reply | Notice]:
    """The replies and notices that have arrived."""
    with suppress(OSError):  # none is left, or the link has been removed
        for _ in range(_READS_MAX):
            if (reply := packets.reply(receiver.recv(packets.FRAME_MAX))) is not None:
                yield reply
