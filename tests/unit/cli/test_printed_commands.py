"""Each `shoal` command in a message or in the manual is one that the real parser accepts."""

import ast
import contextlib
import functools
import io
import re
from typing import NamedTuple

import pytest

from base.hints import FOR_ADMINISTRATOR, ROOT_PROGRAMS, with_sudo
from cli import output
from cli.commands import COMMANDS
from cli.main import place_target
from lab.paths import ROOT
from tests.wirenames.source import PACKAGES

VALUE = "1"
"""In place of each part of a message that is known only when it is printed."""
START = re.compile(r"(?<![\w./=-])shoal (?=[a-z])")
IS_ORDER = re.compile(r"(?i)\b(run|run:|run there:|use|with|see|try|then|or|and|Hint:) (sudo )?[`']?$")
ARGUMENT = re.compile(r"-|[A-Z]+\b|\d|\S*[=/@-]|all$")
"""Any other word continues the sentence."""
WITHOUT_ARGUMENTS = ("the following arguments are required", "expected one argument")
HOST_COMMANDS = "|".join(name for name, command in COMMANDS.items() if command.is_for_this_host)
NEEDS_ROOT = re.compile(
    rf"(?<![\w./=-])(?<!sudo )(shoal ({HOST_COMMANDS})\b|"
    rf"({'|'.join(ROOT_PROGRAMS)}) (-\w|--\w|(?:install|allow|start|restart|disable|unmask|insert)\b))"
)
RUN_AS_ROOT = (
    "cli/swarm/nodes/",
    "api/rules/wording/descriptions.py",
    "cli/host/closingports.py",
    "api/rules/network/iptables.py",
    "worker/engine/networks/firewall/hints.py",
)
"""These have scripts that Shoal itself runs as root, commands to which their printer adds sudo, or the texts of
earlier releases."""


class Text(NamedTuple):
    place: str
    text: str


@functools.cache
def list_messages():
    texts = []
    for path in (path for package in PACKAGES for path in (ROOT / package).rglob("*.py")):
        source = path.read_text()
        if "shoal " not in source and not NEEDS_ROOT.search(source):
            continue
        nodes = list(ast.walk(ast.parse(source)))
        skipped = {id(node.value) for node in nodes if isinstance(node, ast.Expr)}
        skipped |= {id(part) for node in nodes if isinstance(node, ast.JoinedStr) for part in node.values}
        for node in (
            node for node in nodes if isinstance(node, ast.Constant | ast.JoinedStr) and id(node) not in skipped
        ):
            parts = [getattr(part, "value", None) for part in getattr(node, "values", [node])]
            text = "".join(part if isinstance(part, str) else VALUE for part in parts)
            texts.append(Text(f"{path.relative_to(ROOT)}:{node.lineno}", re.sub(r"\{\w+\}", VALUE, text)))
    for path in (ROOT / "daemon/ui/static").glob("*.js"):
        for text in re.findall(r'"[^"\n]*"|`[^`\n]*`', re.sub(r"(?ms)^ *(//.*?$|/\*.*?\*/)", "", path.read_text())):
            texts.append(Text(str(path.relative_to(ROOT)), re.sub(r"\$\{.*?\}", VALUE, text[1:-1])))
    return texts


@functools.cache
def parser_of(name):
    return COMMANDS[name].parser()


def find_error(words, *, is_whole):
    """`is_whole`: the user is to type it. Otherwise it may only name a command or a flag."""
    name, *arguments = words
    if name == "help":
        return ""
    if name not in COMMANDS:
        return "unknown command"
    arguments = [word for word in arguments if not word.startswith("--allow-empty-volumes=")]  # see `dataplan.parse`
    if name in ("exec", "run") and "--" in arguments:
        arguments = arguments[: arguments.index("--")]
    errors = io.StringIO()
    if COMMANDS[name].takes_target and not {"-H", "--context"} & {*arguments}:
        arguments = place_target(COMMANDS[name], ["--context=prod"], arguments)
    with contextlib.redirect_stderr(errors), contextlib.redirect_stdout(io.StringIO()), contextlib.suppress(SystemExit):
        parser_of(name).parse(arguments)
    error = errors.getvalue().partition("\n")[0]
    return "" if not is_whole and any(text in error for text in WITHOUT_ARGUMENTS) else error


