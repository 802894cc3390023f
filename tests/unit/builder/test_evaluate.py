"""What instructions do to a configuration, the build's arguments, the cache's key, and words of history."""

from typing import Any

import pytest

from api.errors import InvalidArgument
from base.clock import parse_duration
from worker.engine.builder.cache import find_cached
from worker.engine.builder.dockerfile.arguments import BuildArguments, automatic_arguments
from worker.engine.builder.dockerfile.evaluate import State, evaluate, script_of
from worker.engine.builder.dockerfile.globs import Ignored, component_matcher
from worker.engine.builder.dockerfile.goformat import format_duration, format_rune
from worker.engine.builder.dockerfile.instructions import apply_changes
from worker.engine.builder.dockerfile.parser import parse
from worker.engine.images.config import default_settings
from worker.engine.images.model import HistoryEntry, ImageConfig, ImageRecord, Index
from worker.engine.images.platforms import Platform


def after(text: str, **given: str) -> tuple[dict[str, Any], list[str]]:
    """The configuration after a stage's instructions, and what history says of the last."""
    state = State(default_settings(), BuildArguments(given))
    said: list[str] = []
    for instruction in parse(text).instructions:
        state.config, said = evaluate(instruction, state)
    return state.config, said


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("ENV A=1 B='x y'", ["#(nop) ", "ENV A=1 B=x y"]),
        ("CMD echo hi", ["#(nop) ", 'CMD ["/bin/sh" "-c" "echo hi"]']),
        ("EXPOSE 80 53/udp 443", ["#(nop) ", "EXPOSE 443 53/udp 80"]),
        ("EXPOSE 8080:80", ["#(nop) ", "EXPOSE 8080:80"]),
        ("VOLUME /a /b", ["#(nop) ", "VOLUME [/a /b]"]),
        ("WORKDIR a/../b", ["#(nop) WORKDIR /b"]),
        ("HEALTHCHECK --interval=90s --retries=2 CMD x", ["#(nop) ", "HEALTHCHECK &{[\"CMD-SHELL\" \"x\"] \"1m30s\" "
                                                          "\"0s\" \"0s\" '\\x02'}"]),
        ("ARG a=1 b", ["#(nop) ", "ARG a=1 b"]),
    ],
)  # fmt: skip
def test_history_entries_describe_their_instructions(text: str, said: list[str]) -> None:
    assert after(text)[1] == said


def test_commands_and_entry_points() -> None:
    config, _ = after('SHELL ["/bin/ash", "-e"]\nCMD one\nENTRYPOINT ["two"]')
    assert (config["Cmd"], config["Entrypoint"]) == (["/bin/ash", "-e", "one"], ["two"])
    config["Cmd"] = ["inherited"]
    state = State(config, BuildArguments({}))
    assert evaluate(parse('ENTRYPOINT ["x"]').instructions[0], state)[0]["Cmd"] is None, "not set in this stage"


def test_environment_keeps_its_order() -> None:
    assert after("ENV A=1 B=2\nENV A=3 C=$B")[0]["Env"] == ["A=3", "B=2", "C=2"]


def test_only_the_containers_ports_are_exposed() -> None:
    config, _ = after("EXPOSE 8080:80 127.0.0.1:1:53/udp 10.0.0.1::443 [::1]:90-91:92-93")
    assert list(config["ExposedPorts"]) == ["443/tcp", "53/udp", "80/tcp", "92/tcp", "93/tcp"]
    for wrong in ("x:80", "80:", "80:x"):
        with pytest.raises(InvalidArgument, match="Invalid containerPort"):
            after(f"EXPOSE {wrong}")


def test_work_directories_are_joined() -> None:
    assert after("WORKDIR /a\nENV d=b\nWORKDIR $d/./c\nWORKDIR ..")[0]["WorkingDir"] == "/a/b"


def test_arguments_win_over_defaults_and_lose_to_the_environment() -> None:
    assert after("ARG v=1\nENV w=$v", v="9")[0]["Env"] == ["w=9"]
    assert after("ARG v=1\nENV w=$v")[0]["Env"] == ["w=1"]
    assert after("ENV v=e\nARG v=1\nENV w=$v", v="9")[0]["Env"] == ["v=e", "w=e"]
    assert after("ENV w=$v", v="9")[0]["Env"] == ["w="], "an argument nobody declared"


def test_an_argument_without_a_value_keeps_that_of_the_stage_below() -> None:
    below = State(default_settings(), BuildArguments({}), last_wins=True)
    evaluate(parse("ARG V=1.2").instructions[0], below)
    stage = State(default_settings(), below.args.for_stage(below.args), last_wins=True, covered=set(below.covered))
    for text, value in (("ARG V", "1.2"), ("ENV V=2", "2"), ("ARG V", "2"), ("ARG V=3", "3"), ("ARG V", "3")):
        stage.config, _ = evaluate(parse(text).instructions[0], stage)
        assert stage.expand("$V") == value


