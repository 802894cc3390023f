"""Probes the cache for a stage without building it: the keys of its files, for steps that copy from it.

With these keys a cache may have the copy itself. Then the stage is not built, nor is its base image pulled.
"""

import asyncio
import contextlib

from api.errors import NotFound, ShoalError
from worker.engine.builder import cachekey
from worker.engine.builder.cachekey import UNKNOWN, Files, base_image
from worker.engine.builder.dockerfile.evaluate import Config, State, evaluate, join
from worker.engine.builder.dockerfile.parser import Instruction
from worker.engine.builder.dockerfile.stages import Stage, own_platform
from worker.engine.builder.job import Job
from worker.engine.builder.progress import Reporter
from worker.engine.builder.steps import copystep, runstep
from worker.engine.builder.steps.layers import LayerBuilder
from worker.engine.images import reference as references
from worker.engine.images.config import default_settings
from worker.engine.images.layers import chain_ids
from worker.engine.images.platforms import HOST, Platform, wanted_platform

SCRATCH = "scratch"
_DEPTH_MAX = 100
"""The probe follows stages by recursion, so a longer chain is built."""


class _Unforeseen(Exception):
    """Only the build of the stage will tell."""


class CacheProbe:
    """Looks ahead for one stage."""

    def __init__(self, job: Job) -> None:
        self._job = job
        self._stages: dict[int, LayerBuilder] = {}
        self._depth = 0
        self._looking = asyncio.Lock()

    async def keys_after_copy(self, layers: LayerBuilder, instruction: Instruction, index: int) -> Files:
        """The keys of the files after a COPY from a stage that need not be built. `index`: of the stage with the COPY,
        which `layers` has so far."""
        name, job = instruction.flags.get("from", ""), self._job
        if not layers.files.known or not name or job.plan.find(name, index) is None:
            return UNKNOWN
        try:
            async with self._looking:
                return await copystep.predict_keys(layers, instruction, await self._probe_origin(name, index, layers))
        except _Unforeseen, ShoalError, OSError:  # the build of the stage will say what is wrong
            return UNKNOWN

    async def _probe_origin(self, name: str, index: int, layers: LayerBuilder) -> Files:
        """The files that a step takes from a stage or image."""
        job = self._job
        if job.contexts.find(name, job.platform) is not None:
            raise _Unforeseen
        stage = job.plan.find(name, index)
        return (
            (await self._probe_stage(stage, layers.reporter)).files
            if stage is not None
            else (await self._probe_image(name, job.platform, layers))[1]
        )

    async def _probe_stage(self, stage: Stage, reporter: Reporter) -> LayerBuilder:
        if stage.index not in self._stages:
            if self._depth == _DEPTH_MAX:
                raise _Unforeseen
            self._depth += 1
            try:
                self._stages[stage.index] = await self._predict_layers(stage, reporter)
            finally:
                self._depth -= 1
        return self._stages[stage.index]

    async def _predict_layers(self, stage: Stage, reporter: Reporter) -> LayerBuilder:
        job = self._job
        state = State(default_settings(), job.arguments.for_stage(), escape=job.plan.escape, last_wins=True)
        layers = LayerBuilder(job, state, reporter, _skip_stage, cached=False)
        config = await self._probe_base(stage, layers)
        if config.get("OnBuild"):
            raise _Unforeseen
        state.inherit_config({**default_settings(), **config, "OnBuild": None})
        for instruction in stage.steps:
            layers.files = await self._probe_step(layers, instruction, stage.index)
            if not layers.files.known:
                raise _Unforeseen
        return layers

    async def _probe_base(self, stage: Stage, layers: LayerBuilder) -> Config:
        """Take the files of the base; returns its settings."""
        job, state = self._job, layers.state
        platform = wanted_platform(await job.tools.disk.run(own_platform, stage, job.arguments) or job.request.platform)
        layers.platform = platform.usual if platform is not None else None
        name = await job.tools.disk.run(job.arguments.expand_meta, stage.start.args[0], job.plan.escape)
        if job.contexts.find(name, layers.platform) is not None:
            raise _Unforeseen
        below = job.plan.find(name, stage.index, by_name_only=True)
        if below is not None:
            other = await self._probe_stage(below, layers.reporter)
            state.args, state.order = job.arguments.for_stage(other.state.args), dict(other.state.order)
            layers.files = other.files
            return other.state.config
        if name == SCRATCH:
            layers.files = Files()
            return {}
        config, layers.files = await self._probe_image(name, layers.platform, layers)
        return config

    async def _probe_image(self, name: str, wanted: Platform | None, layers: LayerBuilder) -> tuple[Config, Files]:
        """The settings and files of an image, which may be in a registry alone."""
        tools, platform = self._job.tools, wanted or HOST
        if not self._job.request.pull:
            with contextlib.suppress(NotFound):
                view = await tools.local_image(name, platform)
                return dict(view.config), layers.files_of(view.id, platform)
        login = await self._job.client.login(references.parse(name).tagged().domain)
        image, digest = await tools.registries.fetch_config(name, login, platform)
        chains = chain_ids(image.rootfs.diff_ids)
        return image.config or {}, base_image(chains[-1] if chains else "", [digest], platform.usual)

    async def _probe_step(self, layers: LayerBuilder, instruction: Instruction, index: int) -> Files:
        state = layers.state
        if instruction.name == "RUN":
            return await runstep.predict_keys(layers, instruction, lambda name: self._probe_origin(name, index, layers))
        if instruction.name in ("COPY", "ADD"):
            name = await self._job.tools.disk.run(state.expand, instruction.flags.get("from", ""))
            origin = await self._probe_origin(name, index, layers) if name else None
            return await copystep.predict_keys(layers, instruction, origin)
        state.config, _ = await self._job.tools.disk.run(evaluate, instruction, state)
        if instruction.name != "WORKDIR":
            return layers.files
        return cachekey.keys_after_workdir(
            layers.files, join("/", state.config["WorkingDir"]), str(state.config.get("User") or "")
        )


async def _skip_stage(_name: str) -> None:
    """No stage is built for this."""
    raise _Unforeseen
