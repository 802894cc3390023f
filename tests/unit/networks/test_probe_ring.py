"""The probes of large swarms: a detector for each node, on virtual time."""

import random
import struct

import pytest

from worker.engine.networks.probes import packets
from worker.engine.networks.probes.detector import TICK_S, Detector
from worker.engine.networks.probes.pathmtu import PathMtu
from worker.engine.networks.probes.ring import NOTICE_VALID_S, WATCHED, Notice, Ring


class Swarm:
    """Packets arrive at the next tick. Nodes of an earlier release (`old`) neither send nor read notices."""

    def __init__(self, size, *, backends=slice(None), old=slice(0), loss=0.0):
        self.nodes = [f"10.0.0.{100 + number}" for number in range(size)]
        self.backends, self.old = set(self.nodes[backends]), set(self.nodes[old])
        self.detectors = {node: Detector() for node in self.nodes if node not in self.old}
        for node, detector in self.detectors.items():
            others = [other for other in self.nodes if other != node]
            # In a list, because the order of a set differs between runs.
            detector.watch([other for other in others if other in self.backends], others, node)
        self.dead, self.blocked = set(), set()
        self.now_s, self.packets, self.notices = 0.0, 0, 0
        self._loss, self._chance = loss, random.Random(1)
        self._replies, self._notices = [], []
        self.run(2)

    def _arrives(self, sender, receiver):
        self.packets += 1
        is_cut = receiver in self.dead or (sender, receiver) in self.blocked
        return not is_cut and self._chance.random() >= self._loss

    def tick(self):
        sent_s, self.now_s = self.now_s, self.now_s + TICK_S
        for node, other in self._replies:
            self.detectors[node].record_reply(other, sent_s, self.now_s)
        for node, notice in self._notices:
            if node in self.detectors:
                self.detectors[node].record_notice(notice, self.now_s)
        self._replies, self._notices = [], []
        for node, detector in self.detectors.items():
            for other in detector.take_due_nodes(self.now_s):
                if self._arrives(node, other) and self._arrives(other, node):
                    self._replies.append((node, other))
            for other, notice in detector.take_notices(self.now_s):
                self.notices += 1
                if self._arrives(node, other):
                    self._notices.append((other, notice))

    def run(self, seconds):
        for _ in range(round(seconds / TICK_S)):
            self.tick()

    def stop_daemons(self, nodes):
        self._replies = [reply for reply in self._replies if reply[0] not in nodes]
        self.detectors = {node: detector for node, detector in self.detectors.items() if node not in nodes}

    def power_off(self, nodes):
        self.stop_daemons(nodes)
        self.dead.update(nodes)

    def lost(self):
        """Pairs of a node and a backend that it sends no traffic."""
        return {
            (node, other)
            for node, detector in self.detectors.items()
            for other, peer in detector.peers.items()
            if peer.lost and peer.backend
        }

    def all_know_the_dead(self):
        return self.lost() == {(node, dead) for node in self.detectors for dead in self.dead}

    def packets_per_node_and_second(self, seconds=30):
        self.packets = 0
        self.run(seconds)
        return self.packets / len(self.nodes) / seconds


@pytest.mark.parametrize(("size", "backends"), [(60, slice(None)), (100, slice(None)), (60, slice(5)), (60, slice(0))])
def test_a_node_of_a_large_swarm_sends_at_most_twice_the_packets_of_one_among_ten(size, backends) -> None:
    small, large = Swarm(10, backends=backends), Swarm(size, backends=backends)
    assert large.packets_per_node_and_second() <= 2 * small.packets_per_node_and_second()
    assert not large.lost()


def test_a_small_swarm_probes_all_backends_and_sends_no_notices() -> None:
    swarm = Swarm(13)
    assert swarm.packets_per_node_and_second(4) == 12 * 2 / 0.4
    assert swarm.notices == 0


@pytest.mark.parametrize("size", [60, 100])
@pytest.mark.parametrize("phase", range(4))
def test_all_nodes_find_a_dead_host_within_two_seconds(size, phase) -> None:
    swarm = Swarm(size)
    swarm.run(phase * TICK_S)
    swarm.power_off(swarm.nodes[30:31])
    swarm.run(1.8)
    assert swarm.all_know_the_dead()


@pytest.mark.parametrize("dead", [slice(20, 40), slice(0, 60, 2), slice(1, 30)])
def test_hosts_that_die_with_their_watchers_are_found_as_soon(dead) -> None:
    swarm = Swarm(60)
    swarm.power_off(swarm.nodes[dead])
    swarm.run(1.9)
    assert swarm.all_know_the_dead()


@pytest.mark.parametrize("after_s", [0.5, 1.5, 3, 4])
def test_a_host_that_dies_after_its_watchers_is_found_as_soon(after_s) -> None:
    swarm = Swarm(30)
    swarm.power_off(swarm.nodes[20 - WATCHED : 20])
    swarm.run(after_s)
    swarm.power_off(swarm.nodes[20:21])
    swarm.run(1.9)
    assert swarm.all_know_the_dead()


def test_a_backend_that_dies_with_watchers_without_backends_is_found_as_soon() -> None:
    swarm = Swarm(60, backends=slice(30, 32))
    swarm.power_off(swarm.nodes[20:31])
    swarm.run(1.9)
    assert swarm.lost() == {(node, swarm.nodes[30]) for node in swarm.detectors}


