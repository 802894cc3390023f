"""Runs `docker stack` and the stack commands of `shoal` as subprocesses, against this machine's daemon."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from api.client import uiuser
from api.client.target import config_directory, docker_config
from api.errors import Cancelled, InvalidArgument, NotFound, Unavailable
from api.rules.stacks import confirmedplan
from api.types.audit import UI_USER_HEADER
from base import interpreter
from base.programs import quote_last_line

DEPLOY_S = 300.0
"""A compose file can make a command block. One that has begun its revision has the time limits of the command line."""
BEGUN_FILE = "begun"
POLL_S = 0.1
"""How soon a cancellation is noticed."""
FILE = "compose.yaml"


def docker_program() -> str:
    """Raises NotFound."""
    if (program := shutil.which("docker")) is None:
        raise NotFound("the docker CLI is needed for this, and is not in the PATH")
    return program


def explain_snap(program: str) -> str:
    """A further line for an error of this docker CLI. Empty unless it is a snap, whose commands link to `snap`."""
    path = Path(os.path.realpath(program))
    if path.name != "snap" and not path.is_relative_to("/snap"):
        return ""
    return (
        f"\n{program} is Docker's snap, which cannot read the files that Shoal gives it in /tmp. If a file is reported "
        "as missing, that is the cause: install docker-ce-cli, docker-compose-plugin and docker-buildx-plugin"
    )


def run_docker_stack(socket: Path, arguments: Sequence[str]) -> str:
    """Run `docker stack` in this directory and environment, and return its output.

    Raises InvalidArgument with the CLI's complaint, NotFound without a docker CLI, Unavailable after `DEPLOY_S`.
    """
    command = [docker_program(), "stack", *arguments]
    return _run_command(f"docker stack {arguments[0]}", command, socket, None, None, None)[0]


def has_compose(socket: Path, user: int | None, cancelled: threading.Event | None = None) -> bool:
    """Whether `run_shoal` finds the docker CLI with Compose 2 or later. Raises Unavailable, Cancelled."""
    command = _command_as_user(user, ["/usr/bin/env", "docker", "compose", "version"])
    try:
        _run_command("docker compose version", command, socket, "", user, cancelled)
    except InvalidArgument:
        return False
    return True


def run_shoal(
    socket: Path,
    words: Sequence[str],
    text: str,
    variables: Mapping[str, str],
    user: int | None,
    on_begun: Callable[[], None],
    cancelled: threading.Event,
) -> list[str]:
    """Run a stack command of `shoal`. Returns its warnings and its output, as lines.

    Args:
        text: the content of `FILE`. Its writer may be somewhere else, so the command runs in an empty directory,
            without the logins and the environment of this machine's user.
        user: the command runs as this user, who may use the socket. A compose file can name files of this machine as
            secrets and configs, and root could read them all.
        on_begun: called at the command's end if it has begun its revision.
        cancelled: another thread sets it to kill the command.

    Raises InvalidArgument with the command's complaint, Unavailable after `DEPLOY_S`, Cancelled.
    """
    if user is None:
        command = interpreter.command("cli.__main__", *words, libraries=True)
    else:
        command = interpreter.command("cli.host.deployas", user, *words, libraries=True)
    name = f"shoal {words[0].lstrip('_')}"
    output, warnings = _run_command(name, command, socket, text, user, cancelled, variables, on_begun)
    return [*warnings.splitlines(), *output.splitlines()]


def _command_as_user(user: int | None, command: list[str]) -> list[str]:
    return command if user is None else interpreter.command("base.runas", user, *command)


def _run_command(
    name: str,
    command: Sequence[str],
    socket: Path,
    text: str | None,
    user: int | None,
    cancelled: threading.Event | None,
    variables: Mapping[str, str] | None = None,
    on_begun: Callable[[], None] = lambda: None,
) -> tuple[str, str]:
    """Returns stdout and stderr. `text` is both the command's input and `FILE` in its directory."""
    with tempfile.TemporaryDirectory(prefix="shoald-stack-") as directory, open(Path(directory, FILE), "w+b") as stdin:
        stdin.write((text or "").encode())  # a file, because `communicate` cannot resume writing after a timeout
        stdin.seek(0)
        foreign = text is not None
        if user is not None:
            os.fchown(stdin.fileno(), user, user)
            os.chown(directory, user, user)
        environment = {"PATH": os.environ.get("PATH", os.defpath), "HOME": directory} if foreign else dict(os.environ)
        environment = {name: value for name, value in environment.items() if not name.startswith("DOCKER_TLS")}
        begun = Path(directory, BEGUN_FILE)
        environment[confirmedplan.BEGUN_VARIABLE] = str(begun)
        if foreign:
            if headers := uiuser.user_headers():
                environment[uiuser.VARIABLE] = headers[UI_USER_HEADER]
            _configure_docker(Path(directory, ".docker"), headers, user)
        with subprocess.Popen(
            command,
            env={**environment, **(variables or {}), "DOCKER_HOST": f"unix://{socket}", "DOCKER_CONTEXT": ""},
            cwd=directory if foreign else None,
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            errors="replace",
            start_new_session=foreign,
        ) as process:
            try:
                output, errors = _wait_for_output(process, name, cancelled, begun)
            finally:
                if foreign and process.returncode is None:
                    os.killpg(process.pid, signal.SIGKILL)  # with Compose, which may be the one that blocks
                process.kill()
                if begun.exists():
                    on_begun()
    # The writer of the file does not know this directory.
    output, errors = (text.replace(f"{directory}/", "").replace(directory, ".") for text in (output, errors))
    if process.returncode:
        raise InvalidArgument(errors.strip() or f"{name} exited with {process.returncode}")
    return output, errors


def _configure_docker(directory: Path, headers: Mapping[str, str], user: int | None) -> None:
    directory.mkdir()
    # Of the user's configuration, the command gets only the plugins. Another user could not read them.
    plugins = _list_plugin_directories() if user is None else []
    (directory / "config.json").write_text(json.dumps({"HttpHeaders": headers, "cliPluginsExtraDirs": plugins}))
    if user is not None:
        for path in (directory, directory / "config.json"):
            os.chown(path, user, user)


def _list_plugin_directories() -> list[str]:
    """Those that the docker CLI of this process's user searches before the system's."""
    extra = docker_config().get("cliPluginsExtraDirs")
    directories = [*(extra if isinstance(extra, list) else []), config_directory() / "cli-plugins"]
    return [os.path.abspath(str(directory)) for directory in directories]


def _wait_for_output(
    process: subprocess.Popen[str], name: str, cancelled: threading.Event | None, begun: Path
) -> tuple[str, str]:
    """The stdout and stderr of the process, once it has exited."""
    deadline, said = time.monotonic() + DEPLOY_S, ""
    while time.monotonic() < deadline or begun.exists():
        if cancelled is not None and cancelled.is_set():
            raise Cancelled(f"{name} was cancelled")
        try:
            return process.communicate(timeout=POLL_S)
        except subprocess.TimeoutExpired as error:
            said = quote_last_line(error.stderr or error.stdout)
    raise Unavailable(
        f"{name} did not finish within {DEPLOY_S:g} s: it may be waiting for another deployment, for a registry, "
        f"or for a file that the compose file names{said}"
    )
