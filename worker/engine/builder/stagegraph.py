"""The stages of a build. Each stage is built once, with the first need."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Sequence

from api.errors import InvalidArgument, ShoalError
from api.types.build import BuildFailed
from base.supervise import to_its_end
from worker.engine.builder.dockerfile.arguments import BuildArguments
from worker.engine.builder.dockerfile.parser import Instruction
from worker.engine.builder.dockerfile.stages import Stage
from worker.engine.builder.job import Job
from worker.engine.builder.progress import Reporter
from worker.engine.builder.stage import StageBuild
from worker.engine.images.store import ImageStore


async def build(
    job: Job, wanted: Sequence[Stage], reporter: Callable[[Stage], Reporter], *, at_once: bool
) -> StageBuild:
    """Build stages, and the stages below; returns the last.

    `at_once`: independent stages are built side by side, otherwise all stages in turn. With caches, a stage begins with
    the first need.

    Raises BuildFailed: the first failure ends all stages.
    """
    running: dict[int, asyncio.Task[StageBuild]] = {}

    def begin(stage: Stage) -> asyncio.Task[StageBuild]:
        if stage.index not in running:
            work = StageBuild(job, stage, reporter(stage), await_stage, begin).run()
            running[stage.index] = group.create_task(work, name=f"stage-{stage.index}")
        return running[stage.index]

    async def await_stage(stage: Stage) -> StageBuild:
        return await begin(stage)

    try:
        async with _written_down(job.tools.store), asyncio.TaskGroup() as group:
            for stage in wanted[-1:] if job.skips_stages else wanted:
                task = begin(stage)
                if not at_once:
                    await task
    except BaseExceptionGroup as errors:
        raise errors.exceptions[0] from errors.exceptions[0].__cause__
    job.stages += [image for task in running.values() if (image := task.result().state.image)]
    return running[wanted[-1].index].result()


@contextlib.asynccontextmanager
async def _written_down(store: ImageStore) -> AsyncIterator[None]:
    """Write the steps of the block to disk at the end, for later builds."""
    try:
        yield
    except BaseException:
        with contextlib.suppress(ShoalError, OSError):  # the first error says more
            await to_its_end(store.write_down())
        raise
    await to_its_end(store.write_down())


def declare_arguments(arguments: BuildArguments, instructions: Sequence[Instruction], escape: str) -> None:
    """The ARGs before the first FROM. Raises BuildFailed."""
    for instruction in instructions:
        try:
            for word in instruction.args:
                arguments.declare_meta(word, escape)
        except InvalidArgument as error:
            raise BuildFailed(error.message, instruction.line, instruction.last) from error
