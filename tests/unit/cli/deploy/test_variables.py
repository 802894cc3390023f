"""A deployment compares the variables of its file with those that the last one has recorded."""

import pytest

from api.types.stacks import SetVariable
from cli.swarm.common.envfiles import read_names
from cli.swarm.deploy.checks import variables
from cli.swarm.deploy.checks.variables import Reference, Sources

FROM_FILE = SetVariable(name="X", file=".env")
FROM_SHELL = SetVariable(name="X")


def sources_of(services, *, shell=None, file=None, service_files=None, environments=None):
    shell, file = shell or {}, file or {}
    return Sources(
        references=list(variables.find_references({"services": services})),
        values=file | shell,
        in_environment=shell,
        project_files={".env": set(file)},
        service_files=service_files or {},
        environments=environments or {key: {} for key in services},
    )


def refused(sources, *last, selected=("a",)):
    return [name for name, _ in variables.compare(sources, last, selected).refusals]


@pytest.mark.parametrize(
    ("text", "references"),
    [
        ("$A ${B} $$C $${D}", [Reference("A", "a"), Reference("B", "a")]),
        ("${A:-x}${B-}", [Reference("A", "a", True, "x"), Reference("B", "a", True, "")]),
        ("${A:?set it}${B:+on}", [Reference("A", "a"), Reference("B", "a", True)]),
        ("${A:-${B}}", [Reference("A", "a", True), Reference("B", "a")]),
    ],
)
def test_the_references_in_a_value(text, references):
    assert list(variables.find_references({"services": {"a": {"command": [text]}}, "x-a": "$E"})) == references


@pytest.mark.parametrize(
    "service",
    [{"environment": {"P": "${X:-admin}"}}, {"image": "app:${X:-latest}"}, {"environment": ["X"]}, {"command": "$X"}],
)
def test_a_value_from_a_missing_or_empty_file_is_refused(service):
    assert variables.record(sources_of({"a": service}, file={"X": "1"}), [], ["a"]) == [FROM_FILE]
    assert refused(sources_of({"a": service}), FROM_FILE) == ["X"]
    assert refused(sources_of({"a": service}, shell={"X": "1"}), FROM_FILE) == []
    assert refused(sources_of({"a": service}, shell={"X": ""}), FROM_FILE) == []


@pytest.mark.parametrize("last", [FROM_FILE, FROM_SHELL])
@pytest.mark.parametrize("environment", [["X"], {"X": None}, {"M": "${X:-}"}, {"M": "${X:+on}"}])
def test_a_switch_can_be_turned_off(environment, last):
    comparison = variables.compare(sources_of({"a": {"environment": environment}}, file={"OTHER": "1"}), [last], ["a"])
    assert comparison.refusals == []
    assert comparison.notes == ["the variable X is no longer set"]


def test_a_variable_without_a_default_is_refused_whatever_its_source():
    assert refused(sources_of({"a": {"command": "${X}"}}), FROM_SHELL) == ["X"]
    assert refused(sources_of({"a": {"command": "${X}"}})) == [], "it was never set"


def test_a_variable_that_the_deployment_does_not_use_passes():
    sources = sources_of({"a": {"command": "plain"}, "b": {"command": "${X:-admin}"}})
    assert refused(sources, FROM_FILE) == []
    assert variables.record(sources, [FROM_FILE], ["a"]) == [FROM_FILE], "the other service still has it"
    assert variables.record(sources_of({"a": {"command": "plain"}}), [FROM_FILE], ["a"]) == []


def test_a_value_that_equals_its_default_is_not_recorded():
    assert variables.record(sources_of({"a": {"command": "${X:-UTC}"}}, file={"X": "UTC"}), [], ["a"]) == []


def test_an_env_file_of_a_service_must_not_become_empty():
    full = sources_of({"a": {}}, service_files={"a": {"a.env": {"X"}}}, environments={"a": {"X": "1"}})
    (last,) = variables.record(full, [], ["a"])
    assert refused(sources_of({"a": {}}, service_files={"a": {"a.env": set()}}), last) == ["X"]
    assert refused(sources_of({"a": {}}, service_files={"a": {"a.env": {"Y"}}}), last) == [], "a line was deleted"
    assert refused(sources_of({"a": {}}, service_files={"a": {}}), last) == [], "the file is no longer listed"
    moved = sources_of({"a": {}}, service_files={"a": {"a.env": set()}}, environments={"a": {"X": "1"}})
    assert refused(moved, last) == []


def test_the_names_in_an_env_file(tmp_path):
    (tmp_path / ".env").write_bytes(b"\xef\xbb\xbfA=1\r\n# B=2\r\nexport C = 3\nD: 4\n\n")
    assert read_names(tmp_path / ".env") == {"A", "C", "D"}
    assert read_names(tmp_path / "missing") == set()
