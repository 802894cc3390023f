"""The output of the daily commands is that of the files in tests/transcripts/commands."""

from tests.simulation.system import transcripts
from tests.simulation.system.processes import play


def test_the_daily_commands_print_their_transcripts():
    done = play(transcripts, "")
    assert done.returncode == 0, done.stdout + done.stderr
