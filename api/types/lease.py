"""The times of fencing (`shoal.exclusive`), which nodes and managers must agree on. Pure.

The leader confirms its quorum before it renews a lease, and marks a node down no sooner than one heartbeat period after
that. So `FENCED_AFTER_NS` after a node was marked down, its exclusive tasks have been killed, with 5 s to spare.
"""

from collections.abc import Mapping
from typing import Final

from base.clock import NS

EXCLUSIVE: Final = "shoal.exclusive"
LEASE_S: Final = 25.0
"""A lease lasts for one heartbeat period and this long, from the time the heartbeat was sent."""
STOP_GRACE_S: Final = 10.0
"""From the stop signal at the end of the lease until SIGKILL."""
FENCED_AFTER_NS: Final = int(LEASE_S + STOP_GRACE_S + 5) * NS


def is_exclusive(labels: Mapping[str, str]) -> bool:
    return labels.get(EXCLUSIVE) == "true"
