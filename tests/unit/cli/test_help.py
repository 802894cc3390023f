"""`shoald --help` knows everything that `shoald` takes."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from cli.commands import COMMANDS
from cli.main import main


def test_help_names_the_flags_and_the_commands(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--help"], "shoald") == 0
    told = capsys.readouterr().out
    commands = told[: told.index("--data-root")]
    assert all(f"\n  {name} " in commands for name in COMMANDS)


@pytest.mark.parametrize("name", sorted(COMMANDS))
def test_each_command_has_help_of_its_own(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as done:
        main([name, "--help"], "shoald")
    assert done.value.code == 0
    assert f"shoald {name}" in capsys.readouterr().out


def test_a_reader_may_leave_early() -> None:
    """As `shoald --help | head` does."""
    reader, writer = os.pipe()
    os.close(reader)
    ask = [sys.executable, "-c", "from daemon.main import main; main(['--help'])"]
    done = subprocess.run(ask, stdout=writer, stderr=subprocess.PIPE, check=False)
    os.close(writer)
    assert (done.returncode, done.stderr) == (0, b"")
