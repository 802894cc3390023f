"""Applies an instruction to an image's configuration. Pure. RUN, COPY, ADD and FROM do more, and are elsewhere.

A configuration is the `config` object in an image's JSON, as Docker writes it. Every function returns a new
configuration.
"""

import posixpath
import re
from collections.abc import Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument
from base.clock import parse_duration
from base.text import parse_whole_number
from worker.engine.builder.dockerfile import shell
from worker.engine.builder.dockerfile.arguments import BuildArguments
from worker.engine.builder.dockerfile.budget import VARIABLES_MAX, Budget, check_count
from worker.engine.builder.dockerfile.goformat import format_duration, format_rune, plain_list, quoted_list
from worker.engine.builder.dockerfile.heredocs import parse_opening
from worker.engine.builder.dockerfile.parser import Instruction, bad_line, trigger_of
from worker.engine.containers.config.signals import parse_signal

Config = dict[str, Any]
NOP = "#(nop) "
DEFAULT_SHELL = ["/bin/sh", "-c"]
DEFAULT_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
SCRIPT_PATH = "/dev/pipes/script"
_REPEATED_PORT_STEPS = 16
_PORT = re.compile(r"(\d{1,18})(?:-(\d{1,18}))?(?:/(\w+))?")
_ON_HOST = re.compile(r"^(?:(?:\[[^]]*\]|[\d.]+):)?(?:\d+(?:-\d+)?)?:(?=.)")
"""An address or port of the host before the container's port, which only `docker run` can use."""
_HEALTH_TIME_NS_MIN = 1_000_000
_DURATION_LENGTH_MAX = 100
_HEALTH_TIMES = {
    "interval": "Interval",
    "timeout": "Timeout",
    "start-period": "StartPeriod",
    "start-interval": "StartInterval",
}


