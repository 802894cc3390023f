"""The pure parts of probes between nodes: verdicts, path MTU, packets, and the backends that follow."""

import random
import struct
from collections import Counter
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from api.types.dataplane import IngressEndpoint, OverlayChange
from tests.support.overlay_state import HERE, THERE, overlay, service, task
from worker.engine.networks.overlay.routing import Reachability, choose_serving_tasks
from worker.engine.networks.overlay.state import OverlayState, addresses_on_silent_nodes, serving_addresses
from worker.engine.networks.probes import packets
from worker.engine.networks.probes.detector import PER_TICK_MAX, RECOVERY_S, TICK_S, Detector
from worker.engine.networks.probes.pathmtu import PathMtu
from worker.engine.networks.probes.paths import Path, find_paths

RESPONDS, SILENT, NO_CONTACT = Reachability.RESPONDS, Reachability.SILENT, Reachability.NO_CONTACT
THIRD = "192.168.0.3"


class Network:
    """A detector with virtual time. `round_trip` returns None for a lost probe."""

    def __init__(self, nodes: int, round_trip: Callable[[str], float | None] = lambda _: 0.001) -> None:
        self.detector, self.round_trip, self.now_s = Detector(), round_trip, 0.0
        self.nodes = [str(number) for number in range(nodes)]
        self.detector.watch(set(self.nodes), ())
        self.sent = 0
        self.seen: Counter[Reachability] = Counter()
        self._replies: list[tuple[float, str, float]] = []

    def tick(self, seconds: float = TICK_S) -> None:
        self.now_s += seconds
        for arrival_s, node, sent_s in self._replies:
            if arrival_s <= self.now_s:
                self.detector.record_reply(node, sent_s, self.now_s)
        self._replies = [reply for reply in self._replies if reply[0] > self.now_s]
        due = self.detector.take_due_nodes(self.now_s)
        assert len(due) <= PER_TICK_MAX
        self.sent += len(due)
        self._replies += [(self.now_s + took, node, self.now_s) for node in due if (took := self.round_trip(node))]
        self.seen.update(self.detector.verdicts().values())

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds / TICK_S)):
            self.tick()

    def until(self, node: str, verdict: Reachability) -> float:
        began_s = self.now_s
        while self.detector.verdicts().get(node) is not verdict:
            assert self.now_s - began_s < 60
            self.tick()
        return self.now_s - began_s


@pytest.mark.parametrize("nodes", [1, 10, 100])
@pytest.mark.parametrize("phase", range(7))
def test_a_dead_node_is_silent_within_two_seconds(nodes: int, phase: int) -> None:
    network = Network(nodes)
    network.run(3 + phase * TICK_S)
    network.round_trip = lambda node: None if node == "0" else 0.001
    assert network.until("0", SILENT) < 1.85
    assert network.seen[SILENT] == 1
    network.run(5)
    network.round_trip = lambda _: 0.001
    assert RECOVERY_S <= network.until("0", RESPONDS) < RECOVERY_S + 1.5


@pytest.mark.parametrize(("round_trip_s", "loss"), [(0.3, 0.02), (0.6, 0.1), (1.5, 0.02), (0.001, 0.1)])
def test_slow_and_lossy_links_cause_no_false_alarm(round_trip_s: float, loss: float) -> None:
    chance = random.Random(1)
    network = Network(5, lambda _: None if chance.random() < loss else round_trip_s * chance.uniform(0.7, 1.3))
    network.run(600)
    assert not network.seen[SILENT]
    assert network.seen[RESPONDS]


def test_a_daemon_that_was_paused_blames_nobody() -> None:
    network = Network(3)
    for pause_s in (0.5, 2, 30, 3600):
        network.run(1.1)
        network.tick(pause_s)
    network.run(2)
    assert set(network.seen) == {RESPONDS}


def test_the_first_backend_of_a_node_does_not_wait_for_its_recovery() -> None:
    network = Network(1)
    network.run(1)
    network.detector.watch((), ["0"])
    network.round_trip = lambda _: None
    network.until("0", SILENT)
    network.detector.watch(["0"], ["0"])
    assert network.detector.verdicts() == {"0": SILENT}
    network.round_trip = lambda _: 0.001
    assert network.until("0", RESPONDS) < 3 * TICK_S


def test_only_a_reply_marks_an_unreachable_node_as_reachable() -> None:
    network = Network(1)
    network.run(1)
    network.round_trip = lambda _: None
    network.until("0", SILENT)
    network.detector.watch((), ())
    assert network.detector.verdicts() == {"0": SILENT}
    for detector in (network.detector, Detector(network.detector.verdicts())):
        network.detector, network.seen = detector, Counter()
        detector.watch(["0"], ["0"])
        network.run(10)
        assert set(network.seen) == {SILENT}