@pytest.mark.parametrize(("buildkit", "value"), [(True, "1"), (False, "")])
def test_an_argument_can_use_one_of_its_own_line(buildkit: bool, value: str) -> None:
    state = State(default_settings(), BuildArguments({}), last_wins=buildkit)
    evaluate(parse("ARG A=1 B=$A").instructions[0], state)
    assert state.expand("$B") == value


def test_the_global_default_of_a_proxy_reaches_only_a_stage_that_declares_it() -> None:
    arguments = BuildArguments({})
    arguments.declare_meta("http_proxy=http://user:secret@proxy", "\\")
    stage = arguments.for_stage()
    assert stage.visible_to_steps({}) == {}
    stage.declare("http_proxy", None)
    assert stage.visible_to_steps({}) == {"http_proxy": "http://user:secret@proxy"}


def test_arguments_before_the_first_stage() -> None:
    arguments = BuildArguments({"given": "g", "unknown": "u", "http_proxy": "p"})
    arguments.declare_meta("V=1", "\\")
    assert arguments.expand_meta("$V $http_proxy") == "1 p"
    arguments = arguments.for_stage()
    assert arguments.visible_to_steps({}) == {"http_proxy": "p"}, "a stage sees only what it declares"
    arguments.declare("V", None)
    arguments.declare("given", None)
    assert arguments.visible_to_steps({}) == {"V": "1", "given": "g", "http_proxy": "p"}
    assert arguments.proxies() == {"HTTP_PROXY": "p", "http_proxy": "p"}
    assert not arguments.is_in_history("http_proxy")
    assert arguments.unused_names() == ["unknown"]
    assert "V" not in arguments.for_stage().visible_to_steps({})
    assert arguments.for_stage(arguments).visible_to_steps({})["V"] == "1", "of the stage that it stands on"


def test_predefined_build_arguments() -> None:
    known = automatic_arguments(Platform("linux", "amd64"), Platform("linux", "arm", "v7"), "")
    arguments = BuildArguments({"TARGETOS": "mine"}, known)
    assert arguments.meta_value("TARGETPLATFORM") == "linux/arm/v7"
    stage = arguments.for_stage()
    assert stage.visible_to_steps({}) == {}
    for name in ("TARGETOS", "TARGETVARIANT", "BUILDARCH", "TARGETSTAGE"):
        stage.declare(name, None)
    wanted = {"TARGETOS": "mine", "TARGETVARIANT": "v7", "BUILDARCH": "amd64", "TARGETSTAGE": "default"}
    assert stage.visible_to_steps({}) == wanted
    assert stage.unused_names() == []


@pytest.mark.parametrize(
    ("text", "command", "file"),
    [
        ("RUN <<EOF\na\n  b\nEOF", ["/bin/sh", "-c", "a\n  b\n"], ""),
        ("RUN <<-EOF\n\ta\n\tEOF", ["/bin/sh", "-c", "a\n"], ""),
        ("RUN cat <<A - <<B\n1\nA\n2\nB", ["/bin/sh", "-c", "cat <<A - <<B\n1\nA\n2\nB"], ""),
        ("RUN <<EOF cat\n1\nEOF", ["/bin/sh", "-c", "<<EOF cat\n1\nEOF"], ""),
        ("RUN <<EOF\n#!/bin/cat\nEOF", ["/bin/sh", "-c", "/dev/pipes/script"], "#!/bin/cat\n"),
        ('RUN ["a", "b"]', ["a", "b"], ""),
    ],
)
def test_a_run_instruction_gives_its_command_and_script_file(text: str, command: list[str], file: str) -> None:
    found = script_of(parse(text).instructions[0], default_settings())
    assert (found.command, found.file) == (command, file)


def test_a_health_check_after_a_tab() -> None:
    config, _ = after('HEALTHCHECK CMD\tcurl -f x\nHEALTHCHECK CMD \t["a"]')
    assert config["Healthcheck"]["Test"] == ["CMD", "a"]
    assert after("HEALTHCHECK CMD\tcurl\t-f x")[0]["Healthcheck"]["Test"] == ["CMD-SHELL", "curl\t-f x"]


def test_a_health_check_inherits_the_fields_that_it_omits() -> None:
    config, _ = after("HEALTHCHECK --interval=5s --retries=2 CMD a\nHEALTHCHECK --interval=7s CMD b")
    assert config["Healthcheck"] == {"Test": ["CMD-SHELL", "b"], "Interval": 7_000_000_000, "Retries": 2}


