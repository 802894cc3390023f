"""Finds the stages and context files that a build will need. Pure.

The result is a guess, because variables have no values yet. Whatever is missing is fetched when a step needs it.
"""

import posixpath
from collections.abc import Callable, Sequence

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile import shell
from worker.engine.builder.dockerfile.arguments import BuildArguments
from worker.engine.builder.dockerfile.heredocs import parse_opening
from worker.engine.builder.dockerfile.mountflags import list_origins, parse_mounts
from worker.engine.builder.dockerfile.parser import Instruction
from worker.engine.builder.dockerfile.stages import Plan, Stage


def stages_for(
    plan: Plan, target: Stage, arguments: BuildArguments, replaced: Callable[[str], bool] = lambda _: False
) -> list[Stage]:
    """`target` and all stages that it needs, directly or indirectly, in order. `replaced`: whether a name stands for
    something other than a stage."""
    needed: dict[int, Stage] = {}
    pending = [target]
    while pending:
        stage = pending.pop()
        if stage.index in needed:
            continue
        needed[stage.index] = stage
        for name in [name for step in stage.steps for name in origins_of(step)]:
            other = plan.find(name, stage.index) if not replaced(name) else None
            if other is not None:
                pending.append(other)
        base = _expand_base(stage, arguments, plan.escape)
        other = plan.find(base, stage.index, by_name_only=True) if not replaced(base) else None
        if other is not None:
            pending.append(other)
    return [needed[index] for index in sorted(needed)]


def _expand_base(stage: Stage, arguments: BuildArguments, escape: str) -> str:
    try:
        return arguments.expand_meta(stage.start.args[0], escape)
    except InvalidArgument:
        return ""  # the stage itself will say so


def origins_of(step: Instruction) -> list[str]:
    """The stages, images and contexts from which a step takes files, with variables still in them."""
    return [*([step.flags["from"]] if "from" in step.flags else []), *list_origins(step.many.get("mount", ()))]


def context_paths(stages: Sequence[Stage], escape: str = "\\") -> list[str]:
    """Paths and patterns of the context files that the steps need; empty if they may need any file."""
    paths: dict[str, None] = {}
    for stage in stages:
        for step in stage.steps:
            for path in _source_paths(step, escape):
                cleaned = posixpath.normpath(f"/{path}").lstrip("/") or "."
                if cleaned == "." or any(mark in cleaned for mark in ("$", "**", "\\")):
                    return []  # clients read the last two differently
                paths[cleaned] = None
    return sorted(paths)  # links before what is below them: clients follow a link once


def takes_files(stages: Sequence[Stage], escape: str = "\\") -> bool:
    """Whether any step uses files of the build context."""
    return any(_source_paths(step, escape) for stage in stages for step in stage.steps)


def _source_paths(step: Instruction, escape: str) -> list[str]:
    if step.name in ("ADD", "COPY") and "from" not in step.flags:
        plain = [path for path in step.args[:-1] if parse_opening(path, escape) is None]
        return [path if step.json else shell.expand(path.replace("$", "\0"), lambda _: None, escape).replace("\0", "$")
                for path in plain if "://" not in path]  # fmt: skip
    if step.name == "RUN":
        try:
            mounts = parse_mounts(step.many.get("mount", ()), "/$PWD", str)  # any directory but the top
        except InvalidArgument:
            return ["."]
        return [mount.source or "." for mount in mounts if mount.kind == "bind" and not mount.origin]
    return []
