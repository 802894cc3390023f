"""Keys and policies of encrypted overlays between two hosts of one link, as `Esp` writes them. For kernels with ESP."""

import asyncio
import socket
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from pyroute2 import IPRoute

from api.errors import Unavailable
from api.types.dataplane import Overlay, OverlayPool
from api.types.objects import Encryption, Node, NodeDescription
from base.clock import SystemClock
from manager.dispatcher.encryption import with_keys
from worker.engine.networks.kernel import xfrm
from worker.engine.networks.kernel.nft import apply_here
from worker.engine.networks.overlay import vxlan
from worker.engine.networks.overlay.esp import SETTLED_S, Esp, XfrmSocket, probe
from worker.engine.networks.overlay.sendingkeys import Kernel
from worker.engine.syscalls import netns

MARKER = b"never to be seen"
PORT = 4000


class Clock(SystemClock):
    """Time goes on, and may be put forward."""

    ahead_s = 0.0

    def monotonic(self) -> float:
        return super().monotonic() + self.ahead_s


@dataclass
class Host:
    """A network namespace with a link to the other one, and one overlay."""

    directory: Path
    address: str
    inner: str
    description: Encryption = field(default_factory=Encryption)

    @property
    def path(self) -> Path:
        return self.directory / "host"

    @property
    def overlay(self) -> Path:
        return self.directory / "overlay"

    def daemon[T](self, work: Callable[[Esp, Clock], Awaitable[T]]) -> T:
        """Something that happens while a daemon lives, from its start to its end."""

        async def life() -> T:
            clock = Clock()
            esp = Esp(self.directory / "esp.keys", clock)
            await esp.start_up()
            try:
                result = await work(esp, clock)
                self.description = esp.description()
                return result
            finally:
                await esp.close()

        return netns.call(self.path, lambda: asyncio.run(life()))

    def kernel(self) -> Kernel:
        """What the kernel has of ours."""

        def read() -> Kernel:
            with closing(XfrmSocket()) as kernel:
                return kernel.read()

        return netns.call(self.path, read)

    def socket(self) -> socket.socket:
        made = netns.call(self.overlay, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        made.settimeout(5)
        return made


class Pair:
    """Both hosts; the managers are this class."""

    def __init__(self, directory: Path) -> None:
        self.hosts = [Host(directory / str(n), f"10.99.0.{n}", f"10.77.0.{n + 1}") for n in (1, 2)]

    def assigned_overlays(self, host: Host) -> list[Overlay]:
        """What the managers tell a host."""
        plain = Overlay(
            id="net", name="net", vni=300, local=host.address, mtu=1416,
            pools=[OverlayPool(subnet="10.77.0.0/24", gateway=host.inner)],
        )  # fmt: skip
        nodes = [
            (host.address, Node(id=host.address, description=NodeDescription(encryption=host.description)))
            for host in self.hosts
        ]
        (own,) = (node for address, node in nodes if address == host.address)
        return [with_keys(plain, own, nodes, [address for address, _ in nodes])]

    def follow(self, times: int = 2) -> None:
        """Until both know all of each other."""
        for host in self.hosts * times:
            host.daemon(lambda esp, _, host=host: esp.follow(self.assigned_overlays(host)))  # type: ignore[misc]

    def rekey(self, host: Host) -> None:
        async def work(esp: Esp, clock: Clock) -> None:
            await esp.follow(self.assigned_overlays(host))
            clock.ahead_s += SETTLED_S
            esp.replace_key()
            await esp.follow(self.assigned_overlays(host))

        host.daemon(work)
        self.follow(1)

    def answered(self, data: bytes = MARKER) -> bool:
        """Whether a datagram goes there and another comes back."""
        here, there = (host.socket() for host in self.hosts)
        with here, there:
            there.bind((self.hosts[1].inner, PORT))
            here.sendto(data, (self.hosts[1].inner, PORT))
            try:
                there.sendto(*there.recvfrom(1500))
                return here.recv(1500) == data
            except TimeoutError:
                return False


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Pair]:
    if lack := probe():
        pytest.skip(lack)
    made = Pair(tmp_path)
    try:
        for host in made.hosts:
            netns.create(host.path)
            host.daemon(lambda esp, _: esp.guard())
        join(*made.hosts)
        made.follow()
        for host, other in zip(made.hosts, reversed(made.hosts), strict=True):
            (overlay,) = made.assigned_overlays(host)
            netns.call(host.path, lambda overlay=overlay, host=host: vxlan.ensure(host.overlay, overlay))  # type: ignore[misc]
            vxlan.change(host.overlay, {other.inner: other.address}, frozenset())
            netns.call(host.overlay, lambda host=host: own_hardware_address(host))  # type: ignore[misc]
        yield made
    finally:
        for host in made.hosts:
            netns.remove(host.overlay)
            netns.remove(host.path)


