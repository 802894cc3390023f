"""The only failure that gets a second try."""

import time
from collections.abc import Iterator
from contextlib import contextmanager


class LimitExceeded(AssertionError):
    """A promised time limit, in a test that is too long to run alone. script/test then repeats its job alone.

    Check for other failures, such as lost data, before you raise it.
    """


@contextmanager
def promised(limit_s: float) -> Iterator[None]:
    """The block waits with the common deadline, so what never happens gets no second try."""
    began_s = time.monotonic()
    yield
    if (took_s := time.monotonic() - began_s) > limit_s:
        raise LimitExceeded(f"it took {took_s:.1f} s instead of at most {limit_s:g} s")
