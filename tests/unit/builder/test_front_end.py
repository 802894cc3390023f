"""Forms that BuildKit's Dockerfile front end accepts beyond its manual, and the warnings that it gives."""

import json

import pytest

from api.errors import InvalidArgument
from api.types.build import BuildRequest
from worker.engine.builder.dockerfile import shell
from worker.engine.builder.dockerfile.arguments import BuildArguments
from worker.engine.builder.dockerfile.evaluate import State, check_health, script_of
from worker.engine.builder.dockerfile.mountflags import parse_mounts
from worker.engine.builder.dockerfile.parser import parse, parse_trigger, trigger_of
from worker.engine.builder.dockerfile.stages import plan
from worker.engine.builder.dockerfile.validate import validate_stage
from worker.engine.buildkit.messages import SourceInfo
from worker.engine.buildkit.subrequests.lint import check


@pytest.mark.parametrize(("mark", "expands"), [("<< END", True), ("<<  'END'", False), ('<<-\t"END"', False)])
def test_a_heredoc_may_have_a_blank_before_its_name(mark, expands):
    run, copy, script = parse(f"RUN cat >/x {mark}\na\nEND\nCOPY {mark} /x\nb\nEND\nRUN {mark}\nc\nEND").instructions
    assert script_of(run, {}).command[-1] == f"cat >/x {mark}\na\nEND"
    assert len(copy.args) == 2
    assert [(document.text, document.expand) for document in copy.documents] == [("b\n", expands)]
    assert script_of(script, {}).command[-1] == "c\n"


def test_a_trigger_keeps_a_heredoc_with_a_blank():
    (onbuild,) = parse("ONBUILD RUN cat << END\ntext\nEND").instructions
    assert parse_trigger(trigger_of(onbuild), 1).documents[0].text == "text\n"


def test_a_shift_is_no_heredoc():
    assert [step.name for step in parse("RUN echo $((1 << 4))\nUSER x").instructions] == ["RUN", "USER"]


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (r"${P/\//-}", "a-b/c}"),
        (r"${P//\//-}", "a-b-c}"),
        (r"${P%\}}", "a/b/c"),
        ("${P//*/x}", "x"),
        ("${P/b*c/x}", "a/x}"),
    ],
)
def test_variable_expansion_applies_pattern_operators(text, value):
    assert shell.expand(text, {"P": "a/b/c}"}.get) == value


def test_flags_lose_their_quotes():
    lines = ["HEALTHCHECK --interval=\"30s\" --retries='2' CMD x", 'RUN --network="none" x', 'COPY --link="true" a b']
    health, run, copy = parse("\n".join(lines)).instructions
    assert check_health(health)["Interval"] == 30 * 10**9
    assert check_health(health)["Retries"] == 2
    assert run.flags == {"network": "none"}
    assert copy.flags == {"link": "true"}


@pytest.mark.parametrize(
    ("value", "target"),
    [
        ('"type=cache,target=/x"', "/x"),
        ("'type=cache',target=\"/a b\"", "/a b"),
        ("'type=cache,\"target=/a,b\"'", "/a,b"),
        ('type=cache,"target=/a,b"', "/a,b"),
    ],
)
def test_a_quoted_mount_flag_is_parsed(value, target):
    (run,) = parse(f"RUN --mount={value} x").instructions
    (mount,) = parse_mounts(run.many["mount"], "/", str)
    assert mount.kind == "cache"
    assert mount.target == target


def run_checks(text):
    """The rules of the warnings of `docker build --check`, and its exit status."""
    result = check(SourceInfo(filename="Dockerfile", data=text.encode()), BuildRequest())
    rules = [warning["ruleName"] for warning in json.loads(result["result.json"])["warnings"]]
    return rules, int(result["result.statuscode"])


@pytest.mark.parametrize(
    "text",
    [
        "FROM a\nENV DB_PASSWORD_FILE=/run/secrets/db\nARG AUTH_VERSION=2",
        "FROM a\n# Not a secret.\n# check=skip=SecretsUsedInArgOrEnv\nENV API_KEY=test",
        'FROM a AS base\nSHELL ["/bin/bash", "-c"]\nFROM base\nCMD run',
        "# check=experimental=all;error=1\n\n# base has the tools\nFROM a AS base",
        "# Unrelated\nFROM a AS base\n# check=that it works\nRUN true",
        "ARG TAG=1\nFROM a:$TAG",
    ],
)
def test_clean_dockerfiles_give_no_lint_warning(text):
    assert run_checks(text) == ([], 0)


@pytest.mark.parametrize(
    ("text", "rule", "status"),
    [
        ("FROM a\nENV DB_PASSWORD=x", "SecretsUsedInArgOrEnv", 1),
        ("FROM a\n# check=skip=all\nENV API_KEY=a\nENV TOKEN=b", "SecretsUsedInArgOrEnv", 1),
        ('FROM a AS other\nSHELL ["/bin/bash", "-c"]\nFROM a\nCMD run', "JSONArgsRecommended", 1),
        ("# check=experimental=all\n\n# The tools\nFROM a AS base", "InvalidDefinitionDescription", 1),
        ("FROM a AS context", "ReservedStageName", 0),
        ("ARG TAG\nFROM a:$TAG", "InvalidDefaultArgInFrom", 0),
    ],
)
def test_a_lint_violation_reports_its_rule(text, rule, status):
    assert run_checks(text) == ([rule], status)


def validate(text, config, given):
    todo = plan(parse(text), "", {})
    state = State(config, BuildArguments(given), last_wins=True)
    return [finding.rule for finding in validate_stage(todo.stages[0].steps, state, todo, 0, lambda _: False)]


def test_a_build_sees_the_shell_of_the_base_image():
    assert validate("FROM a\nCMD run", {}, {}) == ["JSONArgsRecommended"]
    assert validate("FROM a\nCMD run", {"Shell": ["/bin/bash", "-c"]}, {}) == []


def test_the_default_of_a_given_argument_does_not_matter():
    assert validate("FROM a\nARG A=${B:?}", {}, {"A": "given"}) == []
    with pytest.raises(InvalidArgument, match="B: is not allowed to be unset"):
        validate("FROM a\nARG A=${B:?}", {}, {})
    arguments = BuildArguments({"A": "given"})
    arguments.declare_meta("A=${B:?}", "\\")
    assert arguments.expand_meta("$A") == "given"