def join(left: Host, right: Host) -> None:
    def here() -> None:
        with IPRoute() as ip, right.path.open() as there:
            ip.link("add", ifname="eth0", kind="veth", peer={"ifname": "eth0", "net_ns_fd": there.fileno()})

    netns.call(left.path, here)
    for host in (left, right):

        def up(host: Host = host) -> None:
            with IPRoute() as ip:
                index = socket.if_nametoindex("eth0")
                ip.addr("add", index=index, address=host.address, prefixlen=24)
                ip.link("set", index=index, state="up")

        netns.call(host.path, up)


def own_hardware_address(host: Host) -> None:
    """Here the bridge itself is who is reached."""
    with IPRoute() as ip:
        ip.link("set", index=socket.if_nametoindex(vxlan.BRIDGE), address=vxlan.mac_for_address(host.inner))


class Seen:
    """What arrives at a host's link meanwhile: IP protocols, and packets that show the marker."""

    def __init__(self, host: Host) -> None:
        self._link = netns.call(host.path, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)))
        self.protocols: set[int] = set()
        self.clear = 0
        self.lengths: list[int] = []

    def __enter__(self) -> Seen:
        return self

    def __exit__(self, *_: object) -> None:
        self._link.setblocking(False)
        with self._link:
            while True:
                try:
                    frame = self._link.recv(65535)
                except BlockingIOError:
                    return
                if frame[12:14] == b"\x08\0":
                    self.protocols.add(frame[23])
                    self.lengths.append(len(frame) - 14)
                    self.clear += MARKER in frame


def test_traffic_is_encrypted_and_the_kernel_state_can_be_read_back(pair: Pair) -> None:
    with Seen(pair.hosts[1]) as seen:
        assert pair.answered()
    assert (seen.protocols, seen.clear) == ({socket.IPPROTO_ESP}, 0)
    with Seen(pair.hosts[1]) as seen:
        assert pair.answered(bytes(1416 - 28)), "a full packet"
    assert seen.lengths == [1500] * 2, "is one packet of the underlay"
    for host in pair.hosts:
        assert host.daemon(lambda esp, _, host=host: esp.follow(pair.assigned_overlays(host))) == 0  # type: ignore[misc]


def test_changes_of_keys_lose_no_packet(pair: Pair) -> None:
    """Each daemon lives for one change only, so they outlive restarts as well."""
    ended, lost = threading.Event(), []
    count = 0

    def traffic() -> None:
        nonlocal count
        while not ended.is_set():
            count += 1
            if not pair.answered():
                lost.append(count)

    def spis() -> set[int]:
        return {policy.spi for policy in pair.hosts[0].kernel().policies} - {0}

    asking = threading.Thread(target=traffic)
    asking.start()
    used = set(spis())
    try:
        for _ in range(4):
            for host in pair.hosts:
                pair.rekey(host)
            used |= spis()
    finally:
        ended.set()
        asking.join()
    assert len(used) == 5
    assert lost == []
    assert count > 20


def test_without_keys_no_packet_is_sent_and_a_flush_allows_no_plaintext(pair: Pair) -> None:
    here = pair.hosts[0]
    with Seen(pair.hosts[1]) as seen:
        netns.call(here.path, lambda: flush(here, policies=False))
        assert not pair.answered()
        netns.call(here.path, lambda: flush(here, policies=True))
        assert not pair.answered(), "the packet filter holds them back"
        netns.call(here.path, lambda: apply_here("flush ruleset"))
        here.daemon(lambda esp, _: esp.guard())
        assert not pair.answered(), "the policies are back"
    assert seen.clear == 0
    with pytest.raises(Unavailable, match="until the next key is known"):
        pair.follow()

    async def settled(esp: Esp, clock: Clock) -> None:
        with pytest.raises(Unavailable, match="until the next key is known"):
            await esp.follow(pair.assigned_overlays(here))
        clock.ahead_s += SETTLED_S
        await esp.follow(pair.assigned_overlays(here))

    here.daemon(settled)
    pair.follow()
    assert pair.answered(), "with the next key"


def flush(host: Host, *, policies: bool) -> None:
    with closing(XfrmSocket()) as kernel:
        found = kernel.read()
        for state in found.states:
            kernel.request(xfrm.DELETE_STATE, xfrm.delete_state(state), "flush")
        for policy in found.policies if policies else ():
            kernel.request(xfrm.DELETE_POLICY, xfrm.delete_policy(policy), "flush")


def test_packets_that_come_in_clear_are_dropped(pair: Pair) -> None:
    """The sender has lost all that would encrypt or hold back."""
    here, there = pair.hosts
    netns.call(here.path, lambda: flush(here, policies=True))
    netns.call(here.path, lambda: apply_here("flush ruleset"))
    with Seen(there) as seen, there.socket() as server, here.socket() as client:
        server.bind((there.inner, PORT))
        server.settimeout(2)
        client.sendto(MARKER, (there.inner, PORT))
        with pytest.raises(TimeoutError):
            server.recv(100)
    assert seen.clear == 1, "it was there"


def test_no_encryption_state_is_left_after_removal(pair: Pair) -> None:
    for host in pair.hosts:
        host.daemon(lambda esp, _: esp.clear())
        assert host.kernel() == Kernel()
    pair.follow()
    deadline = time.monotonic() + 20
    while not pair.answered():
        assert time.monotonic() < deadline, "it all comes back"
