"""What current Dockerfiles may say beside their instructions: documents, permissions, mounts, what stages need."""

import re
import stat

import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile.arguments import BuildArguments
from worker.engine.builder.dockerfile.dependencies import context_paths, stages_for
from worker.engine.builder.dockerfile.lint import Finding, checks_of, lint, shell_forms
from worker.engine.builder.dockerfile.modes import parse_mode
from worker.engine.builder.dockerfile.mountflags import MountRequest, parse_mounts
from worker.engine.builder.dockerfile.parser import BadLine, parse, parse_trigger, trigger_of
from worker.engine.builder.dockerfile.stages import plan

FILE, DIRECTORY = stat.S_IFREG, stat.S_IFDIR


def test_heredocs_are_parsed() -> None:
    text = "FROM a\nCOPY <<one.txt <<-'two' \\\n  /d/\nx $A\n# no comment\n\none.txt\n\ty\n\t two\n\ttwo\nRUN last\n"
    _, copy, last = parse(text).instructions
    assert copy.args == ("<<one.txt", "<<-'two'", "/d/")
    one, two = copy.documents
    assert (one.name, one.text, one.expand) == ("one.txt", "x $A\n# no comment\n\n", True)
    assert (two.name, two.text, two.expand) == ("two", "y\n two\n", False)
    assert (copy.line, copy.last, last.line, last.args) == (2, 10, 11, ("last",))


@pytest.mark.parametrize(
    "line", ["RUN cat <<<x", "CMD <<EOF", "RUN echo 1 <<", "RUN echo '<<EOF'", 'RUN ["cat", "<<E"]']
)
def test_text_that_is_not_a_heredoc(line: str) -> None:
    assert [instruction.documents for instruction in parse(f"{line}\nUSER x").instructions] == [(), ()]


def test_triggers_keep_their_heredocs() -> None:
    (found,) = parse("ONBUILD RUN <<E\necho $1\nE").instructions
    assert trigger_of(found) == "RUN <<E\necho $1\nE"
    trigger = parse_trigger(trigger_of(found), 7)
    assert (trigger.documents, trigger.line) == (found.documents, 7)


def test_an_error_names_its_dockerfile_line() -> None:
    with pytest.raises(BadLine) as caught:
        parse("FROM a\n\nCOPY x")
    assert caught.value.line == 3
    assert [(instruction.line, instruction.last) for instruction in parse("FROM a\nRUN a \\\n\n  b").instructions] == [
        (1, 1),
        (2, 4),
    ]


@given(st.lists(st.text(alphabet="ab\t $'\"\\", max_size=6), max_size=6))
def test_a_heredoc_is_kept_verbatim(lines: list[str]) -> None:
    text = "".join(f"{line}\n" for line in lines)
    run, user = parse(f"RUN <<END\n{text}END\nUSER x").instructions
    assert (run.documents[0].text, user.name) == (text, "USER")


@pytest.mark.parametrize(
    ("text", "before", "after"),
    [
        ("755", FILE | 0o600, 0o755), ("0644", DIRECTORY | 0o700, 0o644), ("4711", FILE | 0o600, 0o4711),
        ("u=rwX,go=rX", FILE | 0o600, 0o644), ("u=rwX,go=rX", FILE | 0o700, 0o755),
        ("u=rwX,go=rX", DIRECTORY | 0o700, 0o755), ("a+x", FILE | 0o644, 0o755), ("+x", FILE | 0o640, 0o751),
        ("go-rwx", FILE | 0o777, 0o700), ("g=u", FILE | 0o740, 0o770), ("u+s,o+t", FILE | 0o755, 0o5755),
        ("a=rx", DIRECTORY | 0o2777, 0o2555), ("u=rw,u+x-w", FILE | 0o000, 0o500),
    ],
)  # fmt: skip
def test_chmod_expressions_change_the_mode(text: str, before: int, after: int) -> None:
    assert oct(parse_mode(text)(before)) == oct(after)


