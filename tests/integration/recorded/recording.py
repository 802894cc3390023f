"""The recorded answers as files: a title for each request, below it a line for each value."""

import re
from pathlib import Path

import msgspec

from tests.integration.recorded.answers import Lines
from tests.integration.recorded.requests import NOUNS, Play
from tests.integration.shoald import Api

RELEASED = "d4b50dd"
HERE = Path(__file__).parent

Answers = dict[str, Lines]
"""By what was asked."""


def play(api: Api) -> dict[str, Answers]:
    """All requests, in their order; the responses by noun."""
    found = {}
    for noun, requests in NOUNS.items():
        asked = Play(api)
        requests(asked)
        api.clear()
        found[noun] = asked.answers
    return found


def write(recorded: dict[str, Answers]) -> None:
    for noun, answers in recorded.items():
        blocks = [
            "\n".join([title, *(f"  {path} = {value}" for path, value in told.items())])
            for title, told in answers.items()
        ]
        (HERE / f"{noun}.txt").write_text("\n\n".join(blocks) + "\n")


def read(noun: str) -> Answers:
    blocks = (HERE / f"{noun}.txt").read_text().strip().split("\n\n")
    return {
        title: dict(line.strip().split(" = ", 1) for line in told)  # a path has no equals sign, or it would be odd
        for title, *told in (block.splitlines() for block in blocks)
    }


class Correction(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    """What is told since, and why."""

    reason: str
    answers: str
    """Their titles; a star is any text. Those without the values that are gone are not meant."""
    now: dict[str, str | None]
    """The value of each path; None where there is none any more."""

    def applies(self, title: str, told: Lines) -> bool:
        named = re.fullmatch(".*".join(map(re.escape, self.answers.split("*"))), title)
        return named is not None and all(path in told for path, value in self.now.items() if value is None)

    def put_right(self, told: Lines) -> Lines:
        """Raises AssertionError when the recording has that value already: there is nothing to correct."""
        for path, value in self.now.items():
            assert told.get(path) != value, f"no correction any more: {path} ({self.reason})"
        return {path: value for path, value in (told | self.now).items() if value is not None}


def corrections() -> list[Correction]:
    return msgspec.yaml.decode((HERE / "corrected.yaml").read_bytes(), type=list[Correction])
