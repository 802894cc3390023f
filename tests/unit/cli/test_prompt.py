"""Who counts as a person who has typed the command, with real terminals and shells."""

from __future__ import annotations

import shlex
import shutil
import sys

import pytest

from tests.support.typed import run_on_terminal, type_command

WORDS = [sys.executable, "-c", "from cli import prompt; print('typed:', prompt.is_typed_by_person())"]
LINE = shlex.join(WORDS)
LINES = {
    "typed": (LINE, True),
    "before a pipe": (f"{LINE} | cat", True),
    "in a script": (shlex.join(["sh", "-c", f"{LINE}; true"]), False),
    "in the background": (f"{LINE} & wait", False),
    "without input": (f"{LINE} </dev/null", False),
    "in another session": (f"setsid -w {LINE}", False),
}


@pytest.mark.parametrize("case", LINES)
def test_only_the_foreground_command_of_a_shell_is_typed(case):
    line, expected = LINES[case]
    assert f"typed: {expected}" in type_command(line)


def test_a_command_to_which_an_init_gives_the_terminal_is_not_typed():
    """As under `docker run -t --init`. sudo does the same for the commands of a script."""
    tini = shutil.which("tini")
    if tini is None:
        pytest.skip("needs tini")
    assert "typed: False" in run_on_terminal([tini, "-s", "--", *WORDS])


def test_the_leader_of_a_session_is_not_typed():
    assert "typed: False" in run_on_terminal(WORDS)
