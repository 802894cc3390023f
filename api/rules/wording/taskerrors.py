"""The fixed texts in a task's `Status.Err`, and the code that each stands for. Pure.

They are a wire format, which `tests/wirenames` freezes: Docker's clients, stored tasks and nodes of the last release
have no other field. The rest of an error can be reworded.
"""

import enum
from typing import Final

from api.types.victims import HOST_OUT_OF_MEMORY
from base.diskerrors import NO_SPACE

NO_SUITABLE_NODE: Final = "no suitable node"
INSUFFICIENT_RESOURCES: Final = "insufficient resources"
WAITING_FOR_SERVICE: Final = "waiting for service "
WAITING_FOR_MEMBERS: Final = "waiting for other members"
NON_ZERO_EXIT: Final = "task: non-zero exit"
UNHEALTHY_CONTAINER: Final = "task: dockerexec: unhealthy container"
NO_SUCH_IMAGE: Final = "No such image"
OUT_OF_MEMORY: Final = "out of memory"
LOST: Final = "the container ended while the daemon was away"
OLD_VERSION: Final = "and the old version"
"""Follows the error of a page that fails the readiness probe."""


class Failure(enum.Enum):
    EXITED = enum.auto()
    LOST = enum.auto()
    OUT_OF_MEMORY = enum.auto()
    HOST_OUT_OF_MEMORY = enum.auto()
    UNHEALTHY = enum.auto()
    NO_SPACE = enum.auto()
    NO_IMAGE = enum.auto()
    OTHER = enum.auto()


_EXITS: Final = {
    LOST: Failure.LOST,
    OUT_OF_MEMORY: Failure.OUT_OF_MEMORY,
    HOST_OUT_OF_MEMORY: Failure.HOST_OUT_OF_MEMORY,
}


def non_zero_exit(code: int | None) -> str:
    return f"{NON_ZERO_EXIT} ({code})"


def describe_error(error: str) -> str:
    """For users, without the names of Docker's components."""
    return error.removeprefix("task: ").removeprefix("dockerexec: ")


def has_started(error: str) -> bool:
    """Whether the program of a task with this error has run."""
    return error.startswith((NON_ZERO_EXIT, UNHEALTHY_CONTAINER))


def failure_of(error: str) -> Failure:
    if NO_SPACE in error:  # first, because it can be the cause of the others
        return Failure.NO_SPACE
    if error.startswith(NON_ZERO_EXIT):
        return _EXITS.get(error.partition("): ")[2], Failure.EXITED)
    if error.startswith(UNHEALTHY_CONTAINER):
        return Failure.UNHEALTHY
    return Failure.NO_IMAGE if NO_SUCH_IMAGE in error else Failure.OTHER
