"""The steps in a build cache, in BuildKit's form: records that are linked by keys. Pure.

A key identifies what a step does, and on what files. Files have a key by their origin (the step that made them), and
often a second one by their content; either of them finds the next step.
"""

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence

import msgspec

from api.errors import InvalidArgument
from worker.engine.images.reference import digest_of

ROOT, CONTENT = 0, -1
"""What stands in a digest behind the @: the number of the step's output, and for content nothing of the kind."""


class Key:
    """The key of files. Keys with the same `id` are equal."""

    def __init__(self, digest: str, inputs: Sequence[Sequence[Link]] = (), output: int = ROOT) -> None:
        """`digest`: of the step, or of the files. `inputs`: for each input of the step the links that find it."""
        self.digest = digest_of(f"{digest}@{output}".encode())
        self.inputs = inputs
        below = [[(link.key.id, link.selector) for link in links] for links in inputs]
        self.id: str = hashlib.sha256(msgspec.json.encode([self.digest, below])).hexdigest()


class Link(msgspec.Struct, frozen=True):
    """The use of files by a step."""

    key: Key
    selector: str = ""
    """A digest of the paths that the step uses; "" for a key that covers these files only, or for all files."""


class Result(msgspec.Struct):
    """The files of a step: a layer, with all below it."""

    layer: int
    created: str = msgspec.field(name="createdAt", default="")


class Chain(msgspec.Struct):
    """The files of a step as a list of layers, lowest first. Caches within images have it."""

    layers: list[int]
    created: str = msgspec.field(name="createdAt", default="")


class Input(msgspec.Struct, omit_defaults=True):
    link: int
    """The number of another record."""
    selector: str = ""


class Record(msgspec.Struct, omit_defaults=True):
    digest: str
    results: list[Result] = msgspec.field(name="layers", default=[])
    chains: list[Chain] = []
    inputs: list[list[Input]] = []


def build_records(results: Mapping[Key, Result]) -> list[Record]:
    """The records of steps, with those of all that is below."""
    by_key = {key.id: result for key, result in results.items()}
    numbers: dict[str, int] = {}
    records: list[Record] = []
    for key in _sort_topologically(list(results), lambda key: key.id in numbers):
        numbers[key.id] = len(records)
        inputs = [[Input(numbers[link.key.id], link.selector) for link in links] for links in key.inputs]
        result = by_key.get(key.id)
        records.append(Record(key.digest, [result] if result is not None else [], inputs=inputs))
    return records


def _sort_topologically(keys: Sequence[Key], done: Callable[[Key], bool]) -> Iterator[Key]:
    """The keys and all below them, lowest first, without those that are done. A list, not recursion: a stage may have a
    thousand steps."""
    pending = list(reversed(keys))
    while pending:
        key = pending[-1]
        missing = [link.key for links in key.inputs for link in links if not done(link.key)]
        if missing:
            pending += missing
            continue
        pending.pop()
        if not done(key):
            yield key


class Records:
    """The records of one cache, to look for steps."""

    def __init__(self, records: Sequence[Record]) -> None:
        """Raises InvalidArgument for a link to nowhere."""
        if any(not 0 <= link.link < len(records) for record in records for links in record.inputs for link in links):
            raise InvalidArgument("invalid build cache: a record is missing")
        self._records = records
        self._numbers: dict[str, list[int]] = {}
        for number, record in enumerate(records):
            self._numbers.setdefault(record.digest, []).append(number)
        self._found: dict[str, frozenset[int]] = {}

    def find(self, key: Key) -> Result | Chain | None:
        """The newest files of a step; None if the cache has none."""
        for candidate in _sort_topologically([key], lambda candidate: candidate.id in self._found):
            self._found[candidate.id] = frozenset(self._find_matching(candidate))
        records = [self._records[number] for number in sorted(self._found[key.id])]
        results: list[Result | Chain] = [result for record in records for result in record.results]
        results += [chain for record in records for chain in record.chains]
        return max(results, key=lambda result: result.created, default=None)

    def _find_matching(self, key: Key) -> Iterator[int]:
        for number in self._numbers.get(key.digest, ()):
            inputs = self._records[number].inputs
            if len(inputs) == len(key.inputs) and all(
                any(recorded_input.selector == link.selector and recorded_input.link in self._found[link.key.id]
                    for recorded_input in recorded for link in links)
                for recorded, links in zip(inputs, key.inputs, strict=True)
            ):  # fmt: skip
                yield number
