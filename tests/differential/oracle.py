"""Has both engines play an age's scenarios in the background, and says where they differ.

Invariant: shoald always plays. dockerd's records (`recorded.py`) stand for dockerd where they agree with shoald; where
they don't, the real dockerd has the last word.
"""

import os
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager

from tests.differential import accepted, compare, recorded, scenario
from tests.differential.compare import Outcome, Verdict
from tests.differential.engines import Age, Engines
from tests.differential.run import Engine, play, play_all
from tests.differential.scenario import Scenario
from tests.e2e.client import Docker


class Oracle:
    """Decides on one scenario after the other. `live`: no record of dockerd counts.

    `hasty` names the scenarios of which dockerd said something else the first time, or in its record.
    """

    def __init__(self, place: Engines, age: Age, chosen: list[Scenario], *, live: bool) -> None:
        self._place = place
        self._age = age
        self._common = scenario.everywhere(age.scenarios)
        self._known = {} if live else recorded.load(age.version, chosen)
        self._dockerd: Engine | None = None
        self.hasty: list[str] = []
        unknown = [candidate for candidate in chosen if candidate.id not in self._known]
        if unknown:
            self._dockerd, shoald = place.both()
        else:
            shoald = place.up("shoald")
        self._theirs = play_all(unknown, self._dockerd) if self._dockerd else {}
        self._ours = play_all(chosen, shoald)

    def verdict(self, scenario: Scenario) -> Verdict:
        """Waits until shoald has played the scenario."""
        ours = self._ours[scenario.id].result()
        if scenario.id not in self._known:
            self._known[scenario.id] = self._theirs[scenario.id].result()
        verdict = self._compare(scenario, ours)
        if verdict.bugs:
            # dockerd answers some requests before it has done what they ask for: it may correct itself, we may not.
            self._known[scenario.id] = self._ask(scenario)
            second = self._compare(scenario, ours)
            if not second.bugs:
                self.hasty.append(f"{scenario.id}: {', '.join(map(str, verdict.bugs))}")
                verdict = second
        return verdict

    def _compare(self, scenario: Scenario, ours: list[Outcome]) -> Verdict:
        if os.environ.get("SHOAL_ACCEPT"):
            accepted.record(scenario, ours, self._age.scenarios)
        changed = accepted.changed_places(scenario, ours, self._age.scenarios)
        theirs = self._known[scenario.id]
        return compare.judge(scenario.steps, ours, theirs, scenario.known, self._common, changed=changed)

    def _ask(self, scenario: Scenario) -> list[Outcome]:
        """What the real dockerd says now, once it has played all others."""
        for future in self._theirs.values():
            future.exception()
        if self._dockerd is None:
            self._dockerd = self._place.up(self._age.judge)
        if not scenario.alone:
            Docker(self._dockerd.socket).run("swarm", "leave", "--force")
        if scenario.swarm:
            Docker(self._dockerd.socket).run("swarm", "init", "--advertise-addr", "127.0.0.1")
        return play(scenario, self._dockerd)

    def record(self) -> None:
        """Keep what dockerd said of the scenarios that were judged."""
        recorded.save(self._age.version, self._known, scenario.load(self._age.scenarios))

    def close(self) -> None:
        """Start no more scenarios, and wait for those that play."""
        futures: list[Future[list[Outcome]]] = [*self._theirs.values(), *self._ours.values()]
        for future in futures:
            future.cancel()
        for future in futures:
            if not future.cancelled():
                future.exception()


@contextmanager
def judging(name: str, age: Age, chosen: list[Scenario], *, live: bool) -> Iterator[Oracle]:
    """The engines and their judge, for the time of a `with` block."""
    with Engines(name, age) as place:
        judge = Oracle(place, age, chosen, live=live)
        try:
            yield judge
        finally:
            judge.close()
