"""What a Dockerfile takes from outside its context, as far as that is certain before the build. Pure."""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from worker.engine.builder.dockerfile.arguments import BuildArguments, automatic_arguments
from worker.engine.builder.dockerfile.budget import Budget
from worker.engine.builder.dockerfile.dependencies import origins_of, stages_for
from worker.engine.builder.dockerfile.parser import parse
from worker.engine.builder.dockerfile.stages import plan
from worker.engine.images.platforms import HOST


class OutsideSources(NamedTuple):
    images: list[str]
    urls: list[str]


def find_outside_sources(
    text: str, target: str, build_args: Mapping[str, str], is_context: Callable[[str], bool], budget: Budget
) -> OutsideSources:
    """Only of the stages that `target` needs. Within a stage, a name with a variable is left out, because its value may
    come from the base image. `build_args`: the build arguments. Raises InvalidArgument."""
    build_plan = plan(parse(text), target, {})
    last = build_plan.stages[-1]
    arguments = BuildArguments(build_args, automatic_arguments(HOST, HOST, target or last.name), budget)
    for instruction in build_plan.meta:
        for word in instruction.args:
            arguments.declare_meta(word, build_plan.escape)
    images = []
    urls = []
    for stage in stages_for(build_plan, last, arguments, is_context):
        base = arguments.expand_meta(stage.start.args[0], build_plan.escape)
        if base != "scratch" and build_plan.find(base, stage.index, by_name_only=True) is None:
            images.append(base)
        for step in stage.steps:
            images += [name for name in origins_of(step) if "$" not in name and build_plan.find(name) is None]
            if step.name == "ADD":
                urls += [
                    word for word in step.args[:-1] if word.startswith(("http://", "https://")) and "$" not in word
                ]
    return OutsideSources([name for name in images if not is_context(name)], urls)
