"""Overdue nodes. Pure bookkeeping on monotonic seconds.

A node is down after period times grace without a heartbeat. A new leader has heard nobody yet: it grants every node a
full grace before any judgement, except the leader before it, whose silence it knows from Raft. Time in which the
manager itself was away (stopped, starved, its machine asleep) counts against nobody.
"""

from collections.abc import Iterable
from typing import Final

from base.clock import NS

DEFAULT_PERIOD_NS: Final = 5 * NS
GRACE: Final = 3
"""Tolerated missed heartbeats."""
AWAY_S: Final = 2.0
"""Looks come every half second; after a longer gap than this, the manager itself was away."""


class Liveness:
    """Deadlines by node id."""

    def __init__(self) -> None:
        self._deadlines: dict[str, float] = {}
        self._looked: float | None = None

    def record_heartbeat(self, node_id: str, now: float, period_s: float) -> None:
        self._deadlines[node_id] = now + period_s * GRACE

    def silent_for(self, node_id: str, silent_s: float, now: float, period_s: float) -> None:
        """The node's timeout has been running for `silent_s`. It keeps one period to connect to this leader."""
        self._deadlines[node_id] = now + max(period_s * GRACE - silent_s, period_s)

    def forget(self, node_id: str) -> None:
        self._deadlines.pop(node_id, None)

    def find_overdue(self, node_ids: Iterable[str], now: float, period_s: float) -> list[str]:
        """Nodes past their deadline. A node never heard of gets its first deadline here."""
        away = now - self._looked if self._looked is not None else 0.0
        self._looked = now
        if away > AWAY_S:
            self._deadlines = {node_id: deadline + away for node_id, deadline in self._deadlines.items()}
        late = []
        for node_id in node_ids:
            deadline = self._deadlines.setdefault(node_id, now + period_s * GRACE)
            if deadline <= now:
                late.append(node_id)
        return late
