"""Sends the probes, and reports which nodes respond (docs/design/failover.md)."""

import asyncio
import logging
import secrets
import select
import socket
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from base import decoding
from base.atomicfile import write_durably
from base.offload import Pool
from base.supervise import OnFailure, TaskOwner, to_its_end
from base.taskhealth import mark_busy
from worker.engine.networks.overlay import vxlan
from worker.engine.networks.overlay.overlays import Overlays
from worker.engine.networks.overlay.routing import LOST, Reachability
from worker.engine.networks.probes import packets, paths, sockets
from worker.engine.networks.probes.detector import ROUND_TRIP_MAX_S, TICK_S, Detector
from worker.engine.networks.probes.pathmtu import PathMtu
from worker.engine.networks.probes.ring import Notice

log = logging.getLogger(__name__)

PATHS_S = 0.5
"""Paths are derived from the whole state, so at most this often while it changes."""
MEASUREMENTS_PER_TICK = 12
"""Enough to check the paths to 1,000 nodes at the regular interval."""


class PeerStatus(NamedTuple):
    node: str
    port: int
    reachability: Reachability | None
    path_mtu: int
    """0 while unknown."""


class _Sent(NamedTuple):
    node: str
    path: paths.Path
    sent_s: float
    size: int
    """0 for a probe without padding."""


