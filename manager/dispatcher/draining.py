"""Connection draining: a task stops only after no node sends it new connections any more.

A node's stream looks at the store, sends changes, and the node acknowledges the index once its kernel is up to date.
The order to stop a serving task is held back until every node has acknowledged the change that took the task out of its
tables. A node that hangs cannot block an update: the wait ends after HOLD_S without progress, or after HOLD_MAX_S.

A new leader knows of no acknowledgement, and the nodes are still on their way to it. So for its first SETTLE_S it also
waits for nodes without a stream.
"""

import logging
import math
from collections.abc import Iterable

import msgspec

from api.types.objects import Task, TaskState
from manager.dispatcher.wakeups import Wakeup

log = logging.getLogger(__name__)

HOLD_S = 5.0
"""The wait for a node that acknowledges nothing new. An overloaded node applies one message within this time."""
HOLD_MAX_S = 30.0
"""The wait for a node that is still applying earlier messages. With the default grace period, the task ends before
the orchestrator's STOP_WAIT_NS has passed."""
SETTLE_S = 5.0
"""Nodes find a new leader sooner (worker/agent/limits.py: attempts come a second apart at most)."""
LINGER_S = 0.2
"""Delay of the order after every node has the change. A last packet to the task may be on its way for tens of
milliseconds on overloaded CPUs."""
POLL_S = 0.03
"""How often a held order is looked at again."""


def is_stopping(old: Task, new: Task) -> bool:
    """Whether `new` is the first order to stop a running task."""
    return old.desired_state <= TaskState.RUNNING < new.desired_state and new.status.state is TaskState.RUNNING


class Progress(msgspec.Struct):
    """A node's stream. `signal`: due after a change for this node; `looked`: the index of the last comparison; `sent`:
    the index of the last message with networks; `acknowledged`: the highest index confirmed by the node."""

    signal: Wakeup | None = None
    looked: int = 0
    sent: int = 0
    acknowledged: int = 0
    advanced_s: float = -math.inf
    """When `acknowledged` last increased."""
    removed: int = 0
    """The index of the last message that has removed a network. Nodes acknowledge it with a regular heartbeat."""

    def applied_index(self, index: int) -> int:
        """The index up to which the node has applied its networks. All signals know of the changes up to `index`."""
        if self.acknowledged < max(self.sent, self.removed):
            return self.acknowledged
        return index if self.has(index) else self.looked

    def has(self, index: int) -> bool:
        """Whether the node acts on everything up to `index`. All signals know of the changes up to there."""
        if self.acknowledged >= index:
            return True
        nothing_new = self.signal is not None and not self.signal.due
        return (self.looked >= index or nothing_new) and self.acknowledged >= self.sent


class Draining:
    """The streams of this term as leader, by node, and the stop requests that wait for them."""

    def __init__(self, begun_s: float) -> None:
        """`begun_s`: the begin of this term as leader."""
        self._settled_s = begun_s + SETTLE_S
        self._begun_s = begun_s
        self._progress: dict[str, Progress] = {}
        self._applied: dict[str, tuple[int, float]] = {}
        """By node, also after the end of its stream: the applied index, and when it was last seen to keep up."""
        self._since: dict[str, float] = {}
        """Task id to the time when its order was first held."""
        self._heard: dict[str, float] = {}
        """Task id to when everybody was first seen to have the change."""

    def open(self, node_id: str, signal: Wakeup | None = None) -> Progress:
        """A node's stream begins; nobody waits for an earlier stream any more."""
        progress = self._progress[node_id] = Progress(signal)
        return progress

    def close(self, node_id: str, progress: Progress) -> None:
        """The stream ended."""
        if self._progress.get(node_id) is progress:
            del self._progress[node_id]

    def acknowledge(self, node_id: str, index: int, now_s: float) -> None:
        progress = self._progress.get(node_id)
        if progress is not None and index > progress.acknowledged:
            progress.acknowledged, progress.advanced_s = index, now_s

    def applied_index(self, node_id: str, index: int, now_s: float) -> tuple[int, float]:
        """The index up to which a node has applied its networks, and for how long it has been stuck there. `index`:
        that of the store."""
        applied, since_s = self._applied.get(node_id, (0, self._begun_s))
        progress = self._progress.get(node_id)
        if progress is not None and ((latest := progress.applied_index(index)) > applied or latest == index):
            applied, since_s = self._applied[node_id] = latest, now_s
        return applied, now_s - since_s

    def must_hold_order(self, old: Task | None, new: Task, now_s: float, nodes: Iterable[str]) -> bool:
        """Whether the order `new`, which follows `old` on its node, has to wait.

        Args:
            nodes: the present nodes; a node without a stream can't acknowledge anything, and is waited for as well.
        """
        if old is None or not is_stopping(old, new) or not new.networks:
            self._forget_task(new.id)
            return False
        since = self._since.setdefault(new.id, now_s)
        if behind := self._find_lagging_nodes(new.meta.version, nodes):
            advanced_s = max(
                [since, *(self._progress[node_id].advanced_s for node_id in behind & self._progress.keys())]
            )
            if now_s < max(min(advanced_s + HOLD_S, since + HOLD_MAX_S), self._settled_s):
                return True
            log.warning(
                "stopping a task although some nodes have not removed it from their load balancers task=%s nodes=%s",
                new.id,
                ",".join(sorted(behind)),
            )
        elif now_s < self._heard.setdefault(new.id, now_s) + LINGER_S:
            return True
        self._forget_task(new.id)
        return False

    def _forget_task(self, task_id: str) -> None:
        self._since.pop(task_id, None)
        self._heard.pop(task_id, None)

    def have_all_applied(self, index: int, nodes: Iterable[str]) -> bool:
        return not self._find_lagging_nodes(index, nodes)

    def _find_lagging_nodes(self, index: int, nodes: Iterable[str]) -> set[str]:
        """The nodes that have no stream, or have not applied everything up to `index`."""
        waiting = {node_id for node_id, progress in self._progress.items() if not progress.has(index)}
        return waiting | set(nodes).difference(self._progress)