@pytest.mark.parametrize("text", ["", "8", "77777", "u", "u=q", "755,u+x", "u+x,"])
def test_invalid_permissions_are_refused(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid chmod parameter"):
        parse_mode(text)


def test_run_mount_flags_become_mount_requests() -> None:
    texts = [
        "target=src,source=a", "type=cache,dst=/c,id=x,sharing=locked,mode=0700,uid=5,ro", "type=secret,id=s,required",
        "type=secret,id=t,env=T,ro", "type=secret,target=/etc/key", "type=ssh,readonly", "type=ssh,id=two",
        "type=tmpfs,target=/t,size=2m,rw=false", '"target=/a,b",from=other,rw=true', "target=/b,id=x",
    ]  # fmt: skip
    assert parse_mounts(texts, "/w", str) == [
        MountRequest("bind", "/w/src", source="a", id="/w/src"),
        MountRequest("cache", "/c", id="x", sharing="locked", mode=0o700, uid=5),
        MountRequest("secret", "/run/secrets/s", id="s", required=True, mode=0o400),
        MountRequest("secret", "", id="t", env="T", mode=0o400),
        MountRequest("secret", "/etc/key", id="key", mode=0o400),
        MountRequest("ssh", "/run/buildkit/ssh_agent.0", id="default", mode=0o600),
        MountRequest("ssh", "/run/buildkit/ssh_agent.1", id="two", mode=0o600),
        MountRequest("tmpfs", "/t", id="/t", size=2 << 20),
        MountRequest("bind", "/a,b", origin="other", id="/a,b", writable=True),
        MountRequest("bind", "/b", id="x"),
    ]


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("type=odd", 'unsupported mount type "odd"'), ("target=/", "mount target"), ("colour=red", "unexpected key"),
        ("type=cache,target=/x,sharing=odd", 'unsupported sharing value "odd"'), ("type=secret", "needs an id"),
        ("type=cache,target=/x,source=/y", "`from` names"), ("type=tmpfs,target=/x,size=much", "value for size"),
        ("type=cache,target=/x,uid=-1", "invalid value -1 for uid"), ("target=/x,rw=perhaps", "invalid value for rw"),
        ("type=cache,target=/x,mode=9", "invalid value 9 for mode"), ('"target=/x', "invalid mount"),
    ],
)  # fmt: skip
def test_invalid_mounts_are_refused(text: str, told: str) -> None:
    with pytest.raises(InvalidArgument, match=re.escape(told)):
        parse_mounts([text], "/", str)


def test_a_mount_without_a_target_is_at_the_working_directory() -> None:
    assert [mount.target for mount in parse_mounts(["type=bind,source=."], "/src", str)] == ["/src"]
    assert context_paths(plan(parse("FROM a\nRUN --mount=source=app ls"), "", {}).stages) == ["app"]


def test_the_last_mount_of_a_target_counts() -> None:
    texts = ["type=secret,id=key,target=/x,env=KEY", "type=cache,target=/x", "type=tmpfs,target=/x"]
    mounts = parse_mounts(texts, "/", str)
    assert [(mount.kind, mount.target, mount.env) for mount in mounts] == [("secret", "", "KEY"), ("tmpfs", "/x", "")]


def test_a_target_needs_only_the_stages_and_context_paths_that_it_uses() -> None:
    lines = (
        "ARG BASE=base", "FROM a AS base", "COPY ./one/ two* /x/", "FROM a AS unused", "COPY . .", "FROM a AS lib",
        "RUN --mount=source=three,target=/x true", "FROM ${BASE}", "COPY --from=lib /x /x", "ADD http://x/y <<E /z/",
        "E", "RUN --mount=from=3,target=/y true",
    )  # fmt: skip
    todo = plan(parse("\n".join(lines)), "", {})
    wanted = stages_for(todo, todo.stages[-1], BuildArguments({}, {"BASE": "base"}))
    assert [stage.index for stage in wanted] == [0, 2, 3]
    assert context_paths(wanted) == ["one", "three", "two*"]
    assert context_paths(todo.stages) == []
    assert [stage.index for stage in stages_for(todo, todo.stages[1], BuildArguments({}))] == [1]


