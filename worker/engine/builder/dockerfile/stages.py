"""Splits a Dockerfile into stages, and chooses the stages to build. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

import msgspec

from api.errors import InvalidArgument
from base.text import whole
from worker.engine.builder.dockerfile import shell
from worker.engine.builder.dockerfile.arguments import BuildArguments
from worker.engine.builder.dockerfile.evaluate import check_health
from worker.engine.builder.dockerfile.parser import BadLine, Dockerfile, Instruction, bad_line

_STAGE_NAME = re.compile(r"^[a-z][a-z0-9-_.]*$")


class Stage(msgspec.Struct, frozen=True):
    """A FROM and the instructions after it."""

    index: int
    name: str
    """Lower case; "" for none."""
    start: Instruction
    steps: tuple[Instruction, ...]


class Plan(msgspec.Struct, frozen=True):
    """The stages of a build, in order."""

    meta: tuple[Instruction, ...]
    """ARG before the first FROM."""
    stages: tuple[Stage, ...]
    escape: str

    @property
    def total(self) -> int:
        """How many steps are counted."""
        return len(self.meta) + sum(1 + len(stage.steps) for stage in self.stages)


def plan(dockerfile: Dockerfile, target: str, labels: Mapping[str, str]) -> Plan:
    """The stages up to `target` ("" is the last stage). `labels` become additional steps at the end.

    Raises InvalidArgument for an instruction before the first FROM, an invalid stage name, and an unknown target.
    """
    meta: list[Instruction] = []
    drafts: list[tuple[Instruction, str, list[Instruction]]] = []
    for instruction in dockerfile.instructions:
        if instruction.name == "FROM":
            drafts.append((instruction, _name(instruction), []))
        elif drafts:
            if instruction.name == "HEALTHCHECK":
                check_health(instruction)
            drafts[-1][2].append(instruction)
        elif instruction.name == "ARG":
            meta.append(instruction)
        else:
            raise BadLine("no build stage in current context", instruction.line, instruction.last)
    if not drafts:
        raise InvalidArgument("failed to parse Dockerfile: no FROM: no build stage in current context")
    stages = [Stage(index, name, start, tuple(steps)) for index, (start, name, steps) in enumerate(drafts)]
    if target:
        last = find(stages, target)
        if last is None:
            raise InvalidArgument(
                f'target stage "{target}" could not be found',
                once=f"failed to reach build target {target} in Dockerfile",
            )
        stages = stages[: last.index + 1]
    last = stages[-1]
    added = tuple(
        Instruction("LABEL", (f"{key}={value}",), f"LABEL {key}={value}", 0, literal=True)
        for key, value in sorted(labels.items())
    )
    stages[-1] = Stage(last.index, last.name, last.start, last.steps + added)
    return Plan(tuple(meta), tuple(stages), dockerfile.escape)


def own_platform(stage: Stage, arguments: BuildArguments) -> str:
    """The platform that FROM names for the stage; "" for none. Raises InvalidArgument."""
    return shell.expand(stage.start.flags.get("platform", ""), arguments.meta())


def find(stages: Sequence[Stage], text: str, *, by_name_only: bool = False) -> Stage | None:
    """A stage by name or index. If several have the same name, the last one counts."""
    for stage in reversed(stages):
        if stage.name and stage.name == text.lower():
            return stage
    number = None if by_name_only else whole(text)
    if number is not None and number < len(stages):
        return stages[number]
    return None


def _name(start: Instruction) -> str:
    if len(start.args) == 1:
        return ""
    name = start.args[2].lower()
    if not _STAGE_NAME.fullmatch(name):
        raise bad_line(
            start.line,
            f'invalid name for build stage: "{start.args[2]}", name can\'t start with a number or contain symbols',
        )
    return name
