"""Every way in which a program fails is one error, with the reason."""

import asyncio
import subprocess

import pytest

from base.asyncprograms import communicate
from base.programs import ProgramError, quote_last_line, run_program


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


RETRYING = ["sh", "-c", "echo first >&2; echo 'server said no' >&2; exec sleep 600"]


def is_quoted(error, name):
    """On a busy machine, the limit can end before the program has printed anything."""
    assert str(error).startswith(f"{name} did not end in ")
    return str(error).endswith(" s. Its last message: server said no")


def test_the_error_at_a_time_limit_has_the_last_message():
    for timeout_s in (0.2, 2, 20):
        with pytest.raises(ProgramError) as error:
            run_program(RETRYING, timeout_s=timeout_s)
        if is_quoted(error.value, "sh"):
            return
    pytest.fail(str(error.value))


async def test_so_has_that_of_a_program_on_the_event_loop():
    for timeout_s in (0.2, 2, 20):
        process = await asyncio.create_subprocess_exec(*RETRYING, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        with pytest.raises(ProgramError) as error:
            await communicate(process, "helper", timeout_s)
        if is_quoted(error.value, "helper"):
            return
    pytest.fail(str(error.value))


@pytest.mark.parametrize("output", [None, b"", " \n"])
def test_silence_is_not_quoted(output):
    assert quote_last_line(output) == ""
