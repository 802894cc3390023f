"""Repeats requests during an election or a restart of the manager."""

import time
from collections.abc import Callable
from typing import Final

from api.client.client import Unreachable
from api.errors import Unavailable
from cli import output

UNAVAILABLE_S: Final = 30.0
PAUSE_S: Final = 0.2


def call_with_retries[T](request: Callable[[], T]) -> T:
    """For a request that may be made twice."""
    return apply_once(request, lambda: None)


def call_first[T](request: Callable[[], T]) -> T:
    """For a command's first request. It waits for an election, but a wrong address fails at once."""
    try:
        return request()
    except Unreachable:
        raise
    except Unavailable:
        return call_with_retries(request)


def apply_once[T](request: Callable[[], T], outcome: Callable[[], T | None]) -> T:
    """For a change whose response may be lost after it was committed. `outcome` reads its result, or None if it was
    not made. Raises the errors of both."""
    deadline: float | None = None
    while True:
        try:
            earlier_result = None if deadline is None else outcome()
            return request() if earlier_result is None else earlier_result
        except Unavailable as error:
            if deadline is None and isinstance(error, Unreachable):
                output.note(f"{error.message}; trying again for {UNAVAILABLE_S:g} s")
            deadline = deadline or time.monotonic() + UNAVAILABLE_S
            if time.monotonic() > deadline:
                raise
            time.sleep(PAUSE_S)