def test_a_context_directory_is_requested_before_its_contents() -> None:
    """It may be a link, and clients follow a link only once."""
    todo = plan(parse("FROM x\nCOPY soft/a/x soft/b/y /\nCOPY soft /3\n"), "", {})
    assert context_paths(todo.stages) == ["soft", "soft/a/x", "soft/b/y"]


def linted(text: str) -> list[Finding]:
    parsed = parse(text)
    todo = plan(parsed, "", {"label": "ours"})
    return checks_of(parsed, {}).filter_findings([*lint(parsed, todo.stages), *shell_forms(todo)])


def test_dockerfile_warnings() -> None:
    lines = (
        "ARG API_TOKEN", "FROM a AS One", "from b as two", "FROM c AS two", "MAINTAINER me", "ENV old way",
        "ENV PUBLIC_KEY=1 MY_PASSWORD=2", "CMD first", 'CMD ["second"]', "ENTRYPOINT run",
        "FROM d", 'SHELL ["/bin/bash"]', "CMD fine", "ENV KEYBOARD=us", "EXPOSE 80 8080:80", "EXPOSE 81/TCP",
        "RUN a \\", "  # why", "", "  b",
    )  # fmt: skip
    found = [(warning.rule, warning.line) for warning in linted("\n".join(lines))]
    assert found == [
        ("StageNameCasing", 2), ("ConsistentInstructionCasing", 3),
        ("DuplicateStageName", 4), ("MaintainerDeprecated", 5), ("LegacyKeyValueFormat", 6),
        ("SecretsUsedInArgOrEnv", 7), ("MultipleInstructionsDisallowed", 8), ("JSONArgsRecommended", 8),
        ("JSONArgsRecommended", 10), ("ExposeInvalidFormat", 15), ("ExposeProtoCasing", 16),
        ("NoEmptyContinuation", 20),
    ]  # fmt: skip
    (mixed,) = linted("FROM a as b")
    assert mixed.short == "FromAsCasing: 'as' and 'FROM' keywords' casing do not match (line 1)"
    assert mixed.url.endswith("/rule/from-as-casing/")


@pytest.mark.parametrize(
    ("line", "rule"),
    [
        ("--platform=linux/amd64 a", "FromPlatformFlagConstDisallowed"),
        ("--platform=linux/amd64 a AS b", "FromPlatformFlagConstDisallowed"),
        ("--platform=linux/amd64 a AS build-amd64", ""),
        ("--platform=$BUILDPLATFORM a", ""),
        ("--platform=$TARGETPLATFORM a", "RedundantTargetPlatform"),
        ("--platform=${TARGETPLATFORM} a", "RedundantTargetPlatform"),
    ],
)
def test_a_fixed_platform_is_warned_of(line: str, rule: str) -> None:
    assert [warning.short.partition(":")[0] for warning in linted(f"FROM {line}")] == [rule] * bool(rule)


def test_the_check_directive_selects_lint_rules() -> None:
    text = "# syntax=docker/dockerfile:1\n# check=skip=UndefinedVar, StageNameCasing;error=true\nFROM a"
    checks = checks_of(parse(text), {})
    assert (checks.is_enabled("UndefinedVar"), checks.is_enabled("FromAsCasing"), checks.fatal) == (False, True, True)
    assert not checks_of(parse("# check=skip=all\nFROM a"), {}).is_enabled("FromAsCasing")
    asked = checks_of(parse(text), {"BUILDKIT_DOCKERFILE_CHECK": "skip=FromAsCasing"})
    assert (asked.is_enabled("UndefinedVar"), asked.is_enabled("FromAsCasing"), asked.fatal) == (True, False, False)
    with pytest.raises(InvalidArgument, match="invalid check option: odd"):
        checks_of(parse("# check=odd\nFROM a"), {})
