"""A client of API 1.24 sees what it saw before newer versions were served, but for what has been put right."""

from collections.abc import Iterator

import pytest

from daemon import VERSION
from daemon.version import commit
from tests.integration.recorded.answers import Lines
from tests.integration.recorded.comparison import differences
from tests.integration.recorded.recording import Answers, corrections, play, read
from tests.integration.recorded.requests import NOUNS
from tests.integration.shoald import running

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def responses() -> Iterator[dict[str, Answers]]:
    """By an engine of its own: some answers count what is there."""
    with running() as api:
        yield play(api)


def with_current_version(recorded: Lines) -> Lines:
    """The recording is of release 0.1.0, which showed no commit."""
    current = {
        "Version": f'"{VERSION}"',
        "ServerVersion": f'"{VERSION}"',
        "DockerVersion": f'"{VERSION}"',
        "header server": f'"Shoal/{VERSION} (linux)"',
    }
    lines = {path: current.get(path, value) if "0.1.0" in value else value for path, value in recorded.items()}
    return lines | ({"GitCommit": f'"{commit()}"'} if "GitCommit" in recorded else {})


@pytest.mark.parametrize("noun", NOUNS)
def test_answers_are_as_recorded(responses: dict[str, Answers], noun: str) -> None:
    wanted = {title: with_current_version(lines) for title, lines in read(noun).items()}
    for correction in corrections():
        for title, recorded in wanted.items():
            if correction.applies(title, recorded):
                wanted[title] = correction.put_right(recorded)
    assert list(responses[noun]) == list(wanted), "the list of requests has changed: record anew"
    found = list(differences(wanted, responses[noun]))
    assert not found, "\n".join(found)


def test_each_correction_applies_to_a_recorded_response() -> None:
    answers = [answer for noun in NOUNS for answer in read(noun).items()]
    for correction in corrections():
        assert any(correction.applies(*answer) for answer in answers), correction.answers