def test_a_node_that_never_responded_has_its_own_verdict() -> None:
    network = Network(1, lambda _: None)
    network.run(20)
    assert set(network.seen) == {NO_CONTACT}


@pytest.mark.parametrize(("round_trip_s", "verdict"), [(0.001, RESPONDS), (None, SILENT)])
def test_the_rate_is_bounded_with_a_thousand_nodes(round_trip_s: float | None, verdict: Reachability) -> None:
    network = Network(1000)
    network.run(10)
    network.round_trip = lambda _: round_trip_s
    network.run(30)
    assert set(network.detector.verdicts().values()) == {verdict}
    network.sent = 0
    network.run(14)
    assert network.sent / 14 < 250


@pytest.mark.parametrize(
    ("mtu", "found", "most_probes"), [(9000, 1500, 2), (1420, 1420, 43), (1399, 1392, 48), (1100, 1000, 70)]
)
def test_the_path_mtu_is_the_largest_size_with_a_reply(mtu: int, found: int, most_probes: int) -> None:
    measured, sent = PathMtu(), 0
    measured.set_nodes([THERE])
    assert measured.smallest_mtu([THERE]) == 0
    for second in range(20):
        for size in measured.next_sizes(THERE, second):
            sent += 1
            if size <= mtu:
                measured.record_reply(THERE, size, second)
    assert measured.smallest_mtu([THERE]) == found
    assert sent <= most_probes
    measured.set_nodes([THERE, THIRD])
    assert measured.smallest_mtu([THERE, THIRD]) == 0, "one path is not measured yet"
    assert measured.smallest_mtu([THERE]) == found


@pytest.mark.parametrize(("mtu", "narrowest"), [(1500, []), (1400, [THIRD])])
def test_the_narrowest_path_is_named_if_the_paths_differ(mtu: int, narrowest: list[str]) -> None:
    measured = PathMtu()
    measured.set_nodes([THERE, THIRD])
    for second in range(20):
        for node, limit in ((THERE, 1500), (THIRD, mtu)):
            for size in measured.next_sizes(node, second):
                if size <= limit:
                    measured.record_reply(node, size, second)
    assert measured.narrowest() == narrowest


def test_a_lower_path_mtu_is_found_soon_and_a_higher_one_later() -> None:
    measured, found = PathMtu(), []
    measured.set_nodes([THERE])
    for tick in range(4000):
        now_s, mtu = tick * TICK_S, 1300 if 300 <= tick < 900 else 1500
        for size in measured.next_sizes(THERE, now_s):
            if size <= mtu:
                measured.record_reply(THERE, size, now_s)
        found.append(measured.of(THERE))
    assert (found[299], set(found[460:900]), found[-1]) == (1500, {1300}, 1500)


def test_a_probe_has_valid_checksums_and_the_requested_size() -> None:
    probe = packets.request(300, "10.1.0.3", "10.1.0.1", packets.BROADCAST, 2**64 - 2)
    assert probe[:22].hex() == "0800000000012c00" + "ff" * 6 + "02420a010003" + "0800"
    for part in (probe[22:42], probe[42:]):
        assert sum(struct.unpack(f"!{len(part) // 2}H", part)) % 0xFFFF == 0
    assert packets.reply(probe[8:]) == (2**64 - 2, bytes.fromhex("02420a010003"))
    assert packets.reply(probe[8:-1]) is None
    assert [len(packets.pad_probe(probe, 1400, ipv6=ipv6)) for ipv6 in (False, True)] == [1372, 1352]


def test_only_nodes_that_can_respond_are_probed() -> None:
    state = OverlayState()
    ingress = overlay(
        "in", ingress=True, gate="10.1.0.9/24", ingress_endpoints=[IngressEndpoint(address="a", node=THIRD)]
    )
    services = [
        service(
            task(3, serving=False), task(4), task(5, THERE), task(6, "192.168.0.9", serving=False), task(7, "fd::1")
        ),
        service(task(5, THERE), network_id="without-local-task"),
    ]
    networks = [overlay(), ingress, overlay("without-local-task")]
    state.apply(OverlayChange(index=1, complete=True, update=networks, update_services=services))
    found = find_paths(state, state.networks)
    assert (found.networks, found.backends) == ({THERE: ["net"], THIRD: ["in"]}, {THERE})
    assert [found.choose(THERE, attempt).source for attempt in range(3)] == ["10.1.0.4", "10.1.0.3", "10.1.0.4"]
    assert found.choose(THIRD, 0) == Path("in", "10.1.0.9")
    assert find_paths(state, ["in"]).backends == set()


