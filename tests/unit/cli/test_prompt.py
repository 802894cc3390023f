"""Questions on real terminals."""

import shlex
import sys

import pytest

from tests.support.typed import run_on_terminal, type_command

CODE = "import argparse, cli.consent as c; c.require(argparse.Namespace(yes=False), 'It goes.'); print('confirmed')"
WORDS = [sys.executable, "-c", CODE]
LINE = shlex.join(WORDS)


@pytest.mark.parametrize(
    "line",
    [LINE, f"{LINE} 2>/dev/null", f"{LINE} 2>&1 | tee", shlex.join(["sh", "-c", f"timeout --foreground 60 {LINE}"])],
)
def test_the_question_reaches_the_terminal(line):
    assert "It goes. Continue? [y/N] confirmed" in type_command(line, "y\n")


@pytest.mark.parametrize("answer", ["n\n", "\n", "yesterday\n", "\x04"])
def test_only_a_yes_confirms(answer):
    shown = run_on_terminal(["env", "PYTHON_COLORS=0", *WORDS], answer)  # the message is in a traceback
    assert "Cancelled: nothing was changed" in shown


def test_a_yes_from_a_pipe_does_not_confirm():
    assert "without a terminal, pass --yes" in type_command(f"yes | {LINE}")
