"""Decides when to probe which node, and whether a node responds. Pure.

A node is judged by the number of probes without a reply, never by the time since its last reply. So a daemon that gets
no CPU, and sends no probes, does not take other nodes for dead.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from worker.engine.networks.overlay.routing import LOST, Reachability
from worker.engine.networks.probes.ring import Notice, Ring

TICK_S = 0.1
"""The period of `due`, and of retries."""
INTERVAL_S, PER_SECOND = 0.4, 200
"""Nodes with backends are probed at this interval, or less often if there are too many for this rate."""
WATCH_INTERVAL_S = 0.3
"""For the nodes that this node watches for the others, who need time for their own probes after its alarm."""
IDLE_INTERVAL_S, IDLE_PER_SECOND = 5.0, 2.4
"""As INTERVAL_S and PER_SECOND, for nodes that get no traffic from this node or that others watch."""
IDLE_INTERVAL_MAX_S, IDLE_PER_SECOND_MAX = 30.0, 20
"""The rate grows again at this interval, so that a blocked pair is found within a minute."""
PER_TICK_MAX = 50
"""Including retries. This bounds the cost when all nodes fall silent at once."""
SUSPECT_ATTEMPTS = 3
"""This probe without a reply raises an alarm. Each lower number makes false alarms far more frequent."""
PLAN_S = 1.0
"""The period of `Ring.plan`."""
LOST_MAX = 8
"""A node is silent after this many lost probes in a row."""
RECOVERY_S = 3.0
"""A silent node that still has its backends must respond for this long. A rebooted node of release 0.4.0 responds
before it has reported their end."""
ROUND_TRIP_MAX_S = 2.0

assert PER_SECOND + IDLE_PER_SECOND_MAX < PER_TICK_MAX / TICK_S


@dataclass
class Peer:
    backend: bool
    reachability: Reachability | None = None
    """None before the first verdict."""
    unanswered: list[float] = field(default_factory=list)
    """When the first LOST_MAX probes since the last reply were sent."""
    attempts: int = 0
    """The number of all probes since the last reply."""
    sent_s: float = float("-inf")
    round_trip_s: float = 0.0
    """A moving average; 0 before the first reply."""
    recovering_s: float | None = None
    """Since when a silent node responds again."""
    old_tasks: bool = False
    """Whether it has had backends ever since it last responded."""

    @property
    def lost(self) -> bool:
        return self.reachability in LOST


class Detector:
    """The state of all probed nodes, by underlay address."""

    def __init__(self, lost: Mapping[str, Reachability] | None = None) -> None:
        """`lost`: the verdicts of the last daemon."""
        self.peers: dict[str, Peer] = {}
        self._former = dict(lost or {})
        """The lost nodes that are not probed now. Only a reply ends such a verdict."""
        self._interval_s, self._idle_interval_s = INTERVAL_S, IDLE_INTERVAL_S
        self._ring = Ring()
        self._planned_s = float("-inf")

    def watch(self, backends: Collection[str], others: Collection[str], local: str = "") -> None:
        """Probe these nodes from now on. `local`: this node's address."""
        known, self.peers = self.peers, {}
        for node in dict.fromkeys((*backends, *others)):
            peer = known.pop(node, None) or Peer(backend=False, reachability=self._former.pop(node, None))
            if node in backends and not peer.backend:
                peer.sent_s = float("-inf")
            peer.backend = node in backends
            peer.old_tasks = peer.backend and (peer.old_tasks or not peer.lost)
            self.peers[node] = peer
        self._former |= {node: peer.reachability for node, peer in known.items() if peer.reachability and peer.lost}
        self._interval_s = max(INTERVAL_S, len(backends) / PER_SECOND)
        spread_s = min(len(self.peers) / IDLE_PER_SECOND, IDLE_INTERVAL_MAX_S)
        self._idle_interval_s = max(IDLE_INTERVAL_S, spread_s, len(self.peers) / IDLE_PER_SECOND_MAX)
        self._ring.set_peers(local, self.peers, backends)
        self._planned_s = float("-inf")

    def record_notice(self, notice: Notice, now_s: float) -> None:
        if notice.sender not in self.peers:
            return
        if notice.alarm:  # one tick is not enough for all backends, so the suspects come first
            for node in notice.watched:
                if self._ring.is_left_to_others(node, now_s):
                    self.peers[node].sent_s = float("-inf")
        self._ring.record_notice(notice, now_s)

    def take_notices(self, now_s: float) -> list[tuple[str, Notice]]:
        """The notices to send now, each with its receiver. Call after `take_due_nodes`."""
        return self._ring.take_notices(now_s)

    def record_reply(self, node: str, sent_s: float, now_s: float) -> None:
        peer = self.peers.get(node)
        if peer is None:
            return
        sample_s = min(now_s - sent_s, ROUND_TRIP_MAX_S)
        peer.round_trip_s += (sample_s - peer.round_trip_s) * (0.25 if peer.round_trip_s else 1)
        peer.unanswered.clear()
        peer.attempts = 0
        if peer.reachability is Reachability.SILENT and peer.old_tasks:
            peer.recovering_s = now_s if peer.recovering_s is None else peer.recovering_s
            if now_s - peer.recovering_s < RECOVERY_S:
                return
        peer.reachability, peer.recovering_s, peer.old_tasks = Reachability.RESPONDS, None, peer.backend

    def take_due_nodes(self, now_s: float) -> list[str]:
        """Judge all nodes, and return those to probe now. Call `record_reply` for all received replies first."""
        for peer in self.peers.values():
            if len(peer.unanswered) == LOST_MAX and now_s - peer.unanswered[-1] >= _timeout_s(peer):
                if peer.reachability is Reachability.RESPONDS:
                    self._probe_all()
                known = peer.reachability in (Reachability.RESPONDS, Reachability.SILENT)
                peer.reachability = Reachability.SILENT if known else Reachability.NO_CONTACT
                peer.recovering_s = None
        if now_s - self._planned_s >= PLAN_S:
            self._planned_s = now_s
            responding = {node for node, peer in self.peers.items() if peer.reachability is Reachability.RESPONDS}
            self._ring.plan(responding, now_s)
        waiting = [node for node, peer in self.peers.items() if self._is_due(node, peer, now_s)]
        chosen = sorted(waiting, key=lambda node: _probe_priority(self.peers[node]))[:PER_TICK_MAX]
        for node in chosen:
            peer = self.peers[node]
            peer.sent_s = now_s
            peer.attempts += 1
            if peer.attempts == SUSPECT_ATTEMPTS and peer.reachability is Reachability.RESPONDS:
                self._ring.suspect(node, now_s)
            if len(peer.unanswered) < LOST_MAX:
                peer.unanswered.append(now_s)
        return chosen

    def verdicts(self) -> dict[str, Reachability]:
        return self._former | {node: peer.reachability for node, peer in self.peers.items() if peer.reachability}

    def _probe_all(self) -> None:
        """After the loss of one node: this node may be the one that is cut off, which its health check has to tell
        long before the rare probes would."""
        for peer in self.peers.values():
            if not peer.lost and not peer.unanswered:
                peer.sent_s = float("-inf")

    def _is_due(self, node: str, peer: Peer, now_s: float) -> bool:
        overdue = bool(peer.unanswered) and now_s - peer.unanswered[0] >= 0.75 * _timeout_s(peer)
        if overdue and not peer.lost:
            return True
        if node in self._ring.watched:
            interval_s = WATCH_INTERVAL_S
        elif peer.backend and not self._ring.is_left_to_others(node, now_s):
            interval_s = self._interval_s
        else:
            interval_s = self._idle_interval_s
        return now_s - peer.sent_s >= interval_s - TICK_S / 2


def _probe_priority(peer: Peer) -> tuple[int, float]:
    """Lowest first. After an alarm all backends are due at once, which must not delay the verdict on a suspect."""
    is_suspect = bool(peer.unanswered) and not peer.lost
    return (0 if is_suspect else 1), peer.sent_s


def _timeout_s(peer: Peer) -> float:
    """The time after which a probe counts as lost."""
    return 2 * peer.round_trip_s if peer.round_trip_s else ROUND_TRIP_MAX_S / 2
