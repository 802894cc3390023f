"""Shares the frequent probes of a large swarm among its nodes (docs/design/failover.md). Pure.

The nodes form a ring, ordered by address. Each watches the next few, tells all others which these are, and sends all
an alarm when one of them misses probes. An alarm is no verdict: it only makes its receiver probe all its backends.
"""

from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

SMALL_PEERS = 12
"""A node with no more peers than this probes all its backends itself, and sends no notices."""
WATCHED = 4
"""The number of nodes that each node watches."""
WATCHERS_MIN = 2
"""A node is left to others if this many watch it, so that one stopped daemon or one lost alarm does no harm."""
NOTICE_S, NOTICE_VALID_S = 20.0, 50.0
"""A notice is repeated at this interval, and outlasts the loss of one repetition."""
ALARMED_S = 3.0
"""After an alarm, all backends are probed for this long. That covers the verdict and the next plan."""
ALARM_GAP_S = 1.0
"""The least time between two alarms of a node. Their receivers are still alarmed by the first."""
_NEVER = float("-inf")


class Notice(NamedTuple):
    sender: str
    watched: tuple[str, ...]
    """The nodes for which the sender will raise an alarm."""
    alarm: bool = False


class Ring:
    """One node's view. Nodes are named by underlay address."""

    def __init__(self) -> None:
        self.watched: tuple[str, ...] = ()
        """The nodes that this node watches for the others."""
        self._local = ""
        self._order: list[str] = []
        """The peers, beginning with this node's successor. Empty in a small swarm."""
        self._backends: Collection[str] = ()
        self._delegated: set[str] = set()
        self._received: dict[str, tuple[float, tuple[str, ...]]] = {}
        """By sender: the time of its last notice, and the nodes that it watches."""
        self._sent_s: dict[str, float] = {}
        """By peer: when it was last sent the present `watched`."""
        self._alarmed_until_s = _NEVER
        self._alarm_sent_s = _NEVER
        self._alarm_due = False

    def set_peers(self, local: str, peers: Collection[str], backends: Collection[str]) -> None:
        """Call `plan` next. A node without backends has no use for the ring."""
        self._local, self._backends, self._order = local, backends, []
        if len(peers) > SMALL_PEERS and backends:
            self._order = sorted(peers, key=lambda node: (node < local, node))
        self._delegated.intersection_update(peers)  # an alarm may name a former peer before the next plan
        self._received = {node: notice for node, notice in self._received.items() if node in peers}
        self._sent_s = {node: sent_s for node, sent_s in self._sent_s.items() if node in peers}

    def plan(self, responding: Collection[str], now_s: float) -> None:
        """Choose the nodes to watch, and those to leave to others.

        A watcher counts only if its own failure would be noticed: this node probes it, or has left it to watchers that
        come earlier in the ring. So of any set of nodes that fail together, the first still causes an alarm.
        """
        order = [node for node in self._order if node in responding]
        watched = tuple(order[:WATCHED])
        if watched != self.watched:
            self.watched = watched
            # The others rely on the last notice, so a new one is due at once.
            self._sent_s = dict.fromkeys(self._sent_s, _NEVER)
        self._delegated = set()
        watchers: Counter[str] = Counter()
        for node in order:
            if node not in watched and watchers[node] >= WATCHERS_MIN:
                self._delegated.add(node)
            is_noticed = node in watched or node in self._delegated or node in self._backends
            if is_noticed and node in self._received:
                received_s, its_watched = self._received[node]
                if now_s - received_s < NOTICE_VALID_S:
                    watchers.update(set(its_watched))

    def is_left_to_others(self, node: str, now_s: float) -> bool:
        return node in self._delegated and now_s >= self._alarmed_until_s

    def suspect(self, node: str, now_s: float) -> None:
        """A node that has responded so far misses probes. The nodes that it watches may have failed with it."""
        self._alarmed_until_s = now_s + ALARMED_S
        if node in self.watched and now_s - self._alarm_sent_s >= ALARM_GAP_S:
            self._alarm_due = True

    def record_notice(self, notice: Notice, now_s: float) -> None:
        self._received[notice.sender] = now_s, notice.watched
        if notice.alarm:
            self._alarmed_until_s = now_s + ALARMED_S

    def take_notices(self, now_s: float) -> list[tuple[str, Notice]]:
        """The notices to send now, each with its receiver."""
        notice = Notice(self._local, self.watched, self._alarm_due)
        if self._alarm_due:
            self._alarm_due, self._alarm_sent_s = False, now_s
        if not self._order:  # those that still rely on this node learn that it watches nothing
            receivers, self._sent_s = list(self._sent_s), {}
            return [(node, notice) for node in receivers]
        due = [node for node in self._order if notice.alarm or now_s - self._sent_s.get(node, _NEVER) >= NOTICE_S]
        self._sent_s.update(dict.fromkeys(due, now_s))
        return [(node, notice) for node in due]