def test_both_sides_of_a_partition_find_the_other() -> None:
    swarm = Swarm(60)
    cut = {(one, other) for one in swarm.nodes[:25] for other in swarm.nodes[25:]}
    swarm.blocked = cut | {(other, one) for one, other in cut}
    swarm.run(1.9)
    assert swarm.lost() == swarm.blocked


@pytest.mark.parametrize("old", [slice(1, None), slice(20, 40), slice(0, None, 2), slice(30, 31)])
def test_a_dead_host_is_found_among_nodes_of_an_earlier_release(old) -> None:
    swarm = Swarm(60, old=old)
    swarm.power_off(swarm.nodes[30:31])
    swarm.run(1.9)
    assert swarm.all_know_the_dead()


@pytest.mark.parametrize(("stopped", "for_s"), [(WATCHED - 1, 0), (10, NOTICE_VALID_S + 1)])
def test_a_dead_host_is_found_while_the_daemons_of_its_watchers_are_stopped(stopped, for_s) -> None:
    swarm = Swarm(30)
    swarm.stop_daemons(swarm.nodes[20 - stopped : 20])
    swarm.run(for_s)
    swarm.power_off(swarm.nodes[20:21])
    swarm.run(1.9)
    assert swarm.all_know_the_dead()


def test_a_blocked_pair_is_found_within_a_minute_and_only_by_its_ends() -> None:
    swarm = Swarm(100)
    one, other = swarm.nodes[5], swarm.nodes[35]
    swarm.blocked = {(one, other)}
    swarm.run(32)
    assert swarm.lost() == {(one, other), (other, one)}
    swarm.blocked = set()
    swarm.run(4)
    assert not swarm.lost()


def test_the_rate_falls_again_while_a_host_stays_dead() -> None:
    swarm = Swarm(60)
    swarm.power_off(swarm.nodes[30:31])
    swarm.run(5)
    assert swarm.packets_per_node_and_second(10) < 45


def test_a_lossy_network_causes_no_verdict_and_hides_no_dead_host() -> None:
    swarm = Swarm(30, loss=0.03)
    for _ in range(20):
        swarm.run(1)
        assert not swarm.lost()
    swarm.power_off(swarm.nodes[20:21])
    swarm.run(1.9)
    assert swarm.all_know_the_dead()


def test_a_node_that_leaves_the_ring_says_so_once() -> None:
    ring, peers = Ring(), [f"b{number:02}" for number in range(20)]
    ring.set_peers("a", peers, peers)
    ring.plan(peers, 0)
    assert ring.take_notices(0) == [(node, Notice("a", tuple(peers[:WATCHED]))) for node in peers]
    ring.set_peers("a", peers[:3], peers[:3])
    ring.plan(peers, 1)
    assert ring.take_notices(1) == [(node, Notice("a", ())) for node in peers[:3]]
    assert ring.take_notices(100) == []


@pytest.mark.parametrize(("paths", "checks"), [(12, 6), (60, 2), (100, 2)])
def test_many_paths_are_checked_less_often(paths, checks) -> None:
    measured, sent = PathMtu(), 0
    measured.set_nodes([str(number) for number in range(paths)])
    for second in range(60):
        for size in measured.next_sizes("0", second):
            measured.record_reply("0", size, second)
            sent += 1
    assert sent == checks


@pytest.mark.parametrize("address", ["10.0.0.1", "10.0.0.10", "fd00" + ":ffff" * 7])
@pytest.mark.parametrize("alarm", [False, True])
def test_a_notice_has_the_form_of_a_reply_to_no_probe(address, alarm) -> None:
    notice = Notice(address, (address,) * WATCHED, alarm)
    frame = packets.encode_notice(300, "10.1.0.3", "10.1.0.1", packets.BROADCAST, notice)[8:]
    assert packets.reply(frame[: packets.FRAME_MAX]) == notice
    for part in (frame[14:34], frame[34:]):
        assert sum(struct.unpack(f"!{len(part) // 2}H", part)) % 0xFFFF == 0
    # What the filter and the drop rule of 0.3.1 match: the source, the ICMP type and the identifier. Then the token.
    assert (frame[26:30], frame[34], frame[38:40], frame[42:50]) == (bytes([10, 1, 0, 1]), 0, b"SH", bytes(8))


@pytest.mark.parametrize("text", [b"", b"watch", b"other 10.0.0.1", b"\xff\xfe \x00"])
def test_a_malformed_notice_is_ignored(text) -> None:
    assert packets.reply(bytes(50) + text) is None


def test_an_alarm_may_name_a_node_that_has_just_left() -> None:
    peers = [f"10.0.0.{number}" for number in range(10, 40)]
    detector = Detector()
    detector.watch(peers, (), "10.0.0.1")
    for node in peers:
        detector.record_reply(node, 0.0, 0.01)
    left = peers[10]
    for watcher in peers[6:10]:
        detector.record_notice(Notice(watcher, (left,)), 0.02)
    detector.take_due_nodes(0.03)
    detector.watch([node for node in peers if node != left], (), "10.0.0.1")
    detector.record_notice(Notice(peers[9], (left,), alarm=True), 0.04)
    assert left not in detector.take_due_nodes(0.05)


@pytest.mark.parametrize(("size", "backends"), [(3, slice(0)), (100, slice(3))])
def test_a_node_that_is_cut_off_soon_loses_all_others(size, backends) -> None:
    swarm = Swarm(size, backends=backends)
    swarm.run(3)
    swarm.power_off(swarm.nodes[:-1])
    swarm.run(8)
    assert all(peer.lost for peer in swarm.detectors[swarm.nodes[-1]].peers.values())
