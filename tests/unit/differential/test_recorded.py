"""Records of dockerd: they come back as they were, and only for the commands that they were made with."""

from pathlib import Path

import pytest

from tests.differential import compare, recorded
from tests.differential.compare import Outcome
from tests.differential.scenario import Scenario, Step

LIST = Scenario("a list", "volumes", "y017", (Step("docker volume ls"), Step("docker volume inspect $N")))
OUTCOMES = [
    Outcome(0, "local     y017v\n", ""),
    Outcome(1, '[{"Name": "y017v", "CreatedAt": "2026-01-02T03:04:05Z"}]', "no"),
]


@pytest.fixture(autouse=True)
def _directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recorded, "DIRECTORY", tmp_path)


def _renumbered(scenario: Scenario, tag: str) -> Scenario:
    return Scenario(scenario.name, scenario.group, tag, scenario.steps)


def test_saved_outcomes_load_unchanged() -> None:
    recorded.save("1.44", {LIST.id: OUTCOMES}, [LIST])
    (known,) = recorded.load("1.44", [LIST]).values()
    assert not compare.judge(LIST.steps, OUTCOMES, known, (), changed=()).bugs


def test_a_new_scenario_changes_the_tags_of_others_and_not_their_records() -> None:
    recorded.save("1.44", {LIST.id: OUTCOMES}, [LIST])
    (known,) = recorded.load("1.44", [_renumbered(LIST, "y018")]).values()
    assert known[0].out == "local   y018v\n"


def test_a_recording_depends_only_on_its_commands() -> None:
    recorded.save("1.44", {LIST.id: OUTCOMES}, [LIST])
    changed = Scenario(LIST.name, LIST.group, LIST.tag, (Step("docker volume ls -q"), LIST.steps[1]))
    assert recorded.load("1.44", [changed]) == {}


def test_a_skipped_scenario_keeps_its_record_and_a_deleted_one_loses_it() -> None:
    other = Scenario("another", "networks", "y018", (Step("docker network ls"),))
    gone = Scenario("gone", "networks", "y019", (Step("docker network ls"),))
    recorded.save("1.44", {LIST.id: OUTCOMES, other.id: OUTCOMES[:1], gone.id: OUTCOMES[:1]}, [LIST, other, gone])
    recorded.save("1.44", {LIST.id: OUTCOMES[::-1]}, [LIST, other])
    found = recorded.load("1.44", [LIST, other, gone])
    assert {*found} == {LIST.id, other.id}
    assert found[LIST.id][0].code == 1
