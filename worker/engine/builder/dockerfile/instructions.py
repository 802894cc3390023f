"""Applies instructions to a configuration without a build, for `--change` of commit and import. Pure."""

import re
from collections.abc import Sequence

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile.arguments import BuildArguments
from worker.engine.builder.dockerfile.evaluate import Config, State, evaluate
from worker.engine.builder.dockerfile.parser import parse

_LINE = re.compile(r"^dockerfile parse error on line \d+: ")
"""Removed from messages: instructions of `--change` are in no file."""
ALLOWED = frozenset(
    {"CMD", "ENTRYPOINT", "HEALTHCHECK", "ENV", "EXPOSE", "LABEL", "ONBUILD", "STOPSIGNAL", "USER", "VOLUME", "WORKDIR"}
)


def apply_changes(config: Config, changes: Sequence[str]) -> Config:
    """`config` with the instructions applied, in order. Raises InvalidArgument naming the instruction."""
    if not any(change.strip() for change in changes):
        return dict(config)
    for change in changes:
        name = change.split(maxsplit=1)[0] if change.strip() else ""
        if name and name.upper() not in ALLOWED:
            raise _invalid_change_error(name)
    try:
        instructions = parse("\n".join(changes)).instructions
    except InvalidArgument as error:
        raise InvalidArgument(_LINE.sub("", error.message)) from None
    for instruction in instructions:
        if instruction.name not in ALLOWED:  # of a second line
            raise _invalid_change_error(instruction.name)
    state = State(dict(config), BuildArguments({}))
    for instruction in instructions:
        state.config, _words = evaluate(instruction, state)
    return state.config


def _invalid_change_error(name: str) -> InvalidArgument:
    words = "is not a valid change command"
    return InvalidArgument(f"{name} {words}", legacy_message=f"{name.lower()} {words}")
