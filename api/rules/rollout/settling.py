"""When the wait for one service's change ends, for a deployment and for the commands that change a service. Pure.

`steady_s` is the time for which the service's progress has not changed.
"""

from typing import Final

from api.types.progress import Phase, Progress

UNSCHEDULABLE_S: Final = 20.0


def has_found_no_node(progress: Progress, steady_s: float, extra_watch_s: float) -> bool:
    """A task may lack a node for a moment, as until an old one has freed its resources."""
    return progress.phase is Phase.UNSCHEDULABLE and steady_s > UNSCHEDULABLE_S + extra_watch_s


def has_settled(progress: Progress, steady_s: float, monitor_s: float) -> bool:
    """A new task that crashes at once must not count as running."""
    return progress.phase is Phase.DONE and (not progress.fresh or steady_s >= monitor_s)
