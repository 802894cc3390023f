"""`shoal COMMAND`: finds the command, runs it, and prints its result or error."""

import contextlib
import io
import os
import sys
from collections.abc import Sequence

from api.errors import NotSupported, ShoalError
from cli import output
from cli.commands import COMMANDS, GROUPS, Command
lazy from api.client.target import resolve
lazy from cli import dockerhints
lazy from cli.completion import complete
lazy from cli.parser import suggest_similar
lazy from cli.swarm.stacks.suspension import start_with_file
lazy from daemon.version import with_commit

HELP = ("-h", "--help")
TARGET_FLAGS = {"-H": "--host", "--host": "--host", "-c": "--context", "--context": "--context"}
USAGE_STATUS = 2
INTERRUPTED_STATUS = 130


def main(argv: Sequence[str] | None = None) -> int:
    """Returns the process's exit status."""
    words = list(sys.argv[1:] if argv is None else argv)
    output.target_flag, output.docker_flag, output.has_named_target = (), (), False
    output.logins_as_root.clear()
    if isinstance(sys.stdout, io.TextIOWrapper):  # users' text may not fit the locale's encoding
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        return _dispatch_command(words)
    except ShoalError as error:
        output.print_error(error.message)
        return 1
    except KeyboardInterrupt:
        return INTERRUPTED_STATUS


def _dispatch_command(words: list[str]) -> int:
    if words[:1] == ["__complete"]:
        target, rest = _leading_target(words[1:-1])
        if rest:
            rest = [rest[0], *target, *rest[1:]]  # a command takes the target's options after its name
        typed = words[1:][-1:]
        output.write(sys.stdout, "".join(f"{candidate}\n" for candidate in complete([*rest, *typed])))
        return 0
    target, words = _leading_target(words)
    if words[:1] == ["help"] and words[1:]:
        words = [*words[1:], "--help"]
    if not words or words[0] in (*HELP, "help"):
        output.write(sys.stdout, _format_help())
        return 0
    name, *arguments = words
    if name == "__start":  # only the web UI offers it
        output.write(sys.stdout, f"{start_with_file([*target, *arguments])}\n")
        return 0
    if name in ("-v", "--version"):
        output.print_line(f"shoal {with_commit()}")
        return 0
    if name not in COMMANDS:
        kind = "option" if name.startswith("-") else "command"
        hint = dockerhints.hint_for_command(name) or suggest_similar(name, COMMANDS)
        output.print_error(f"unknown {kind} {name}{hint}\nRun 'shoal help' for a list.")
        return USAGE_STATUS
    command = COMMANDS[name]
    if command.is_for_this_host:
        _check_host_command(name, [*target, *arguments])
        output.note_local_login()
    text = command.run(place_target(command, target, arguments))
    if text:
        has_hints = not command.returns_data and "--json" not in arguments
        output.write(sys.stdout, f"{output.with_target(text) if has_hints else text}\n")
    return 0


def place_target(command: Command, target: Sequence[str], arguments: Sequence[str]) -> list[str]:
    """Returns the words for the command's parser."""
    at = arguments.index("--") if "--" in arguments else len(arguments)
    has_subcommands = bool(target) and bool(command.parser().subcommands)
    return [*arguments[:at], *target, *arguments[at:]] if has_subcommands else [*target, *arguments]


def _leading_target(words: list[str]) -> tuple[list[str], list[str]]:
    """As for docker, `-H` and `--context` may come before the command."""
    target = []
    while words:
        flag, equals, value = words[0].partition("=")
        if flag not in TARGET_FLAGS or not (equals or words[1:]):
            break
        target.append(f"{TARGET_FLAGS[flag]}={value if equals else words[1]}")
        words = words[1 if equals else 2 :]
    return target, words


def _check_host_command(name: str, arguments: Sequence[str]) -> None:
    """A user with a remote target may believe that the command acts there."""
    if sys.platform != "linux":
        raise NotSupported(f"{name} acts on this host, and needs Linux: run it on a node")
    if not {*HELP} & {*arguments}:
        with contextlib.suppress(ShoalError):
            if not (target := resolve()).is_local:
                output.note(f"note: {name} acts on this host ({os.uname().nodename}), not on {target.name}")


def _format_help() -> str:
    lines = ["Usage: shoal COMMAND [OPTIONS]"]
    for title, commands in GROUPS.items():
        lines += ["", output.apply_style(f"{title}:", output.BOLD, sys.stdout)]
        lines += [f"  {command:<15}{entry.help}" for command, entry in commands.items()]
    lines += [
        "",
        "Commands for stacks and the swarm follow -H, --context and DOCKER_HOST, as",
        "docker does. Run 'shoal COMMAND --help' for options and examples.",
    ]
    return "\n".join(lines) + "\n"