LOST = replace(task(5, THIRD, serving=False), node_down=True, lost=True)


@pytest.mark.parametrize(
    ("tasks", "nodes", "expected"),
    [
        ([task(3), task(4, THERE)], {THERE: SILENT}, [3]),
        ([task(3), task(4, THERE)], {THERE: NO_CONTACT}, [3]),
        ([task(4, THERE)], {THERE: NO_CONTACT}, [4]),
        ([task(3), task(4, THERE)], {}, [3, 4]),
        ([task(4, THERE)], {THERE: SILENT}, [4]),
        ([task(3), task(4, THERE)], {THERE: SILENT, HERE: SILENT}, [3, 4]),
        ([task(3), LOST], {THIRD: RESPONDS}, [3]),
        ([LOST], {THIRD: RESPONDS}, [5]),
        ([task(3), LOST], {}, [3]),
        ([LOST], {}, [5]),
        ([LOST], {THIRD: SILENT}, []),
        ([LOST], {THIRD: NO_CONTACT}, []),
        ([task(4, THERE), LOST], {THERE: SILENT, THIRD: RESPONDS}, [5]),
        ([task(4, THERE, serving=False)], {THERE: RESPONDS}, []),
    ],
)
def test_serving_tasks_are_chosen_by_node_reachability(tasks, nodes, expected) -> None:
    assert serving_addresses(choose_serving_tasks(service(*tasks), nodes)) == [
        f"10.1.0.{number}" for number in expected
    ]


def test_a_responding_task_on_a_down_node_keeps_its_own_names() -> None:
    assert choose_serving_tasks(service(task(3), LOST), {THIRD: RESPONDS}).tasks[1].pending


@pytest.mark.parametrize(
    ("tasks", "verdict", "expected"),
    [
        ([task(3), LOST], SILENT, True),
        ([task(3), replace(LOST, node_down=False)], SILENT, True),
        ([task(3)], SILENT, True),
        ([task(3)], RESPONDS, False),
        ([LOST], SILENT, False),
        ([task(3), LOST], RESPONDS, False),
        ([task(3), task(5, THIRD)], SILENT, False),
        ([task(3), task(5, THIRD, serving=False)], SILENT, False),
    ],
)
def test_connections_end_once_when_managers_and_probes_have_given_a_task_up(tasks, verdict, expected) -> None:
    state = OverlayState()
    state.apply(OverlayChange(index=1, complete=True, update=[overlay()], update_services=[service(task(5, THIRD))]))
    assert not state.set_reachability({THIRD: verdict}).abandoned
    effect = state.apply(OverlayChange(index=2, update_services=[service(*tasks)]))
    assert effect.abandoned == ({"net": {"10.1.0.5"}} if expected else {})
    assert not state.set_reachability({THIRD: verdict, THERE: RESPONDS}).abandoned


def test_reachability_changes_the_backends_but_not_the_stored_service() -> None:
    state, web = OverlayState(), service(task(3), task(4, THERE))
    state.apply(OverlayChange(index=1, complete=True, update=[overlay()], update_services=[web]))
    effect = state.set_reachability({THERE: SILENT})
    assert (state.backends_of(["net"]), effect.assigned) == ({"10.1.0.2": ("10.1.0.3",)}, {})
    assert addresses_on_silent_nodes(state.services_on("net"), {"10.1.0.4"}) == {"10.1.0.4"}
    assert state.peers("net") == {"10.1.0.4": THERE}
    grown = service(task(3), task(4, THERE), task(5, THERE))
    assert state.apply(OverlayChange(index=2, update_services=[grown])).assigned == {grown.key: grown}
    assert state.backends_of(["net"]) == {"10.1.0.2": ("10.1.0.3",)}
    state.set_reachability({THERE: RESPONDS})
    assert list(state.services_on("net")) == [grown]


@pytest.mark.parametrize(
    ("verdicts", "is_cut_off"),
    [({THERE: SILENT, THIRD: NO_CONTACT}, True), ({THERE: SILENT, THIRD: RESPONDS}, False), ({THERE: SILENT}, False)],
)
def test_a_node_is_cut_off_once_it_has_lost_every_other_node(verdicts, is_cut_off) -> None:
    state, others = OverlayState(), [IngressEndpoint(address="10.0.0.9", node=node) for node in (THERE, THIRD)]
    state.set_reachability(verdicts)
    assert state.is_cut_off(replace(overlay(), ingress_endpoints=others)) == is_cut_off
    assert not state.is_cut_off(overlay())