class State(msgspec.Struct):
    """Where a stage stands."""

    config: Config
    args: BuildArguments
    image: str = ""
    """The id of the image so far; "" before the first step of a stage from scratch."""
    author: str = ""
    cmd_set: bool = False
    """This stage has its own CMD, so an ENTRYPOINT does not reset the CMD."""
    escape: str = "\\"
    notes: list[str] = msgspec.field(default_factory=list)
    """Messages for the user about this step."""
    missing: set[str] = msgspec.field(default_factory=set)
    """Undefined variables in this step."""
    last_wins: bool = False
    """An ARG after an ENV of the same name wins, as with BuildKit. In the classic builder the ENV always wins."""
    covered: set[str] = msgspec.field(default_factory=set)
    """Names of the environment that a later ARG has replaced."""
    order: dict[str, None] = msgspec.field(default_factory=dict)
    """The names of variables, the last one set at the end: the order that BuildKit gives commands."""

    placed: bool = False
    """There was a WORKDIR in this Dockerfile."""
    parsed_env: tuple[object, Mapping[str, str]] = (None, {})
    """The configuration's `Env` when it was last read, and its variables."""

    @property
    def budget(self) -> Budget:
        return self.args.budget

    def copy(self) -> State:
        """One that goes its own way."""
        return replace(
            self,
            args=self.args.for_stage(self.args),
            notes=[],
            missing=set(),
            covered=set(self.covered),
            order=dict(self.order),
        )

    def inherit_config(self, config: Config) -> None:
        """Begin with the settings of the base, and always with a PATH."""
        env = config.get("Env") or []
        has_path = any(entry.partition("=")[0] == "PATH" for entry in env)
        self.config = config if has_path else {**config, "Env": [*env, DEFAULT_PATH]}
        for name in self.env():
            self.note(name)

    def note(self, name: str) -> None:
        """A variable was set."""
        self.order.pop(name, None)
        self.order[name] = None

    def env(self) -> Mapping[str, str]:
        """The image's environment. Raises InvalidArgument beyond a limit."""
        entries = self.config.get("Env")
        if entries is not self.parsed_env[0]:  # the list is replaced, and never changed
            listed = entries or []
            check_count(len(listed), VARIABLES_MAX, "environment variables")
            self.budget.spend(len(listed) // 2 + sum(map(len, listed)) // 1024)
            self.parsed_env = (entries, dict(entry.partition("=")[::2] for entry in listed))
        return self.parsed_env[1]

    def lookup_variable(self, name: str) -> str | None:
        """The value of one of `variables`; None for any other name."""
        value = self.env().get(name)
        may_be_argument = value is None or name in self.covered
        if may_be_argument and (self.args.declares(name) or not self.last_wins):
            argument = self.args.value_of(name)
            return value if argument is None else argument
        return value

    def variables(self) -> dict[str, str]:
        """Variables for words: the environment and the build arguments. With BuildKit, proxy settings without an ARG
        are only for commands."""
        env = self.env()
        arguments = self.arguments()
        if self.last_wins:
            arguments = {name: value for name, value in arguments.items() if self.args.declares(name)}
        return {**env, **arguments}

    def arguments(self) -> dict[str, str]:
        """The build arguments for the step."""
        return self.args.visible_to_steps(self.env().keys() - self.covered)

    def expand(self, text: str) -> str:
        """See `shell.expand`."""
        return shell.expand(text, self.lookup_variable, self.escape, self.missing, self.budget)

    def expand_heredoc(self, document: str) -> str:
        """See `shell.fill`."""
        return shell.fill(document, self.lookup_variable, self.escape, self.missing, self.budget)


def shell_of(config: Mapping[str, Any]) -> list[str]:
    """The shell of shell forms."""
    return list(config.get("Shell") or DEFAULT_SHELL)


def command_of(instruction: Instruction, config: Mapping[str, Any]) -> list[str]:
    """The command of RUN, CMD or ENTRYPOINT in either form."""
    if instruction.json:
        return list(instruction.args)
    return [*shell_of(config), *(instruction.args or [""])]


class Script(msgspec.Struct, frozen=True):
    """The command of a RUN."""

    command: list[str]
    file: str = ""
    """The content for `SCRIPT_PATH`, if the command runs that file."""


def script_of(instruction: Instruction, config: Mapping[str, Any]) -> Script:
    """The command of a RUN. A single heredoc without a command is the script itself; the shell reads all other
    heredocs."""
    documents = instruction.documents
    if not documents or instruction.json:
        return Script(command_of(instruction, config))
    text = instruction.args[0]
    if parse_opening(text) is None:
        return Script(
            [*shell_of(config), text + "".join(f"\n{document.content}{document.name}" for document in documents)]
        )
    if documents[0].text.startswith("#!"):
        return Script([*shell_of(config), SCRIPT_PATH], documents[0].text)
    return Script([*shell_of(config), documents[0].text])


def evaluate(instruction: Instruction, state: State) -> tuple[Config, list[str]]:
    """Apply one instruction.

    Returns: the new configuration, and the step's words for the history, after the shell.
    Raises: InvalidArgument with dockerd's message.
    """
    config = dict(state.config)
    comment = _APPLY[instruction.name](instruction, state, config)
    # An instruction copies the setting that it extends, and its comment can repeat an earlier one, such as SHELL.
    changed = [value for key, value in config.items() if value is not state.config.get(key)]
    state.budget.spend(len(comment) // 32 + sum(len(value) for value in changed if isinstance(value, dict | list)) // 4)
    return config, [f"{NOP}{comment}"] if instruction.name == "WORKDIR" else [NOP, comment]


def _parse_assignments(instruction: Instruction, state: State) -> list[tuple[str, str]]:
    assignments = []
    for word in instruction.args:
        key, _, value = word.partition("=")
        if not instruction.literal:
            key = state.expand(key)
            value = state.expand(value)
        assignments.append((key, value))
    return assignments


def _apply_env(instruction: Instruction, state: State, config: Config) -> str:
    env = list(config.get("Env") or [])
    added = _parse_assignments(instruction, state)
    state.budget.spend(len(env) // 4 + sum(map(len, env)) // 1024)
    positions = {entry.partition("=")[0]: at for at, entry in reversed(list(enumerate(env)))}
    for key, value in added:
        at = positions.setdefault(key, len(env))
        env[at : at + 1] = [f"{key}={value}"]
        state.covered.discard(key)
        state.note(key)
    check_count(len(env), VARIABLES_MAX, "environment variables")
    config["Env"] = env
    return "ENV " + " ".join(f"{key}={value}" for key, value in added)


def _apply_label(instruction: Instruction, state: State, config: Config) -> str:
    added = _parse_assignments(instruction, state)
    config["Labels"] = {**(config.get("Labels") or {}), **dict(added)}
    return "LABEL " + " ".join(f"{key}={value}" for key, value in added)


def _apply_arg(instruction: Instruction, state: State, config: Config) -> str:
    del config
    shown = []
    read = (_read_argument(word, state) for word in instruction.args)
    # With BuildKit, a word can use those before it. The classic builder expands all words first.
    for name, default in read if state.last_wins else list(read):
        if state.args.declare(name, default, keep=state.last_wins) and state.last_wins:
            state.covered.add(name)
            state.note(name)
        shown.append(f"{name}={default}" if default is not None else name)
    return "ARG " + " ".join(shown)


def _read_argument(word: str, state: State) -> tuple[str, str | None]:
    """The name and the default of a word of ARG."""
    written, equals, text = word.partition("=")
    name = shell.expand(written, state.lookup_variable, state.escape, budget=state.budget)
    if not equals:
        return name, None
    if not state.args.is_given(name):
        return name, state.expand(text)
    # The default is only shown in the history, so it gives neither a warning nor an error.
    try:
        return name, shell.expand(text, state.lookup_variable, state.escape, budget=state.budget)
    except InvalidArgument:
        return name, text


def _apply_maintainer(instruction: Instruction, state: State, config: Config) -> str:
    del config
    state.author = instruction.args[0]
    return f"MAINTAINER {instruction.args[0]}"


def _apply_user(instruction: Instruction, state: State, config: Config) -> str:
    config["User"] = state.expand(instruction.args[0])
    return f"USER {config['User']}"


def _apply_workdir(instruction: Instruction, state: State, config: Config) -> str:
    path = state.expand(instruction.args[0])
    state.placed = True
    if not path and state.last_wins:
        path = "."  # BuildKit keeps the present directory
    as_written = state.last_wins and path.startswith("/")  # BuildKit keeps a slash at the end
    config["WorkingDir"] = path if as_written else join(config.get("WorkingDir") or "/", path)
    return f"WORKDIR {config['WorkingDir']}"


def join(base: str, path: str) -> str:
    """`path` relative to `base`, as an absolute, normalized path. Raises InvalidArgument for an empty path."""
    if not path:
        raise InvalidArgument("cannot normalize nothing")
    return "/" + posixpath.normpath(posixpath.join("/", base, path)).lstrip("/")


def _apply_cmd(instruction: Instruction, state: State, config: Config) -> str:
    config["Cmd"] = command_of(instruction, config) if instruction.args else None
    state.cmd_set = bool(instruction.args)
    return f"CMD {quoted_list(config['Cmd'] or [])}"


def _apply_entrypoint(instruction: Instruction, state: State, config: Config) -> str:
    config["Entrypoint"] = command_of(instruction, config) if instruction.args else None
    if not state.cmd_set:
        config["Cmd"] = None
    return f"ENTRYPOINT {quoted_list(config['Entrypoint'] or [])}"


def _apply_expose(instruction: Instruction, state: State, config: Config) -> str:
    split = (
        shell.split(text, state.lookup_variable, state.escape, state.missing, state.budget) for text in instruction.args
    )
    named = sorted({word for port_spec in split for word in port_spec})
    ranges = [_parse_ports(text) for text in named]
    state.budget.spend(sum(len(numbers) for numbers, _ in ranges))
    exposed = config.get("ExposedPorts") or {}
    ports: dict[str, Any] = {f"{number}/{protocol}": {} for numbers, protocol in ranges for number in numbers}
    # Each EXPOSE sorts and stores all ports. There are few enough to do that once, so only a repetition pays for it.
    state.budget.spend(_REPEATED_PORT_STEPS * len(ports.keys() & exposed.keys()))
    merged = {**exposed, **ports}
    config["ExposedPorts"] = {key: merged[key] for key in sorted(merged)}
    return "EXPOSE " + " ".join(named)


def _parse_ports(text: str) -> tuple[range, str]:
    """Return the numbers and the protocol of one argument of EXPOSE. Raises InvalidArgument."""
    text = _ON_HOST.sub("", text, count=1)
    port, _, protocol = text.partition("/")
    match = _PORT.fullmatch(text)
    if match is None:
        raise InvalidArgument(f"Invalid containerPort: {port}" if port or not text else f"Invalid proto: {protocol}")
    if (match[3] or "tcp").lower() not in ("tcp", "udp", "sctp"):
        raise InvalidArgument(f"Invalid proto: {match[3]}")
    first, last = int(match[1]), int(match[2] or match[1])
    if not first <= last <= 65535:
        raise InvalidArgument(f"Invalid containerPort: {port}")
    return range(first, last + 1), (match[3] or "tcp").lower()


def _apply_volume(instruction: Instruction, state: State, config: Config) -> str:
    paths = [state.expand(text).strip() for text in instruction.args]
    if not all(paths):
        raise InvalidArgument("VOLUME specified can not be an empty string")
    config["Volumes"] = {**(config.get("Volumes") or {}), **{path: {} for path in paths}}
    return f"VOLUME {plain_list(paths)}"


def _stop_signal(instruction: Instruction, state: State, config: Config) -> str:
    config["StopSignal"] = state.expand(instruction.args[0])
    parse_signal(config["StopSignal"])
    return f"STOPSIGNAL {config['StopSignal']}"


def _apply_shell(instruction: Instruction, state: State, config: Config) -> str:
    del state
    config["Shell"] = list(instruction.args)
    return f"SHELL {plain_list(instruction.args)}"


def _apply_onbuild(instruction: Instruction, state: State, config: Config) -> str:
    del state
    trigger = trigger_of(instruction)
    config["OnBuild"] = [*(config.get("OnBuild") or []), trigger]
    return f"ONBUILD {trigger}"


def _apply_healthcheck(instruction: Instruction, state: State, config: Config) -> str:
    before = config.get("Healthcheck") or {}
    if before.get("Test") and before["Test"] != ["NONE"]:
        state.notes.append(f"Note: overriding previous HEALTHCHECK: {plain_list(before['Test'])}\n")
    own = check_health(instruction)
    if state.last_wins:
        before = {}  # with BuildKit, a new command also resets the intervals of the base image
    config["Healthcheck"] = {**before, **{key: value for key, value in own.items() if value}}
    # StartInterval is only written if it is set. Otherwise the text would differ from that of older steps, and the
    # cache would not find them.
    keys = ("Interval", "Timeout", "StartPeriod", *(["StartInterval"] if own.get("StartInterval") else []))
    times = " ".join(f'"{format_duration(own.get(key, 0))}"' for key in keys)
    return f"HEALTHCHECK &{{{quoted_list(own['Test'])} {times} {format_rune(own.get('Retries', 0))}}}"


def check_health(instruction: Instruction) -> dict[str, Any]:
    """The health check an instruction asks for, zero values included. Raises InvalidArgument naming the line."""
    kind, rest = instruction.args[0].upper(), list(instruction.args[1:])

    def bad(why: str) -> InvalidArgument:
        return bad_line(instruction.line, why)

    if kind == "NONE":
        if rest:
            raise bad("HEALTHCHECK NONE takes no arguments")
        return {"Test": ["NONE"]}
    if kind != "CMD":
        raise bad(f'Unknown type "{kind}" in HEALTHCHECK (try CMD)')
    if not rest:
        raise bad("Missing command after HEALTHCHECK CMD")
    health: dict[str, Any] = {"Test": ["CMD", *rest] if instruction.json else ["CMD-SHELL", *rest]}
    for flag, key in _HEALTH_TIMES.items():
        text = instruction.flags.get(flag) or "0"
        if len(text) > _DURATION_LENGTH_MAX:
            raise bad(f"--{flag} is longer than {_DURATION_LENGTH_MAX} characters")
        try:
            value = parse_duration(text)
        except ValueError as error:
            raise bad(str(error)) from None
        if value and value < _HEALTH_TIME_NS_MIN:
            raise bad(f'Interval "{flag}" cannot be less than 1ms')
        if value or key != "StartInterval":  # images of older builds have no StartInterval
            health[key] = value
    retries = instruction.flags.get("retries") or "0"
    number = parse_whole_number(retries)
    if number is None:
        raise bad(f"--retries cannot be negative (not {retries})")
    health["Retries"] = number
    return health


_APPLY = {
    "ARG": _apply_arg,
    "CMD": _apply_cmd,
    "ENTRYPOINT": _apply_entrypoint,
    "ENV": _apply_env,
    "EXPOSE": _apply_expose,
    "HEALTHCHECK": _apply_healthcheck,
    "LABEL": _apply_label,
    "MAINTAINER": _apply_maintainer,
    "ONBUILD": _apply_onbuild,
    "SHELL": _apply_shell,
    "STOPSIGNAL": _stop_signal,
    "USER": _apply_user,
    "VOLUME": _apply_volume,
    "WORKDIR": _apply_workdir,
}
