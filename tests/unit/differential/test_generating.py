"""The generator of sequences: flags from the CLI's help, the same sequence for the same seed, steps for a shell."""

import json
import subprocess
from random import Random

import pytest

from tests.differential.generator.__main__ import longest
from tests.differential.generator.dockerfiles import GRAMMAR, Drawer
from tests.differential.generator.dockerfiles import read as grammar
from tests.differential.generator.flags import Flag, flags
from tests.differential.generator.generate import ASKED, generate
from tests.differential.generator.requests import Request
from tests.differential.generator.sequence import Command, quote_word
from tests.differential.generator.snapshot import events, parse_look_output, untold
from tests.differential.generator.values import candidate_values, read
from worker.engine.builder.dockerfile.parser import INSTRUCTIONS


def test_a_seed_draws_the_same_dockerfile() -> None:
    choices = grammar(GRAMMAR.read_text())
    drawn = [Drawer(Random(seed), choices).dockerfile() for seed in (*range(300), *range(300))]
    assert drawn[:300] == drawn[300:]
    words = {line.partition(" ")[0] for lines in drawn for line in lines}
    assert words >= INSTRUCTIONS
    old = [line for seed in range(300) for line in Drawer(Random(seed), choices, classic=True).dockerfile()]
    assert not any("<<" in line or "--mount" in line for line in old)


HELP = """
Usage:  docker run [OPTIONS] IMAGE [COMMAND] [ARG...]

Options:
      --blkio-weight uint16              Block IO (relative weight),
                                         between 10 and 1000, or --0 to
                                         disable (default 0)
  -d, --detach                           Run container in background
      --health-start-interval duration   Time between running the check
      --help                             Print usage
      --ip6 string                       IPv6 address
      --rm                               Remove it
"""
KNOWN = {name: (*flags(HELP), Flag("label", "list"), Flag("memory", "bytes")) for name in ASKED}


def test_the_flags_of_a_command_are_read_from_its_help() -> None:
    assert flags(HELP) == (
        Flag("blkio-weight", "uint16"),
        Flag("detach", ""),
        Flag("health-start-interval", "duration"),
        Flag("ip6", "string"),
        Flag("rm", ""),
    )


def test_a_seed_has_one_sequence_of_three_to_twelve_commands() -> None:
    drawn = [generate(seed, KNOWN) for seed in range(300)]
    assert drawn == [generate(seed, KNOWN) for seed in range(300)]
    assert {len(sequence) for sequence in drawn} == set(range(3, 13))
    assert len(set(drawn)) == 300


def test_every_kind_of_object_is_there_and_containers_that_stay_run_in_the_background() -> None:
    commands = [command for seed in range(300) for command in generate(seed, KNOWN)]
    assert {"run", "create", "exec", "network", "volume", "commit", "tag", "images", "events", "inspect"} <= {
        command.verb[0] for command in commands
    }
    assert not [command for command in commands if "{c}" in str(command) or "{s}" in str(command)], (
        "names are filled in"
    )
    for command in commands:
        if command.verb[0] == "run":
            assert ("-d" in command.verb) == (command.rest[-2:] == ("sleep", "1000"))


def test_requests_have_bodies_of_json_also_with_the_text_of_a_script() -> None:
    made = [generate(seed, KNOWN, ("request", "ask")) for seed in range(100)]
    assert made == [generate(seed, KNOWN, ("request", "ask")) for seed in range(100)]
    requests = [step for sequence in made for step in sequence if isinstance(step, Request)]
    bodies = [request.filled({"N": "gen", "LOOK": 'echo "a\tb"\n'})[2] for request in requests if request.flags]
    assert len({json.loads(body).get("Name", "") for body in bodies}) > 5
    assert any('echo \\"a' in body for body in bodies)
    assert {request.verb[0] for request in requests} == {"GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS"}


def test_values_are_words_of_a_shell_and_some_flags_are_never_drawn() -> None:
    assert read("# x\n=== run\nlabel: a=1 'two words' ''\n=== never\nhelp: asks\n") == {
        "run": {"label": ("a=1", "two words", "")},
        "never": {"help": ("asks",)},
    }
    assert candidate_values("run", Flag("detach", "")) == ((), ())
    assert candidate_values("run", Flag("rm", "")) == (("",), ())
    usual, odd = candidate_values("update", Flag("restart", "string"))
    assert "always" in usual
    assert "nope" in odd
    assert "|" not in usual + odd
    assert candidate_values("exec", Flag("user", "string")) == candidate_values("run", Flag("user", "string"))
    assert "16m" in candidate_values("run", Flag("new-limit", "bytes"))[0]