def read_command(text):
    """Returns the words of the command with which a part of a sentence begins."""
    name, *rest = re.split(r"[,;\n|`'()]|[.:](?: |$)| &&| >", text)[0].split()
    words = [name]
    if rest and name in COMMANDS and rest[0] in parser_of(name).subcommands:
        words.append(rest.pop(0))
    while rest and (ARGUMENT.match(rest[0]) or "--" in words):
        words.append(rest.pop(0))
    return words


def check_message(text):
    for match in START.finditer(text):
        words, is_order = read_command(text[match.end() :]), bool(IS_ORDER.search(text[: match.start()]))
        is_command = words[0] in COMMANDS or is_order
        if is_command and (error := find_error(words, is_whole=is_order or bool(words[2:]))):
            yield f"shoal {' '.join(words)}: {error}"


def test_the_parser_accepts_each_command_of_a_message():
    messages = [message for message in list_messages() if START.search(message.text)]
    assert len(messages) > 300
    errors = [f"{place}: {error}" for place, text in messages for error in check_message(text)]
    assert not errors, "\n".join(errors)


@pytest.mark.parametrize(
    "message", ["run shoal site restore again", "see shoal stauts", "shoal logs 1 --before 1 shows it"]
)
def test_a_wrong_command_is_found(message):
    assert list(check_message(message))


def list_manual_commands(text):
    """Yields the words, and whether they are from a block of code."""
    for index, part in enumerate(re.split(r"(?m)^ *```.*\n", text)):
        if index % 2:
            commands = re.findall(
                r"(?m)(?:^ *|\$ |\$\(|\| |&& |sudo |run: )shoal (?!is |has )(.*)", part.replace("\\\n", " ")
            )
        else:
            commands = re.findall(r"`(?:sudo )?shoal ([^`]+)`", part)
        for command in commands:
            unquoted = re.sub(r"""'[^']*'?|"[^"]*"?""", VALUE, command)
            words = re.split(r" \d?[<>|&]|\$\(|[;)]| #|\.\.\.|…", unquoted)[0].split()
            words = words[2:] if words[:1] in (["-H"], ["--context"]) else words
            if words and words[0][0].islower():
                yield [VALUE if re.fullmatch(r"[A-Z]+|\$.*", word) else word for word in words], bool(index % 2)


def test_the_parser_accepts_each_command_of_the_manual():
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md"), *(ROOT / "examples").rglob("*.md")]
    commands = [
        (page.relative_to(ROOT), *command)
        for page in pages
        if page.name != "commands.md"  # it is made from the parsers, whose examples `test_help.py` tries
        for command in list_manual_commands(page.read_text())
    ]
    assert len(commands) > 500
    errors = [
        f"{page}: shoal {' '.join(words)}: {error}"
        for page, words, is_whole in commands
        if (error := find_error(words, is_whole=is_whole))
    ]
    assert not errors, "\n".join(errors)


def test_a_command_for_a_host_has_sudo():
    found = [
        f"{place}: {text[max(match.start() - 20, 0) : match.end() + 20]!r}"
        for place, text in list_messages()
        if not place.startswith(RUN_AS_ROOT)
        for match in NEEDS_ROOT.finditer(text)
        if IS_ORDER.search(text[: match.start()]) or not match[0].startswith("shoal")
    ]
    assert not found, "\n".join(found)


@pytest.fixture
def on_prod(monkeypatch):
    monkeypatch.setattr(output, "target_flag", ["--context", "prod"])
    monkeypatch.setattr(output, "logins_as_root", set())


@pytest.mark.usefixtures("on_prod")
def test_each_command_for_a_swarm_gets_the_target_and_no_other_does():
    for name, command in COMMANDS.items():
        parsers = parser_of(name), *parser_of(name).subcommands.values()
        has_flag = any("--context" in parser._option_string_actions for parser in parsers)
        assert command.takes_target == has_flag, name
        assert ("prod" in output.with_target(f"run shoal {name}")) == has_flag, name
    for text in (f"denied. {FOR_ADMINISTRATOR}shoal access allow ci exec", "run there: sudo shoal open"):
        assert output.with_target(text) == text


@pytest.mark.usefixtures("on_prod")
def test_only_root_gets_no_sudo():
    hint = f"ann cannot use sudo on a. Run {with_sudo('ufw allow 80 && shoal doctor')}"
    output.logins_as_root.add(True)
    assert output.with_target(hint) == "ann cannot use sudo on a. Run ufw allow 80 && shoal doctor"
    output.logins_as_root.add(False)
    assert output.with_target(hint) == "ann cannot use sudo on a. Run sudo ufw allow 80 && sudo shoal doctor"