class Prober:
    """One per daemon. Idle while no other node shares an overlay with this one."""

    def __init__(
        self, overlays: Overlays, report: Callable[[Mapping[str, Reachability]], Awaitable[None]], directory: Path
    ) -> None:
        """
        Args:
            report: called when a verdict has changed.
            directory: keeps `path_mtu` and the lost nodes across restarts of the daemon.
        """
        self.path_mtu = 0
        """The smallest MTU of the paths to other nodes; 0 before the first measurement."""
        self._overlays = overlays
        self._report = report
        self._mtu_file = directory / "path-mtu"
        self._lost_file = directory / "lost-nodes"
        self._owner = TaskOwner("prober")
        self._pool = Pool("prober", 1)
        self._detector = Detector()
        self._mtus = PathMtu()
        self.narrowest = self._mtus.narrowest
        self._paths = paths.Paths()
        self._paths_s = float("-inf")
        self._working: dict[str, tuple[paths.Path, bytes]] = {}
        """By node: the path of its last reply, and the MAC address of its bridge on that network."""
        self._sent: dict[int, _Sent] = {}
        """Probes without a reply by token, oldest first."""
        self._senders: dict[bool, socket.socket] = {}
        self._receivers: dict[str, tuple[int, socket.socket]] = {}
        """By network id, with the generation of the namespace."""
        self._readable = select.poll()
        """Has all receivers: a notice can arrive on any network."""
        self._encrypted: set[str] = set()
        """The nodes that can be probed only on encrypted networks."""
        self._verdicts: dict[str, Reachability] = {}
        self._verdicts_changed = asyncio.Event()

    def restore(self) -> Mapping[str, Reachability]:
        """Read and return the nodes that the last daemon had lost. Call before `start`."""
        with suppress(OSError, msgspec.DecodeError):
            self._verdicts = decoding.from_json(self._lost_file.read_bytes(), dict[str, Reachability])
        self._detector = Detector(self._verdicts)
        return self._verdicts

    def start(self) -> None:
        with suppress(OSError, ValueError):
            self.path_mtu = int(self._mtu_file.read_text())
        self._owner.supervise(self._probe_periodically, name="probes", on_failure=OnFailure.RESTART)
        self._owner.supervise(self._publish_verdicts, name="verdicts", on_failure=OnFailure.RESTART)

    async def close(self) -> None:
        await self._owner.close()
        for sock in (*self._senders.values(), *(receiver for _, receiver in self._receivers.values())):
            sock.close()
        await asyncio.to_thread(self._pool.close)

    def peers(self) -> list[PeerStatus]:
        networks = self._overlays.state.networks
        return [
            PeerStatus(node, vxlan.udp_port(network), peer.reachability, self._mtus.of(node))
            for node, peer in sorted(self._detector.peers.items())
            if (network := networks.get(self._paths.networks[node][0])) is not None
        ]

    def unreachable_nodes(self) -> list[str]:
        """The nodes to which this node would send traffic, if they responded."""
        return sorted(node for node in self._paths.backends if self._verdicts.get(node) in LOST)

    async def _probe_periodically(self) -> None:
        changed = self._overlays.changed
        while True:
            if not self._detector.peers and not self._receivers:
                await changed.wait()
            if changed.is_set() and time.monotonic() - self._paths_s >= PATHS_S:
                changed.clear()
                await self._update_paths()
            now_s = time.monotonic()
            self._receive(now_s)
            self._send_due(now_s)
            self._send_notices(now_s)
            self._measure_path_mtus(now_s)
            self._update_path_mtu()
            await asyncio.sleep(TICK_S)

    async def _publish_verdicts(self) -> None:
        """In a task of its own, because writing the tables may take longer than a tick."""
        while True:
            await self._verdicts_changed.wait()
            self._verdicts_changed.clear()
            try:
                with mark_busy():
                    await self._report(self._verdicts)
            except BaseException:
                self._verdicts_changed.set()  # for the restarted task
                raise
            lost = msgspec.json.encode({node: verdict for node, verdict in self._verdicts.items() if verdict in LOST})
            try:
                await to_its_end(self._pool.run(write_durably, self._lost_file, lost))
            except OSError as error:
                log.warning("failed to save the results of probes error=%s", error)

    async def _update_paths(self) -> None:
        state, present = self._overlays.state, dict(self._overlays.generations)
        new_paths = paths.find_paths(state, present)
        needed = {network_id for networks in new_paths.networks.values() for network_id in networks}
        gateways = {network_id: state.networks[network_id].pools[0].gateway for network_id in needed}
        plain = {node for node, networks in new_paths.networks.items() if not state.networks[networks[0]].encrypted}
        for network_id, (generation, receiver) in list(self._receivers.items()):
            if network_id not in needed or generation != present[network_id]:
                del self._receivers[network_id]
                self._readable.unregister(receiver)
                await to_its_end(self._pool.run(receiver.close))
        for network_id in needed - self._receivers.keys():
            namespace = self._overlays.path(network_id)
            try:
                receiver = await to_its_end(self._pool.run(sockets.open_receiver, namespace, gateways[network_id]))
            except OSError as error:
                if network_id in self._overlays.generations:
                    log.warning("failed to open a socket for probes network=%s error=%s", network_id, error)
                del present[network_id]
            else:
                self._receivers[network_id] = present[network_id], receiver
                self._readable.register(receiver, select.POLLIN)
        if not needed <= self._receivers.keys():
            new_paths = paths.find_paths(state, self._receivers)
        self._paths, self._paths_s = new_paths, time.monotonic()
        self._working = {node: known for node, known in self._working.items() if new_paths.has(node, known[0])}
        self._detector.watch(new_paths.backends, new_paths.networks, new_paths.local)
        self._mtus.set_nodes(plain)
        self._encrypted = new_paths.networks.keys() - plain

    def _receive(self, now_s: float) -> None:
        ready = dict(self._readable.poll(0))
        for receiver in [receiver for _, receiver in self._receivers.values() if receiver.fileno() in ready]:
            for reply in sockets.read_replies(receiver):
                if isinstance(reply, Notice):
                    self._detector.record_notice(reply, now_s)
                    continue
                if (sent := self._sent.pop(reply.token, None)) is None:
                    continue
                if self._paths.has(sent.node, sent.path):
                    self._working[sent.node] = sent.path, reply.mac
                self._detector.record_reply(sent.node, sent.sent_s, now_s)
                if sent.size:
                    self._mtus.record_reply(sent.node, sent.size, now_s)
        while self._sent and now_s - self._sent[oldest := next(iter(self._sent))].sent_s > 2 * ROUND_TRIP_MAX_S:
            del self._sent[oldest]

    def _send_due(self, now_s: float) -> None:
        for node in self._detector.take_due_nodes(now_s):
            retry = self._detector.peers[node].attempts - 1
            working = self._working.get(node)
            if working is None or retry % 2:
                turn = retry if working is None else retry // 2
                self._send(_Sent(node, self._paths.choose(node, turn), now_s, 0), packets.BROADCAST)
                continue
            path, mac = working
            self._send(_Sent(node, path, now_s, 0), mac)

    def _send_notices(self, now_s: float) -> None:
        for node, notice in self._detector.take_notices(now_s):
            path, mac = self._working.get(node) or (self._paths.choose(node, 0), packets.BROADCAST)
            network = self._overlays.state.networks.get(path.network_id)
            if network is not None:
                packet = packets.encode_notice(network.vni, path.source, network.pools[0].gateway, mac, notice)
                self._send_packet(packet, node, vxlan.udp_port(network))

    def _measure_path_mtus(self, now_s: float) -> None:
        measurements = 0
        for node, working in self._working.items():
            peer = self._detector.peers[node]
            if peer.attempts <= 1 and not peer.lost and (sizes := self._mtus.next_sizes(node, now_s)):
                plain = self._paths.choose(node, 0)  # ESP would add to the size
                path, mac = working if working[0].network_id == plain.network_id else (plain, packets.BROADCAST)
                for size in sizes:
                    self._send(_Sent(node, path, now_s, size), mac)
                measurements += 1
                if measurements == MEASUREMENTS_PER_TICK:
                    return

    def _send(self, probe: _Sent, mac: bytes) -> None:
        network = self._overlays.state.networks.get(probe.path.network_id)
        if network is None:
            return
        token, ipv6 = secrets.randbits(64), ":" in probe.node
        packet = packets.request(network.vni, probe.path.source, network.pools[0].gateway, mac, token)
        self._sent[token] = probe
        self._send_packet(packets.pad_probe(packet, probe.size, ipv6=ipv6), probe.node, vxlan.udp_port(network))

    def _send_packet(self, packet: bytes, node: str, port: int) -> None:
        ipv6 = ":" in node
        with suppress(OSError):  # no route, or too large for the host's link: the same as a lost probe
            if ipv6 not in self._senders:
                self._senders[ipv6] = sockets.open_sender(ipv6=ipv6)
            self._senders[ipv6].sendto(packet, (node, port))

    def _update_path_mtu(self) -> None:
        verdicts = self._detector.verdicts()
        for node in self._encrypted:  # no test has shown that probes pass there
            if verdicts.get(node) is Reachability.NO_CONTACT:
                del verdicts[node]
        if verdicts != self._verdicts:
            for node, verdict in verdicts.items():
                before = self._verdicts.get(node)
                if node not in self._paths.backends:
                    continue
                if verdict in LOST and before not in LOST:
                    log.warning("node does not respond to probes, its tasks get no traffic addr=%s", node)
                elif before in LOST and verdict not in LOST:
                    log.info("node responds to probes again addr=%s", node)
            self._verdicts = verdicts
            self._verdicts_changed.set()
        mtu = self._mtus.smallest_mtu([node for node, verdict in verdicts.items() if verdict is Reachability.RESPONDS])
        if mtu and mtu != self.path_mtu:
            self.path_mtu = mtu
            with suppress(OSError):
                self._mtu_file.write_text(f"{mtu}\n")
