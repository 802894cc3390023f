"""The states of a container and the moves between them: a single table, asserted at every write. Pure."""

import enum

from api.errors import Conflict


class Status(enum.StrEnum):
    CREATED = "created"
    RUNNING = "running"
    PAUSED = "paused"
    RESTARTING = "restarting"
    """Between two runs: the restart policy will start the next run."""
    EXITED = "exited"
    REMOVING = "removing"
    DEAD = "dead"
    """The removal failed half way. Only another removal is possible."""


TRANSITIONS: dict[Status, frozenset[Status]] = {
    Status.CREATED: frozenset({Status.RUNNING, Status.REMOVING}),
    Status.RUNNING: frozenset({Status.PAUSED, Status.RESTARTING, Status.EXITED}),
    Status.PAUSED: frozenset({Status.RUNNING, Status.RESTARTING, Status.EXITED}),
    Status.RESTARTING: frozenset({Status.RUNNING, Status.EXITED}),
    Status.EXITED: frozenset({Status.RUNNING, Status.RESTARTING, Status.REMOVING}),
    Status.REMOVING: frozenset({Status.DEAD}),
    Status.DEAD: frozenset({Status.REMOVING}),
}

WITH_PROCESS = frozenset({Status.RUNNING, Status.PAUSED})
LIVE = WITH_PROCESS | {Status.RESTARTING}
"""The states with Docker's `State.Running`: a stop has to come before the removal."""


def may_follow(before: Status, after: Status) -> bool:
    """True if a container may go from `before` to `after`. Staying is always allowed."""
    return before == after or after in TRANSITIONS[before]


def not_running_error(container_id: str) -> Conflict:
    return Conflict(
        f"container {container_id} is not running", legacy_message=f"Container {container_id} is not running"
    )
