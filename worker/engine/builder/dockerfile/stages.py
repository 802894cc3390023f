"""Splits a Dockerfile into stages, and chooses the stages to build. Pure."""

import re
from bisect import bisect_left
from collections.abc import Mapping, Sequence

import msgspec

from api.errors import InvalidArgument
from base.text import parse_whole_number
from worker.engine.builder.dockerfile.arguments import BuildArguments
from worker.engine.builder.dockerfile.budget import STAGES_MAX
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
    named: Mapping[str, Sequence[int]]
    """The indexes of the stages with each name, in order."""

    def find(self, text: str, before: int | None = None, *, by_name_only: bool = False) -> Stage | None:
        """A stage by name or index, among those before the index `before`. Of several with a name, the last counts."""
        before = len(self.stages) if before is None else before
        indexes = self.named.get(text.lower(), ())
        earlier = bisect_left(indexes, before)
        if earlier:
            return self.stages[indexes[earlier - 1]]
        number = None if by_name_only else parse_whole_number(text)
        return self.stages[number] if number is not None and number < before else None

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
            if len(drafts) == STAGES_MAX:
                raise bad_line(instruction.line, f"too many stages: the limit is {STAGES_MAX:,}")
            drafts.append((instruction, _parse_stage_name(instruction), []))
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
    named: dict[str, list[int]] = {}
    for stage in stages:
        if stage.name:
            named.setdefault(stage.name, []).append(stage.index)
    if target:
        last = Plan((), tuple(stages), dockerfile.escape, named).find(target)
        if last is None:
            raise InvalidArgument(
                f'target stage "{target}" could not be found',
                legacy_message=f"failed to reach build target {target} in Dockerfile",
            )
        stages = stages[: last.index + 1]
    last = stages[-1]
    added = tuple(
        Instruction("LABEL", (f"{key}={value}",), f"LABEL {key}={value}", 0, literal=True)
        for key, value in sorted(labels.items())
    )
    stages[-1] = Stage(last.index, last.name, last.start, last.steps + added)
    return Plan(tuple(meta), tuple(stages), dockerfile.escape, named)


def own_platform(stage: Stage, arguments: BuildArguments) -> str:
    """The platform that FROM names for the stage; "" for none. Raises InvalidArgument."""
    return arguments.expand_meta(stage.start.flags.get("platform", ""))


def _parse_stage_name(start: Instruction) -> str:
    if len(start.args) == 1:
        return ""
    name = start.args[2].lower()
    if not _STAGE_NAME.fullmatch(name):
        raise bad_line(
            start.line,
            f'invalid name for build stage: "{start.args[2]}", name can\'t start with a number or contain symbols',
        )
    return name