@pytest.mark.parametrize(
    ("text", "told"),
    [("EXPOSE x", "Invalid containerPort: x"), ("EXPOSE 80/x", "Invalid proto: x"), ("STOPSIGNAL NO", "invalid signal"),
     ("VOLUME $none", "can not be an empty string")],
)  # fmt: skip
def test_invalid_instruction_values_are_refused(text: str, told: str) -> None:
    with pytest.raises(InvalidArgument, match=told):
        after(text)


def test_commit_changes_allow_only_some_instructions() -> None:
    assert apply_changes({"Env": ["A=1"]}, ["ENV B=$A", "CMD x"]) == {
        "Env": ["A=1", "B=1"],
        "Cmd": ["/bin/sh", "-c", "x"],
    }
    assert apply_changes({"Env": None}, [" "]) == {"Env": None}
    with pytest.raises(InvalidArgument, match="COPY is not a valid change command"):
        apply_changes({}, ["COPY a b"])


def _index(*images: tuple[str, str, dict[str, Any], str]) -> Index:
    index = Index()
    for image, parent, container_config, created in images:
        config = ImageConfig(created=created, container_config=container_config, history=[HistoryEntry()])
        index.put_image(ImageRecord(id=image, parent=parent, built=image != "brought"), config)
    return index


def test_the_cache_finds_the_newest_of_the_same_step() -> None:
    step = {"Cmd": ["x"], "Env": ["A=1"], "Labels": None, "Hostname": "one"}
    index = _index(
        ("old", "base", step, "2020-01-01T00:00:00Z"),
        ("new", "base", step | {"Hostname": "two"}, "2021-01-01T00:00:00Z"),
        ("other", "base", step | {"Env": ["A=2"]}, "2022-01-01T00:00:00Z"),
        ("elsewhere", "another", step, "2023-01-01T00:00:00Z"),
        ("brought", "base", step, "2024-01-01T00:00:00Z"),
    )
    assert find_cached(index, "base", {"Cmd": ["x"], "Env": ["A=1"], "Image": "base"}) == "new"
    for key, value in (("Cmd", ["y"]), ("Env", []), ("User", "me"), ("Shell", ["sh"]), ("WorkingDir", "/w"),
                       ("Healthcheck", {"Test": ["NONE"]}), ("StopSignal", "9"), ("OnBuild", ["RUN x"])):  # fmt: skip
        assert find_cached(index, "base", step | {key: value}) is None, key


@pytest.mark.parametrize(
    ("text", "ns", "shown"),
    [("5s", 5_000_000_000, "5s"), ("1h0m0.5s", 3_600_500_000_000, "1h0m0.5s"), ("300ms", 300_000_000, "300ms"),
     ("1.5m", 90_000_000_000, "1m30s"), ("0", 0, "0s"), ("2us", 2_000, "2µs")],
)  # fmt: skip
def test_durations_are_parsed_and_formatted(text: str, ns: int, shown: str) -> None:
    assert parse_duration(text) == ns
    assert format_duration(ns) == shown


@pytest.mark.parametrize("text", ["", "5", "s", "1s2", "-", "1 s"])
def test_invalid_durations_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match="invalid duration"):
        parse_duration(text)


def test_characters_are_quoted_like_go_runes() -> None:
    assert [format_rune(number) for number in (0, 3, 10, 48, 127)] == [r"'\x00'", r"'\x03'", r"'\n'", "'0'", r"'\x7f'"]


@pytest.mark.parametrize(
    ("lines", "left_out", "kept"),
    [
        (["*.log", "# c", ""], ["a.log"], ["d/a.log", "# c"]),
        (["**/*.log", "!keep.log"], ["a.log", "d/e/a.log"], ["keep.log", "x"]),
        (["build/", "!build/keep"], ["build", "build/x"], ["build/keep", "rebuild"]),
        (["/a?c"], ["abc"], ["ac", "d/abc"]), (["[ab]"], ["a"], ["c"]),
        (["Dockerfile", ".dockerignore"], ["Dockerfile", ".dockerignore"], ["x"]),
    ],
)  # fmt: skip
def test_dockerignore_patterns_exclude_paths(lines: list[str], left_out: list[str], kept: list[str]) -> None:
    ignored = Ignored(lines)
    assert [path for path in left_out if not ignored(path)] == []
    assert [path for path in kept if ignored(path)] == []


def test_file_name_patterns_match() -> None:
    assert component_matcher("f*.[ch]")("foo.c")
    assert not component_matcher("f*")("d/f")
    assert component_matcher(r"\*")("*")
    assert component_matcher("ä b-#&~\t*")("ä b-#&~\t\udcff")
    assert not component_matcher("*a" * 20 + "b")("a" * 200), "without backtracking"
    with pytest.raises(InvalidArgument, match="syntax error in pattern"):
        component_matcher("[a")
