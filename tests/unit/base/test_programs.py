"""Every way in which a program fails is one error, with the reason."""

import pytest

from base.programs import ProgramError, run_program


def test_a_program_gets_its_input_and_returns_its_output():
    assert run_program(["sh", "-c", "cat; echo warning >&2"], timeout_s=60, stdin="rules\n") == "rules\n"


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (["sh", "-c", "echo no such table >&2; exit 1"], "^no such table$"),
        (["sh", "-c", "exit 3"], "^sh exited with 3$"),
        (["/nonexistent/program"], "No such file or directory: '/nonexistent/program'"),
    ],
)
def test_a_failure_has_its_reason(command, reason):
    with pytest.raises(ProgramError, match=reason):
        run_program(command, timeout_s=60)


def test_a_program_is_ended_at_the_time_limit():
    with pytest.raises(ProgramError, match=r"^sleep did not end in 0\.05 s$"):
        run_program(["sleep", "600"], timeout_s=0.05)
