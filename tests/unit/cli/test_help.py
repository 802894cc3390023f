"""Help, suggestions for typos, and completion."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from cli.commands import COMMANDS
from cli.main import main

SHOAL, SHOALD = (Path(sys.executable).with_name(name) for name in ("shoal", "shoald"))


def test_the_daemon_names_shoal_for_commands() -> None:
    usage = subprocess.check_output([SHOALD, "--help"], text=True)
    assert "run shoal" in " ".join(usage.split())
    assert "--data-root" in usage
    done = subprocess.run([SHOALD, "deploy", "shop"], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.endswith("Run shoal deploy\n")) == (2, True)


@pytest.mark.parametrize("name", sorted(COMMANDS))
def test_each_command_has_help_of_its_own(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as done:
        main([name, "--help"])
    assert done.value.code == 0
    assert f"shoal {name}" in capsys.readouterr().out


def test_help_tolerates_a_closed_output_pipe() -> None:
    """As `shoald --help | head` does."""
    reader, writer = os.pipe()
    os.close(reader)
    ask = [sys.executable, "-c", "from daemon.main import main; main(['--help'])"]
    done = subprocess.run(ask, stdout=writer, stderr=subprocess.PIPE, check=False)
    os.close(writer)
    assert done.stderr == b""


def parsers():
    for command in COMMANDS.values():
        parser = command.parser()
        yield from (parser, *parser.subcommands.values())


def test_every_command_has_examples_that_it_accepts():
    for parser in parsers():
        assert parser.examples, parser.prog
        for example in parser.examples:
            words = shlex.split(re.split(r" >| -- ", example)[0])
            parser.parse(words[len(parser.prog.split()) :])


def test_the_help_fits_one_screen_and_loads_no_command():
    code = "import sys; from cli.main import main; main(['--help']); print(*sys.modules, file=sys.stderr)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    lines = done.stdout.splitlines()
    assert len(lines) <= 50
    assert max(map(len, lines)) <= 80
    assert not {"asyncio", "msgspec", "ssl", "daemon", "cli.swarm"} & set(done.stderr.split())


@pytest.mark.parametrize(
    ("words", "meant"),
    [("stauts", "status"), ("volume restor", "restore"), ("status --jsno", "--json"), ("ca rotat", "rotate")],
)
def test_a_typo_gets_a_suggestion(words, meant):
    done = subprocess.run([SHOAL, *words.split()], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (2, "")
    assert f"Did you mean {meant}?" in done.stderr
    assert len(done.stderr.splitlines()) == 2


@pytest.mark.parametrize(
    ("line", "completed"),
    [
        ("stat", "stats status"),
        ("volume back", "backup backups"),
        ("volume restore db --repl", "--replace"),
        ("-H ssh://a:22 ca ro", "rotate"),
        ("completion ", "bash zsh"),
        ("exec web -- l", ""),
    ],
)
def test_bash_completes_commands_and_options(line, completed):
    script = f'eval "$({SHOAL} completion bash)"; COMP_LINE="shoal {line}"; COMP_POINT=${{#COMP_LINE}}; _shoal {SHOAL}'
    assert subprocess.check_output(["bash", "-c", script + '; echo "${COMPREPLY[*]}"'], text=True).strip() == completed


def test_swarm_commands_load_nothing_that_only_linux_has():
    """Also with late imports, which the import contract cannot tell from others."""
    code = """
import importlib, os, pkgutil, select, socket, sys
for module, names in ((os, "pidfd_open memfd_create O_PATH O_TMPFILE getxattr setxattr sched_getaffinity pipe2"),
                      (select, "epoll"), (socket, "AF_NETLINK AF_PACKET SO_PEERCRED SO_MARK")):
    for name in names.split():
        vars(module).pop(name, None)
import api.client, cli.main, cli.completion, cli.swarm
for package in (api.client, cli.swarm):
    for found in pkgutil.walk_packages(package.__path__, package.__name__ + "."):
        if found.name != "api.client.aio":
            importlib.import_module(found.name)
print(*sys.modules)
"""
    loaded = set(subprocess.check_output([sys.executable, "-c", code], text=True).split())
    assert not loaded & {"ctypes", "uvloop", "grpc", "daemon", "worker", "manager", "cli.host", "base.libc"}


def test_the_help_of_deploy_has_the_usual_flags_before_the_overrides():
    usual, overrides = COMMANDS["deploy"].parser().format_help().partition("\noptions:")[2].split("\noverrides")
    assert all(flag in usual for flag in ("--file", "--dry-run", "--prune", "--context"))
    assert "--allow-" not in usual
    assert "--allow-empty-volumes" in overrides
