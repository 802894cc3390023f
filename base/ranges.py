"""Ranges of numbers that a client writes in a few characters, such as ports and CPUs. Pure."""

from collections.abc import Iterable, Iterator


def union(ranges: Iterable[range]) -> Iterator[int]:
    """Yield each number of the ranges once, in order. Ranges that overlap cost no more than one."""
    end: int | None = None
    for numbers in sorted(ranges, key=lambda numbers: numbers.start):
        start = numbers.start if end is None else max(numbers.start, end)
        yield from range(start, numbers.stop)
        end = max(start, numbers.stop)
