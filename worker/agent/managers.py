"""The search for a dispatcher among the managers that this node knows. Time and chance come from the caller."""

import random
from collections.abc import Collection, Sequence

from api.errors import ShoalError
from api.rpc.codes import NotLeader
from api.rpc.errors import NoResponse
from base.backoff import backoff_delay
from worker.agent.limits import (
    BACKOFF_FIRST_S,
    BACKOFF_LONG_S,
    BACKOFF_MAX_S,
    BACKOFF_SHORT_TRIES,
    LEADER_GONE_S,
    SESSION_SETTLED_S,
    SILENT_S,
)


class Search:
    """One agent's tries, one after the other. Times are seconds of one monotonic clock."""

    def __init__(self, seeds: Sequence[str], rng: random.Random) -> None:
        """`seeds` are addresses for a node that knows no manager yet."""
        self._seeds = seeds
        self._rng = rng
        self._failures = 0
        self._tried = ""
        self._began = 0.0
        self._leader = ""
        """Named by the last manager, for the next try."""
        self._silent: dict[str, float] = {}
        """Managers that did not answer, with the time."""

    def next(self, known: Sequence[str], now: float) -> str:
        """The address for a new try; empty while no address is known."""
        self._silent = {addr: since for addr, since in self._silent.items() if now - since < SILENT_S}
        self._tried = self._leader or choose(known, self._seeds, self._tried, self._rng, self._silent)
        self._began = now
        return self._tried

    def record_attempt(self, error: ShoalError | None, now: float, *, had_session: bool) -> None:
        """The try is over, with or without an error."""
        if had_session and now - self._began > SESSION_SETTLED_S:
            self._failures = 0
        self._failures += 1
        if isinstance(error, NoResponse):
            self._silent[self._tried] = now
        self._leader = self._to_follow(error.leader_addr, now) if isinstance(error, NotLeader) else ""

    def _to_follow(self, named: str, now: float) -> str:
        """The leader's address, if the next try shall go there at once.

        After a try with a named leader, the next name is not followed: two managers may name each other. Followers also
        take a moment to see the end of their leader, so a leader that was silent just now is not followed.
        """
        gone = named in self._silent and now - self._silent[named] < LEADER_GONE_S
        return "" if self._leader or named == self._tried or gone else named

    def pause_s(self) -> float:
        """The wait before the next try: none on the way to a named leader."""
        return 0.0 if self._leader else backoff_s(self._failures, self._rng)


def choose(
    known: Sequence[str], seeds: Sequence[str], failed: str, rng: random.Random, silent: Collection[str] = ()
) -> str:
    """An address to try: a known manager, or a seed while no manager is known. Empty without any address.

    The manager that failed just now is the last choice. Before come the silent managers, because a try with a silent
    manager costs seconds.
    """
    candidates = list(dict.fromkeys(known or seeds))
    others = [addr for addr in candidates if addr != failed] or candidates
    speaking = [addr for addr in others if addr not in silent] or others
    return rng.choice(speaking) if speaking else ""


def backoff_s(failures: int, rng: random.Random) -> float:
    """The wait before the next try, after `failures` in a row (full jitter)."""
    ceiling = backoff_delay(failures, BACKOFF_FIRST_S, BACKOFF_MAX_S)
    if failures > BACKOFF_SHORT_TRIES:
        ceiling = backoff_delay(failures - BACKOFF_SHORT_TRIES, 2 * BACKOFF_MAX_S, BACKOFF_LONG_S)
    return ceiling * rng.random()
