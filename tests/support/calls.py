"""Counts work instead of timing it, so that a test of costs also holds on a loaded machine."""

import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

from lab.paths import ROOT


@contextmanager
def counted_calls(*packages: str) -> Iterator[Counter[str]]:
    """The calls of each Python function in these directories, by this thread."""
    prefixes = tuple(f"{ROOT}/{package}/" for package in packages)
    calls: Counter[str] = Counter()

    def count(frame: FrameType, event: str, _: object) -> None:
        if event == "call" and frame.f_code.co_filename.startswith(prefixes):
            calls[frame.f_code.co_qualname] += 1

    before = sys.getprofile()
    sys.setprofile(count)
    try:
        yield calls
    finally:
        sys.setprofile(before)