@pytest.mark.parametrize("word", ["plain", "two words", 'a "quoted" word', "back\\slash `tick`", "$HOME $$", "é", ""])
def test_a_shell_reads_each_word_as_it_is(word: str) -> None:
    assert subprocess.check_output(["bash", "-c", f"printf %s {quote_word(word)}"], text=True) == word


def test_names_of_the_run_are_filled_in_and_nothing_else_is() -> None:
    command = Command(("run",), (("--label", "a=$N $X"),), ("$N-c", "$DIR/x"))
    assert str(command) == 'docker run --label "a=$N \\$X" $N-c $DIR/x'
    values = {"N": "tag", "DIR": "/d", "LOOK": "echo"}
    assert command.filled(values) == ["run", "--label", "a=tag $X", "tag-c", "/d/x"]
    told = subprocess.check_output(
        ["bash", "-c", f"docker() {{ printf '%s\\n' \"$@\"; }}; {command}"], text=True, env=values
    )
    assert told.splitlines() == command.filled(values), "a shell reads the command as it was played"


def test_container_probe_output_is_parsed_by_topic_and_name() -> None:
    text = "== mounts\n/\trw  overlay\n/data\tro\r\n/data\trw\n== links\n"
    assert parse_look_output(text) == {"mounts": {"/": "rw overlay", "/data": ["ro", "rw"]}, "links": {}}


def test_the_links_of_other_containers_are_left_out_of_the_hosts_network() -> None:
    text = "== routes\nfe80::/64\tdev eth0\nfe80::/64\tdev vethc5aad01\nfe80::/64\tdev svb6fc75829811 metric 256\n"
    assert parse_look_output(text) == {"routes": {"fe80::/64": "dev eth0"}}


def test_a_hardware_address_is_compared_where_it_was_asked_for() -> None:
    text = "== links\neth0\tlink/ether 6e:01:02:03:04:05 brd x\neth1\tlink/ether 92:d0:c6:0a:29:33 brd x\n"
    assert parse_look_output(text) == {
        "links": {"eth0": "link/ether (chosen) brd x", "eth1": "link/ether 92:d0:c6:0a:29:33 brd x"}
    }


def test_events_are_reported_by_object_without_their_times() -> None:
    actor = {"ID": "1", "Attributes": {"name": "c", "image": "i", "execDuration": "3"}}
    told = [{"Type": "container", "Action": "die", "Actor": actor, "time": number} for number in (1, 2)]
    assert events(told) == {"container c die": ["image=i", "image=i"]}


def test_unnamed_volumes_are_reported_by_how_they_are_mounted() -> None:
    """Not by the identities of their containers."""
    mounts = [{"container": "b" * 64, "rw": "false"}, {"container": "a" * 64, "rw": "true"}]
    told = [{"Type": "volume", "Action": "mount", "Actor": {"ID": "c" * 64, "Attributes": mount}} for mount in mounts]
    (found,) = events(told).values()
    assert [text[-5:] for text in found] == ["false", "=true"]


def test_a_container_that_could_not_be_made_has_no_end() -> None:
    told = [
        {"Type": "container", "Action": action, "Actor": {"ID": number, "Attributes": {"name": "c"}}}
        for action, number in (("destroy", "1"), ("create", "2"), ("destroy", "2"))
    ]
    assert events(told) == {"container c create": [""], "container c destroy": [""]}


@pytest.mark.parametrize("signals", [("15", "9"), ("15",)])
def test_whether_a_stop_without_a_timeout_had_to_kill_is_chance(signals: tuple[str, ...]) -> None:
    told = [
        {"Type": "container", "Action": "kill", "Actor": {"ID": "1", "Attributes": {"name": "c", "signal": signal}}}
        for signal in signals
    ]
    assert events(told) == {"container c kill": ["signal=15"]}


def test_the_longest_range_without_a_difference() -> None:
    assert longest(range(10, 20), []) == range(10, 20)
    assert longest(range(10, 20), [17, 12]) == range(13, 17)
    assert not longest(range(10, 11), [10])


def test_an_end_is_missing_after_the_last_start_alone() -> None:
    told = [{"Actor": {"ID": name}, "Action": action} for name, action in (
        ("a", "start"), ("a", "die"), ("a", "start"), ("b", "start"), ("b", "die"), ("b", "destroy"), ("c", "create"),
    )]  # fmt: skip
    assert untold(told, ["a", "b", "c"]) == ["a"]
    assert untold(told, ["b", "c"]) == []
