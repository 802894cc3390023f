"""`shoal exec SERVICE -- COMMAND`: a command in a running task, on whichever node that is."""

import argparse
import contextlib
import os
from collections.abc import Sequence
from typing import Final, NoReturn

from api.client.client import Client
from api.errors import ShoalError, Unavailable
from api.types.exec import ExecBody, ExecInspect, ExecResponse, ExecStartBody
from cli.parser import SERVICE, Parser
from cli.swarm.common import terminal
from cli.swarm.common.polling import Poll
from cli.swarm.common.services import add_task_arguments, running_task
from cli.swarm.oneoff.command import parse_variable, run_and_exit

SHELL: Final = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"]
EXIT_S: Final = 5.0
"""From the end of the output until the exit status is known."""


def main(words: Sequence[str]) -> NoReturn:
    """Exits with the command's status."""
    parser = Parser(
        "exec",
        "Run a command in a running task of a service, on any node.",
        ["web", "shop_db -- psql -U postgres", "shop_web --slot 2 -- cat /etc/hosts"],
    )
    add = parser.add_argument
    add("service", metavar=SERVICE, help="name or ID; in a project, web stands for STACK_web")
    add("command", nargs="*", help="after -- (default: a shell)")
    add("-e", "--env", action="append", default=[], help="NAME=VALUE, or NAME to pass on your own value; repeatable")
    add("-u", "--user", default="", help="instead of the service's user")
    add("-w", "--workdir", default="", help="instead of the service's working directory")
    add("-T", "--no-tty", action="store_true", help="allocate no terminal, even if input and output are one")
    add_task_arguments(parser)
    parser.add_target()
    at = words.index("--") if "--" in words else len(words)
    if "--" not in words:
        parser.advice = "Put -- before a command that has options: shoal exec db -- ls -l"
    args = parser.parse(words[:at])
    args.command += words[at + 1 :]
    run_and_exit(_exec_in_task, args)


def _exec_in_task(client: Client, args: argparse.Namespace) -> int:
    task, tty = running_task(client, args), terminal.has_terminal() and not args.no_tty
    size = list(reversed(os.get_terminal_size(terminal.STDOUT))) if tty else None
    body = ExecBody(
        cmd=args.command or SHELL,
        env=[parse_variable(assignment) for assignment in args.env],
        user=args.user,
        working_dir=args.workdir,
        tty=tty,
        console_size=size,
        attach_stdin=True,
        attach_stdout=True,
        attach_stderr=True,
    )
    path = f"/exec/task/{task.id}/{client.post(f'/containers/task/{task.id}/exec', ExecResponse, body).id}"

    def resize(rows: int, columns: int) -> bool:
        with contextlib.suppress(ShoalError):  # the command has ended
            client.request("POST", f"{path}/resize", h=rows, w=columns)
        return True

    with client.hijack(f"{path}/start", ExecStartBody(tty=tty)) as stream:
        terminal.pump(stream, terminal=tty, resize=resize)
    poll = Poll(EXIT_S, interval_s=0.05)
    while (state := client.get(f"{path}/json", ExecInspect)).running or state.exit_code is None:
        if poll.expired:
            raise Unavailable("lost the connection to the command, which may still be running")
        poll.pause()
    return state.exit_code
