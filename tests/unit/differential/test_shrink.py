"""Sequences are cut down to the fewest commands and flags that still show a difference."""

from tests.differential.generator.sequence import Command, Sequence
from tests.differential.generator.shrink import cut


def command(name: str, *flags: str) -> Command:
    return Command((name,), tuple((flag,) for flag in flags))


WHOLE = tuple(command(name, "--x", "--y", "--z") for name in "abcdefgh")


def test_shrinking_leaves_one_command_without_flags() -> None:
    assert cut(WHOLE, lambda part: any(step.verb == ("f",) for step in part)) == (command("f"),)


def test_commands_far_apart_stay_in_their_order_with_the_flags_that_count() -> None:
    def shows(part: Sequence) -> bool:
        flags = {step.verb[0]: {flag[0] for flag in step.flags} for step in part}
        return "a" in flags and {"--x", "--z"} <= flags.get("h", set())

    assert cut(WHOLE, shows) == (command("a"), command("h", "--x", "--z"))


def test_a_minimal_scenario_is_not_shrunk() -> None:
    assert cut(WHOLE[:2], lambda part: part == WHOLE[:2]) == WHOLE[:2]


def test_shrinking_needs_few_attempts() -> None:
    tries = 0

    def shows(part: Sequence) -> bool:
        nonlocal tries
        tries += 1
        return any(step.verb == ("b",) for step in part)

    cut(tuple(command(name) for name in "abcdefghijkl"), shows)
    assert tries <= 16
