"""What crun says, release by release, becomes the words and kinds that clients know.

The messages are recorded from real runs of crun 1.8.1 (Debian 12), 1.21 (Debian 13) and 1.28 (the one after).
"""

import pytest

from api.errors import Internal, InvalidArgument, NotFound, ShoalError
from worker.engine.containers.lifecycle.start import exit_code_of
from worker.engine.runtime.errors import to_docker_error
from worker.engine.runtime.monitor import last_message

NOT_FOUND, NOT_EXECUTABLE, FAILED = 127, 126, 128

COMMANDS = {
    # (command, what is told of it, exit code): messages
    ("nope", "executable file not found in $PATH", NOT_FOUND): [
        "executable file `nope` not found in $PATH: No such file or directory",
    ],
    ("/nope", "no such file or directory", NOT_FOUND): [
        "executable file `/nope` not found in $PATH: No such file or directory",
        "executable file `/nope` not found: No such file or directory",
    ],
    ("./nope", "no such file or directory", NOT_FOUND): [
        "executable file `./nope` not found in $PATH: No such file or directory",
        "executable file `/./nope` not found: No such file or directory",
    ],
    ("/plain/nope", "not a directory", NOT_FOUND): [
        "open executable: Not a directory",
        "cannot open `/plain/nope`: Not a directory",
        "open `/plain/nope`: Not a directory",
    ],
    ("/loop", "too many levels of symbolic links", FAILED): [
        "open executable: Too many levels of symbolic links",
        "cannot open `/loop`: Too many levels of symbolic links",
        "open `/loop`: Too many levels of symbolic links",
    ],
    ("/plain", "permission denied", NOT_EXECUTABLE): [
        "open executable: Permission denied",
        "the path `/plain` exists but it is not executable: Operation not permitted",
        "exec: Permission denied",
        "exec `/plain`: Permission denied",
    ],
    ("/etc", "permission denied", NOT_EXECUTABLE): [
        "open executable: Operation not permitted",
        "the path `/etc` is not a regular file: Operation not permitted",
    ],
    # Found in a directory of PATH, but no program: for dockerd's runtime it is as if it were not there.
    ("plain", "executable file not found in $PATH", NOT_FOUND): [
        "open executable: Permission denied",
        "the path `plain` exists but it is not executable: Operation not permitted",
        "the path `plain` is not a regular file: Operation not permitted",
    ],
    ("", "executable file not found in $PATH", NOT_FOUND): [
        "open executable: Operation not permitted",
        "cannot find `` in $PATH: No such file or directory",
    ],
}


@pytest.mark.parametrize("action", ["create", "exec"])
@pytest.mark.parametrize(
    ("command", "told", "code", "words"),
    [(*about, words) for about, messages in COMMANDS.items() for words in messages],
)
def test_error_for_a_command_that_cannot_run(action: str, command: str, told: str, code: int, words: str) -> None:
    error = to_docker_error(action, words, {"args": [command], "cwd": "/"})
    assert type(error) is InvalidArgument
    assert error.message == f'OCI runtime {action} failed: exec: "{command}": {told}: unknown'
    assert exit_code_of(error.message) == code


@pytest.mark.parametrize("words", ["chdir `/plain`: Not a directory", "chdir to `/plain`: Not a directory"])
def test_error_for_a_workdir_that_is_not_a_directory(words: str) -> None:
    error = to_docker_error("create", words, {"args": ["executable"], "cwd": "/plain"})
    assert type(error) is InvalidArgument
    assert error.message.endswith('chdir to cwd ("/plain") set in config.json failed: not a directory: unknown')


@pytest.mark.parametrize(
    ("words", "kind"),
    [
        ("error stat'ing file `/no/where`: No such file or directory", InvalidArgument),
        ("cannot stat `/no/where`: No such file or directory", InvalidArgument),
        ("mount `/tmp/x` to `etc`: Not a directory", InvalidArgument),
        ("mkdir `/plain/x`: Not a directory", InvalidArgument),
        (
            "error creating directory `plain/x` since `plain` exists and it is not a directory: Not a directory",
            InvalidArgument,
        ),
        (
            'runc create failed: unable to start container process: exec: "x": executable file not found in $PATH',
            InvalidArgument,
        ),
        # What is mounted may have any name.
        ("mount `/srv/cwd/chdir/executable` to `x`: Not a directory", InvalidArgument),
        ("mount `tmpfs` to `mnt`: Invalid argument", Internal),
        ("write cgroup.procs: Device or resource busy", Internal),
        ("open `/proc/self/true-story`: Input/output error", Internal),
        ("container `x` already exists", Internal),
    ],
)
def test_unrecognized_runtime_errors_keep_their_text_except_for_capitalization(
    words: str, kind: type[ShoalError]
) -> None:
    error = to_docker_error("create", words, {"args": ["true"], "cwd": "/"})
    reason = words.rfind(": ") + 2 if ": " in words else 0
    told = f"OCI runtime create failed: {words[:reason]}{words[reason].lower()}{words[reason + 1 :]}: unknown"
    assert (type(error), error.message) == (kind, told)


def test_the_docker_cli_finds_the_reason_of_a_missing_file() -> None:
    """Its exit status is 127 for these words alone."""
    error = to_docker_error("create", "open `/proc/sys/net/ipv4/nope`: No such file or directory", {"args": ["true"]})
    assert "no such file or directory" in error.message


@pytest.mark.parametrize(
    "words",
    [
        "error opening file `/run/crun/x/status`: No such file or directory",
        "container `x` does not exist: open `/run/crun/x/status`: No such file or directory",
        "the container `x` is not running",
    ],
)
def test_an_exec_in_a_container_that_went_is_not_found(words: str) -> None:
    assert type(to_docker_error("exec", words, {"args": ["true"]})) is NotFound


@pytest.mark.parametrize(
    "log",
    [
        "a warning\nthe reason: why\n",
        '{"msg":"a warning","level":"warning"}\n{"msg":"the reason: why","level":"error"}\n',
        '{\n  "msg": "a warning"\n}\n{\n  "msg": "the reason: why",\n  "level": "error"\n}\n',
    ],
)
def test_the_last_message_of_a_log_in_any_format(log: str) -> None:
    assert last_message(log) == "the reason: why"
    assert last_message("") == ""
