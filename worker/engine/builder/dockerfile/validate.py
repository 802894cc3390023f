"""Validates the steps of a stage before the first of them runs, as BuildKit does. So a mistake in the last line is
reported at once, and not after the commands above. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile import shell
from worker.engine.builder.dockerfile.evaluate import State, evaluate
from worker.engine.builder.dockerfile.heredocs import announced
from worker.engine.builder.dockerfile.lint import Finding, relative_workdir, undefined
from worker.engine.builder.dockerfile.modes import parse_mode
from worker.engine.builder.dockerfile.mountflags import parse_mounts
from worker.engine.builder.dockerfile.parser import BadLine, Instruction
from worker.engine.builder.dockerfile.stages import Stage, find


def validate_stage(
    steps: Sequence[Instruction], state: State, stages: Sequence[Stage], index: int, replaced: Callable[[str], bool]
) -> Iterator[Finding]:
    """The warnings about variables and directories. Raises BadLine for a step that no file can make possible.

    `state`: at the first step; not changed. `index`: of this stage. `replaced`: whether a name stands for something
    other than a stage.
    """
    state = state.copy()
    for step in steps:
        state.missing.clear()
        valued, failure = state.variables(), None
        known = [name for name in state.order if name in valued]
        try:
            if step.name == "WORKDIR" and not state.placed:
                yield from relative_workdir(state.expand(step.args[0]), step.line)
            if step.name == "RUN":
                _run(step, state, stages, index, replaced)
            elif step.name in ("COPY", "ADD"):
                _copy(step, state, stages, index, replaced)
            else:
                state.config, _ = evaluate(step, state)
        except InvalidArgument as error:
            failure = BadLine(error.message, step.line, step.last)
        if step.name != "STOPSIGNAL":
            yield from undefined(sorted(state.missing - state.args.declared()), step.line, known)
        if failure is not None:
            raise failure


def _run(step: Instruction, state: State, stages: Sequence[Stage], index: int, replaced: Callable[[str], bool]) -> None:
    for mount in parse_mounts(step.many.get("mount", ()), state.config.get("WorkingDir") or "/", state.expand):
        if _comes_later(mount.origin, stages, index, replaced):
            why = "stage needs to be defined before current command"
            raise InvalidArgument(f'cannot mount from stage "{mount.origin}" to "{mount.target}", {why}')


def _copy(
    step: Instruction, state: State, stages: Sequence[Stage], index: int, replaced: Callable[[str], bool]
) -> None:
    origin = state.expand(step.flags.get("from", ""))
    if _comes_later(origin, stages, index, replaced):
        own = stages[index].name or index
        why = "it needs to be defined before current stage"
        raise InvalidArgument(f'cannot copy from stage "{origin}", {why} "{own}"')
    for text in (step.flags.get("chown", ""), *step.many.get("exclude", ())):
        state.expand(text)
    if mode := state.expand(step.flags.get("chmod", "")):
        parse_mode(mode)
    for word in step.args:
        if not (step.documents and announced(word, state.escape)):
            state.expand(word)
    for document in step.documents:
        if document.expand:
            shell.fill(document.text, state.variables(), state.escape, state.missing)


def _comes_later(name: str, stages: Sequence[Stage], index: int, replaced: Callable[[str], bool]) -> bool:
    """Whether the name stands for a later stage. Raises InvalidArgument if the name stands for this stage."""
    if not name or find(stages[:index], name) is not None or replaced(name):
        return False
    stage = find(stages, name)
    if stage is not None and stage.index == index:
        raise InvalidArgument(f"circular dependency detected on stage: {stage.name or name}")
    return stage is not None
