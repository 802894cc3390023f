"""Brings up both engines, each on a lab host of its own, with the same images."""

import contextlib
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from lab.dockerd import load
from lab.lab import running
from lab.paths import LabError, newer, newest, program
from lab.state import Engine as Kind
from tests.differential import scenario
from tests.differential.images import archives
from tests.differential.run import Engine

CLIENTS: dict[Kind, Callable[[str], Path]] = {"dockerd": program, "dockerd-26": newer, "dockerd-28": newest}


@dataclass(frozen=True)
class Age:
    """A version of the API, and a dockerd and a docker CLI that are at home there."""

    version: str
    judge: Kind
    scenarios: Path

    def engine(self, socket: Path, scratch: Path, *, judge: bool) -> Engine:
        """One that runs, with all that scenarios rely on."""
        client = CLIENTS[self.judge]("docker")
        engine = Engine(socket, scratch, self.version, client, careful=judge)
        (scratch / "config").mkdir(parents=True)
        for tar in archives():
            load(socket, tar)
        return engine


FIRST = Age("1.24", "dockerd", scenario.DIRECTORY)
AGE_1_44 = Age("1.44", "dockerd-26", scenario.V1_44)
NEWEST = Age("1.51", "dockerd-28", scenario.V1_51)


def latest() -> Age:
    """That of the newest dockerd here: 28 comes only with `script/bootstrap --newest`."""
    try:
        newest("dockerd")
    except LabError:
        return AGE_1_44
    return NEWEST


class Engines:
    """Brings up engines, each on a lab host of its own, and takes them away at the end of a `with` block."""

    def __init__(self, name: str, age: Age) -> None:
        self._name = name
        self._age = age
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> Self:
        self._scratch = Path(self._stack.enter_context(tempfile.TemporaryDirectory(prefix="differ-")))
        return self

    def __exit__(self, *raised: object) -> None:
        self._stack.close()

    def up(self, kind: Kind) -> Engine:
        """LabError if this engine can't be had."""
        # shoald has a registry as well: both hosts are the same.
        lab = self._stack.enter_context(running(f"{self._name}-{kind[0]}", engine=kind))
        return self._age.engine(lab.socket("m1"), self._scratch / kind, judge=kind == self._age.judge)

    def both(self) -> tuple[Engine, Engine]:
        """dockerd and shoald, in that order."""
        kinds: tuple[Kind, Kind] = (self._age.judge, "shoald")
        with ThreadPoolExecutor(2) as pool:
            theirs, ours = pool.map(self.up, kinds)
        return theirs, ours


@contextlib.contextmanager
def arena(name: str, age: Age) -> Iterator[tuple[Engine, Engine]]:
    """dockerd and shoald, in that order, for the time of a `with` block. LabError if one can't be had."""
    with Engines(name, age) as place:
        yield place.both()
