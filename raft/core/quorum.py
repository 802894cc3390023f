"""Majorities. An empty set of voters has none: nothing is won and nothing commits."""

from collections.abc import Collection, Mapping


def majority_size(voters: Collection[int]) -> int:
    """How many voters make a majority."""
    return len(voters) // 2 + 1


def has_majority(voters: Collection[int], agreeing: Collection[int]) -> bool:
    """Whether the agreeing hold a majority of the voters. Other ids don't count."""
    return sum(voter in agreeing for voter in voters) >= majority_size(voters)


def agreed_index(voters: Collection[int], acknowledged: Mapping[int, int]) -> int:
    """The highest number reached by a majority of the voters; absent voters have reached 0."""
    if not voters:
        return 0
    reached = sorted((acknowledged.get(voter, 0) for voter in voters), reverse=True)
    return reached[majority_size(voters) - 1]
