"""Putting stored values into specs without the project, and what a rollback returns."""

import pytest

from api.types.stacks import Origin, Result, RevisionView
from api.types.swarm import ContainerSpec, ServiceSpec, TaskSpec
from api.types.values import EnvFileUse, Field, Layout, Part, ServiceUses, Use, Value, ValuesView
from cli.swarm.common import git
from cli.swarm.deploy.model import Versioning
from cli.swarm.deploy.values import returns
from cli.swarm.deploy.values.patch import Patch, Versions
from cli.swarm.deploy.values.references import Reference, find_in_text
from cli.swarm.deploy.values.stored import Stored

LAYOUT = Layout(files=["compose.yaml"], variable_files=[".env"])
URL = Use(field=Field.ENV, key="URL", parts=[Part(text="db://"), Part(name="USER"), Part(text=":"), Part(name="PW")])
WORD = Use(field=Field.ARGS, key="1", parts=[Part(name="PW", is_word=True)])
VERSIONS = Versions(stack="shop", versioning=Versioning(), specs={}, ids={})


def value(name, data, **more):
    return Value(file=".env", name=name, data=data, **more)


def patch(uses, name, data, **container):
    """Returns the patched container, or None if the value waits for a deployment."""
    spec = ServiceSpec(name="shop_web", task_template=TaskSpec(container_spec=ContainerSpec(**container)))
    values = [value("USER", b"app"), value("PW", b"one"), value(name, data)]
    stored = Stored(ValuesView(layout=LAYOUT, values=values, uses={"shop_web": uses}))
    result = Patch([spec], [(".env", name)], stored, VERSIONS, [spec])
    return None if result.unapplied else result.specs[0].task_template.container_spec


@pytest.mark.parametrize(
    ("live", "expected"),
    [
        ("db://app:one", ["URL=db://new:one"]),
        ("db://other:one", ["URL=db://new:one"]),
        ("db://app:hotfix", None),
        ("replica://app:one", None),
    ],
)
def test_nothing_but_the_value_changes_in_its_field(live, expected):
    container = patch(ServiceUses(fields=[URL]), "USER", b"new", env=[f"URL={live}"])
    assert (container and container.env) == expected


@pytest.mark.parametrize(
    ("args", "data", "expected"),
    [(["-p", "one"], b"two", ["-p", "two"]), (["-p", "one"], b"t w o", None), (["sleep", "1d"], b"two", None)],
)
def test_a_word_of_a_command_is_replaced_only_if_it_is_the_value_and_stays_one_word(args, data, expected):
    container = patch(ServiceUses(fields=[WORD]), "PW", data, args=args)
    assert (container and container.args) == expected


def test_a_new_variable_of_an_env_file_does_not_override_one_of_the_service():
    uses = ServiceUses(env_files=[EnvFileUse(file=".env", listed=["PW", "USER"], taken=["OWN"])])
    assert patch(uses, "NEW", b"1", env=["OWN=a"]).env == ["NEW=1", "OWN=a"]
    assert patch(uses, "NEW", None, env=["NEW=1", "OWN=a"]).env == ["OWN=a"]
    assert patch(uses, "OWN", b"1", env=["OWN=a"]) is None


def history(*kinds):
    """Each is `deploy`, `set`, `found`, or the target of a rollback."""
    return [
        RevisionView(
            number=number,
            time="",
            result=Result.FOUND if kind == "found" else Result.SUCCEEDED,
            rollback_to=kind if isinstance(kind, int) else 0,
            origin=Origin(changed_values=["PW"] if kind == "set" else []),
        )
        for number, kind in enumerate(kinds, 1)
    ]


@pytest.mark.parametrize(
    ("kinds", "target", "undone"),
    [
        (("deploy", "set"), 1, {2}),
        (("deploy", "set", "found", "set"), 1, {2, 4}),
        (("deploy", "set", "deploy"), 1, set()),
        (("deploy", "deploy", "set"), 1, set()),
        (("deploy", "set", "deploy", 2), 1, {2}),
        (("deploy", "set", 1), 2, set()),
    ],
)
def test_only_the_rollback_of_a_set_returns_values(kinds, target, undone):
    assert returns.find_undone_changes(history(*kinds), target) == undone


def test_a_returned_value_keeps_its_author_and_neither_a_later_one_nor_a_password_file_goes_back():
    first = value("PW", b"one", certificate="ci")
    values = [first, value("PW", b"two", revision=2), value("NEW", b"1", revision=2)]
    values += [value("LATER", b"1", revision=2), value("LATER", b"2"), Value(file="users", data=b"a", revision=2)]
    stored = Stored(ValuesView(layout=LAYOUT, values=values))
    earlier = returns.find_earlier_values(stored, {2}, {("users", "")})
    assert earlier == [value("NEW", None), first]
    assert stored.with_values(earlier).latest[".env", "PW"].certificate == "ci"


def test_references_are_found_as_compose_reads_them():
    found = find_in_text("$$A $B ${C:-x}} ${D:+${E}} ${F-$$}", Reference(name="", place=()))
    assert [(one.name, one.default, one.is_conditional) for one in found] == [
        ("B", "", False),
        ("C", "x", False),
        ("D", "${E}", True),
        ("E", "", True),
        ("F", "$", False),
    ]


@pytest.mark.parametrize("commit", ["--output=x", "HEAD", "abcdef1^{/x}", "abcdef1\n"])
def test_git_sees_a_recorded_commit_only_if_it_is_hexadecimal(commit, tmp_path, monkeypatch):
    monkeypatch.setattr(git, "_run", lambda *words: pytest.fail(f"git has run: {words}"))
    assert git.list_missing(tmp_path, commit, "1234567") == []
