"""Validates the steps of a stage before the first of them runs, as BuildKit does. So a mistake in the last line is
reported at once, and not after the commands above. Pure."""

from collections.abc import Callable, Iterator, Sequence

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile.arguments import PREDEFINED
from worker.engine.builder.dockerfile.evaluate import State, evaluate
from worker.engine.builder.dockerfile.heredocs import parse_opening
from worker.engine.builder.dockerfile.lint import Finding, check_undefined, relative_workdir, shell_form
from worker.engine.builder.dockerfile.modes import parse_mode
from worker.engine.builder.dockerfile.mountflags import parse_mounts
from worker.engine.builder.dockerfile.parser import BadLine, Instruction
from worker.engine.builder.dockerfile.stages import Plan


def validate_stage(
    steps: Sequence[Instruction], state: State, plan: Plan, index: int, replaced: Callable[[str], bool]
) -> Iterator[Finding]:
    """The warnings that depend on the base image. Raises BadLine for a step that no file can make possible.

    `state`: at the first step; not changed. `index`: of this stage. `replaced`: whether a name stands for something
    other than a stage.
    """
    state = state.copy()
    for step in steps:
        state.missing.clear()
        failure = None
        earlier = list(state.order) if "$" in step.text or step.documents else []
        if not state.config.get("Shell"):
            yield from shell_form(step)
        try:
            if step.name == "WORKDIR" and not state.placed:
                yield from relative_workdir(state.expand(step.args[0]), step.line)
            if step.name == "RUN":
                _validate_run(step, state, plan, index, replaced)
            elif step.name in ("COPY", "ADD"):
                _validate_copy(step, state, plan, index, replaced)
            else:
                state.config, _ = evaluate(step, state)
        except InvalidArgument as error:
            failure = BadLine(error.message, step.line, step.last)
        if step.name not in ("STOPSIGNAL", "EXPOSE"):  # BuildKit does not check their variables
            names = sorted(name for name in state.missing - PREDEFINED if not state.args.declares(name))
            yield from check_undefined(names, step.line, earlier, state.budget)
        if failure is not None:
            raise failure


def _validate_run(step: Instruction, state: State, plan: Plan, index: int, replaced: Callable[[str], bool]) -> None:
    for mount in parse_mounts(step.many.get("mount", ()), state.config.get("WorkingDir") or "/", state.expand):
        if _comes_later(mount.origin, plan, index, replaced):
            why = "stage needs to be defined before current command"
            raise InvalidArgument(f'cannot mount from stage "{mount.origin}" to "{mount.target}", {why}')


def _validate_copy(step: Instruction, state: State, plan: Plan, index: int, replaced: Callable[[str], bool]) -> None:
    origin = state.expand(step.flags.get("from", ""))
    if _comes_later(origin, plan, index, replaced):
        own = plan.stages[index].name or index
        why = "it needs to be defined before current stage"
        raise InvalidArgument(f'cannot copy from stage "{origin}", {why} "{own}"')
    for text in (step.flags.get("chown", ""), *step.many.get("exclude", ())):
        state.expand(text)
    if mode := state.expand(step.flags.get("chmod", "")):
        parse_mode(mode)
    for word in step.args:
        if not (step.documents and parse_opening(word, state.escape)):
            state.expand(word)
    for document in step.documents:
        if document.expand:
            state.expand_heredoc(document.text)


def _comes_later(name: str, plan: Plan, index: int, replaced: Callable[[str], bool]) -> bool:
    """Whether the name stands for a later stage. Raises InvalidArgument if the name stands for this stage."""
    if not name or plan.find(name, index) is not None or replaced(name):
        return False
    stage = plan.find(name)
    if stage is not None and stage.index == index:
        raise InvalidArgument(f"circular dependency detected on stage: {stage.name or name}")
    return stage is not None
