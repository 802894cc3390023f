"""One stage of a build: the base image, then the steps. Each step makes an image, or finds the image in the cache."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence

from api.errors import InvalidArgument, ShoalError
from api.types.build import BuildFailed
from base.ids import short_id
from base.text import parse_whole_number
from worker.engine.builder import cachekey
from worker.engine.builder.cachekey import Files
from worker.engine.builder.cacheprobe import SCRATCH, CacheProbe
from worker.engine.builder.dockerfile.dependencies import origins_of
from worker.engine.builder.dockerfile.evaluate import NOP, State, evaluate, join
from worker.engine.builder.dockerfile.lint import Finding, check_undeclared, other_platform
from worker.engine.builder.dockerfile.parser import BadLine, Instruction, parse_triggers
from worker.engine.builder.dockerfile.stages import Stage, own_platform
from worker.engine.builder.dockerfile.validate import validate_stage
from worker.engine.builder.job import Job, warn
from worker.engine.builder.progress import Reporter
from worker.engine.builder.steps import copystep, runstep, sources
from worker.engine.builder.steps.fileattrs import FileAttrs
from worker.engine.builder.steps.layers import LayerBuilder, open_on_stack
from worker.engine.builder.steps.runner import CommandFailed
from worker.engine.images.config import default_settings
from worker.engine.images.model import platform_of
from worker.engine.images.platforms import Platform, wanted_platform
from worker.engine.interfaces import ImageView


class StageBuild:
    """Builds one stage. `state.image` is the result, "" when the classic builder made nothing of scratch."""

    def __init__(
        self,
        job: Job,
        stage: Stage,
        reporter: Reporter,
        built: Callable[[Stage], Awaitable[StageBuild]],
        begin: Callable[[Stage], object],
    ) -> None:
        """`built`: builds an earlier stage, unless that is done. `begin`: only begins with it."""
        self._job = job
        self._stage = stage
        self._reporter = reporter
        self._built = built
        self._begin_stage = begin
        self.state = State(
            default_settings(), job.arguments.for_stage(), escape=job.plan.escape, last_wins=not job.classic
        )
        cached = not job.request.no_cache and stage.name not in job.request.no_cache_stages
        self._layers = LayerBuilder(job, self.state, reporter, self._image_of, cached=cached)
        self.older = 0
        """So many entries of the result's history are those of the base image."""
        self._has_begun_origins = False
        self._cache_probe = CacheProbe(job) if cached and job.skips_stages else None

    @property
    def files(self) -> Files:
        """The keys of the stage's files so far."""
        return self._layers.files

    async def run(self) -> StageBuild:
        """Build the stage. Raises BuildFailed, whose cause is the error of the step."""
        with self._attribute_errors_to(self._stage.start):
            self._reporter.begin(self._stage.start)
            triggers = await self._resolve_base()
        if not self._job.classic:
            await self._validate_stage([*triggers, *self._stage.steps])
        for instruction in triggers:
            with self._attribute_errors_to(self._stage.start):
                self._reporter.begin(instruction, trigger=True)
                self._layers.triggered = True
                await self._run_step(instruction)
                self._reporter.mark_done("")
        self._layers.triggered = False
        if self.state.image:
            self._reporter.note(f" ---> {short_id(self.state.image)}\n")
        origins = await self._job.tools.disk.run(self._find_origins)
        for number, instruction in enumerate(self._stage.steps):
            with self._attribute_errors_to(instruction):
                if not await self._try_cached_copy(instruction):
                    self._begin_origins(origins[number:])
                    for stage in origins[number]:  # a step starts after the stages that it copies from
                        await self._built(stage)
                    self._reporter.begin(instruction)
                    await self._run_step(instruction)
                self._reporter.mark_done(self.state.image)
        if not self._job.classic:  # with BuildKit, `FROM scratch` alone is an image
            await self._layers.make_empty_image()
        self._reporter.on_stage_built(self.state.image)
        return self

    async def _try_cached_copy(self, instruction: Instruction) -> bool:
        """Take the files of a COPY from a cache, if that spares the build of another stage."""
        if self._cache_probe is None or self._layers.made or instruction.name != "COPY":
            return False
        files = await self._cache_probe.keys_after_copy(self._layers, instruction, self._stage.index)
        if not files.known:
            return False
        image = await self._layers.find_cached_image(files, await copystep.describe(self._layers, instruction))
        if image is None:
            return False
        self._reporter.begin(instruction)
        self._layers.continue_from_cached(image, files)
        return True

    def _find_origins(self) -> list[list[Stage]]:
        """For each step, the stages from which it takes files."""
        origins = []
        for step in self._stage.steps:
            self.state.budget.spend(len(step.text) // 8)
            stages = filter(None, map(self._find_stage, origins_of(step)))
            origins.append(list({stage.index: stage for stage in stages}.values()))
        return origins

    def _begin_origins(self, origins: Sequence[Sequence[Stage]]) -> None:
        """Begin with the stages that this step and the later ones need, unless a cache may still spare them."""
        if self._has_begun_origins or (self._cache_probe is not None and not self._layers.made and not origins[0]):
            return
        self._has_begun_origins = True
        for stages in origins:
            for stage in stages:
                self._begin_stage(stage)

    async def _validate_stage(self, steps: Sequence[Instruction]) -> None:
        """Warn of the steps. Raises BuildFailed for one that can't be done."""
        job = self._job
        validating = validate_stage(
            steps, self.state, job.plan, self._stage.index, lambda name: job.contexts.find(name) is not None
        )
        findings: list[Finding] = []
        try:
            await job.tools.disk.run(findings.extend, validating)
        except BadLine as error:
            self._report_lint_findings(findings)  # those up to the error
            raise BuildFailed(error.message, error.line, error.last) from error
        self._report_lint_findings(findings)

    def _report_lint_findings(self, findings: Iterable[Finding]) -> None:
        warn(self._job.client, self._job.checks, self._job.checks.filter_findings(findings))

    @contextlib.contextmanager
    def _attribute_errors_to(self, instruction: Instruction) -> Iterator[None]:
        """Report an error in the block, and blame the instruction's lines."""
        try:
            yield
        except BuildFailed:
            self._reporter.mark_failed("an earlier stage failed")
            raise
        except ShoalError as error:
            text = error.message
            if isinstance(error, CommandFailed):
                text = f'process "{error.command}" did not complete successfully: exit code: {error.outcome}'
            self._reporter.mark_failed(text)
            raise BuildFailed(text, instruction.line, instruction.last) from error
        except asyncio.CancelledError:
            self._reporter.mark_failed("context canceled")
            raise
        except Exception as error:
            self._reporter.mark_failed(str(error))
            raise

    # --- FROM ---

    async def _resolve_base(self) -> list[Instruction]:
        """Take the base that FROM names; returns the triggers of the base. Named contexts win over stages, stages over
        images."""
        job, name = self._job, await self._base_name()
        self._layers.platform = await job.tools.disk.run(self._resolve_platform)
        context = job.contexts.find(name, self._layers.platform)
        if context is not None:
            return await (self._from_image(name, context.image) if context.image else self._from_context(context.name))
        stage = job.plan.find(name, self._stage.index, by_name_only=True)
        if stage is not None:
            return await self._from_stage(await self._built(stage))
        return self._from_scratch() if name == SCRATCH else await self._from_image(name, name)

    async def _base_name(self) -> str:
        """The argument of FROM with its variables replaced."""
        job, start = self._job, self._stage.start
        missing: set[str] = set()
        name = await job.tools.disk.run(job.arguments.expand_meta, start.args[0], job.plan.escape, missing)
        if missing:
            known = job.arguments.declared_meta()
            self._report_lint_findings(
                await job.tools.disk.run(check_undeclared, sorted(missing), start.line, known, job.arguments.budget)
            )
        if not name:
            raise InvalidArgument(f"base name ({start.args[0]}) should not be blank")
        return name

    def _resolve_platform(self) -> Platform | None:
        """The platform of the stage: that of FROM, or else of the whole build."""
        platform = wanted_platform(own_platform(self._stage, self._job.arguments) or self._job.request.platform)
        return platform.usual if platform is not None and not self._job.classic else platform

    def _from_scratch(self) -> list[Instruction]:
        self._layers.files = Files(known=self._job.uses_cache_keys)
        self._reporter.note(" ---> \n")
        self.state.inherit_config(self.state.config if self._job.classic else {**self.state.config, "WorkingDir": "/"})
        return []

    async def _from_stage(self, base: StageBuild) -> list[Instruction]:
        """Go on where an earlier stage ended. BuildKit's stages inherit build arguments, too."""
        if not base.state.image:
            return self._from_scratch()
        view = await self._job.tools.store.resolve(base.state.image)
        self._layers.files, self.older = base.files, base.older
        self.state.order, self.state.placed = dict(base.state.order), base.state.placed
        if not self._job.classic:
            self.state.args = self._job.arguments.for_stage(base.state.args)
        return await self._inherit_from_base(view)

    async def _from_image(self, name: str, reference: str) -> list[Instruction]:
        """`name`: as the Dockerfile calls the image."""
        self._reporter.on_base_image(name)
        base = await self._layers.ensure_image(
            reference, self._layers.platform, self._reporter.on_pull_progress, pull=self._job.request.pull
        )
        config = self._job.tools.store.index.configs[base.id]
        self.older = len(config.history or [])
        own, wanted = platform_of(config), self._layers.platform
        if wanted is not None and not self._job.classic:
            self._layers.relabelled = own.usual != wanted
            if wanted.rank(own) is None:
                self._report_lint_findings([other_platform(name, own, wanted, self._stage.start.line)])
        self._layers.files = self._layers.files_of(base.id, wanted)
        return await self._inherit_from_base(base)

    async def _from_context(self, name: str) -> list[Instruction]:
        """Make the base of a directory of the client's."""
        self.state.inherit_config(self.state.config)
        layers, disk = self._layers, self._job.tools.disk
        files = await self._job.contexts.get(name)
        async with contextlib.AsyncExitStack() as stack:
            matches = await disk.run(
                sources.find_sources, open_on_stack(stack, files), ".", what="FROM", unpack=False, from_context=True
            )
            command = layers.nop_command(f"{NOP}FROM {sources.combined_digest(matches)}")
            async with layers.lock_step(command, shown=f"FROM {name}") as done:
                if not done:
                    async with layers.root() as root:
                        await disk.run(copystep.copy_all, root, matches, "/", FileAttrs())
                        await layers.commit_root(command, root)
        return []

    async def _inherit_from_base(self, base: ImageView) -> list[Instruction]:
        """Stand on the base's layers and configuration; returns the base's triggers, which end with this stage."""
        self._layers.set_base_image(base.id)
        self.state.inherit_config({**default_settings(), **base.config, "OnBuild": None, "Image": base.id})
        self._reporter.mark_done("")
        texts = base.config.get("OnBuild")
        if not texts:
            return []
        plural = "" if len(texts) == 1 else "s"
        self._reporter.note(f"# Executing {len(texts)} build trigger{plural}\n")
        return await self._job.tools.disk.run(parse_triggers, texts, self._stage.start.line, self.state.budget)

    # --- earlier stages ---

    def _find_stage(self, name: str) -> Stage | None:
        """An earlier stage by name or number, unless a named context replaces it."""
        stage = self._job.plan.find(name, self._stage.index)
        return stage if stage is not None and self._job.contexts.find(name) is None else None

    async def _image_of(self, name: str) -> tuple[str, Files] | None:
        stage = self._find_stage(name)
        if stage is not None:
            built = await self._built(stage)
            return built.state.image, built.files
        if parse_whole_number(name) is not None:
            raise InvalidArgument(f"invalid from flag value {name}: index out of bounds")
        return None

    # --- steps ---

    async def _run_step(self, instruction: Instruction) -> None:
        if instruction.name == "RUN":
            await runstep.run(self._layers, instruction)
        elif instruction.name in ("COPY", "ADD"):
            await copystep.copy(self._layers, instruction)
        else:
            await self._configure(instruction)

    async def _configure(self, instruction: Instruction) -> None:
        state, layers = self.state, self._layers
        config, comment = await self._job.tools.disk.run(evaluate, instruction, state)
        for note in state.notes:
            self._reporter.note(note)
        state.notes.clear()
        state.config = config
        command = [*layers.nop_command(comment[0]), *comment[1:]]
        user = str(config.get("User") or "") if instruction.name == "WORKDIR" and not self._job.classic else ""
        if user:
            command[-1] += f" --chown={user}"
        path = join("/", config["WorkingDir"]) if instruction.name == "WORKDIR" else ""
        files = cachekey.keys_after_workdir(layers.files, path, user) if path else None
        async with layers.lock_step(command, files=files, shown="".join(comment).removeprefix(NOP)) as done:
            if done:
                return
            if not path:
                await layers.commit(command)
                return
            async with layers.root() as root:
                await self._job.tools.disk.run(copystep.make_workdir, root.merged, path, user)
                await layers.commit_root(command, root)
