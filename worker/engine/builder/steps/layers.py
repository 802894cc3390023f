"""Images on images: how the steps of a stage are found in the cache, or made."""

import contextlib
import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

import msgspec

from api.errors import InvalidArgument, NotFound, ShoalError, Upstream
from api.types.build import LAYOUT
from base.clock import ZERO_TIME
from base.ids import short_id
from worker.engine.builder import history
from worker.engine.builder.cache import find_cached, find_named, is_below, key_of
from worker.engine.builder.cachekey import UNKNOWN, Files, base_image
from worker.engine.builder.dockerfile.evaluate import NOP, Config, State, shell_of
from worker.engine.builder.job import Job
from worker.engine.builder.progress import Reporter
from worker.engine.builder.scope import mark
from worker.engine.builder.steps.committer import NewImage
from worker.engine.builder.steps.workspace import MountedRoot
from worker.engine.files.descriptors import directory_fd
from worker.engine.images import reference as references
from worker.engine.images.model import platform_of
from worker.engine.images.platforms import HOST, Platform
from worker.engine.images.progress import Report
from worker.engine.interfaces import ImageView
from worker.engine.remotecache.importer import CacheImporter
from worker.engine.remotecache.manifest import MadeStep


class Origin(msgspec.Struct, frozen=True):
    """Where `--from` takes files from."""

    layers: Sequence[Path]
    """Lowest first."""
    image: str = ""
    """The image's id; "" for a directory of the client."""
    files: Files = UNKNOWN


class LayerBuilder:
    """The images of one stage. `state` has the newest image."""

    def __init__(
        self,
        job: Job,
        state: State,
        reporter: Reporter,
        stage_image: Callable[[str], Awaitable[tuple[str, Files] | None]],
        *,
        cached: bool,
    ) -> None:
        """
        Args:
            stage_image: returns an earlier stage's image with its keys, by name or number; None for an unknown stage.
            cached: use the cache.
        """
        self.job = job
        self.state = state
        self.reporter = reporter
        self.platform: Platform | None = None
        self.relabelled = False
        """The base is for another platform than the stage. What is made of it counts as the stage's."""
        self.triggered = False
        """The present steps come from the base image's ONBUILD instructions, so their needs were not known before."""
        self.files = UNKNOWN
        """The keys of the newest image's files."""
        self.made = False
        """A step that caches can have was found in none."""
        self._stage_image = stage_image
        self._cached = cached
        self._sources = job.sources
        self._shown = ""
        """The present step in the history of a BuildKit build."""

    def set_base_image(self, image: str) -> None:
        self.state.image = image
        self.job.pin_image(image)

    @contextlib.asynccontextmanager
    async def lock_step(
        self, command: list[str], container_config: Config | None = None, files: Files | None = None, *, shown: str
    ) -> AsyncIterator[bool]:
        """Keep other builds from making the same step for the time of a `with` block. Yields True if the step was found
        in the cache and is done. `files`: the keys of what the step makes; None for a step that changes no files.
        `shown`: the step in the history of a BuildKit build."""
        self._shown = shown
        async with self._lock_step(command, self._step_config(command, container_config), files) as done:
            yield done
        if files is not None and files is not self.files:
            self._record_image_files(files)

    async def find_cached_image(self, files: Files, shown: str) -> str | None:
        """The image of a step whose sources are not here; None if no cache has it. `shown`: as for `lock_step`."""
        self._shown = shown
        command = self.nop_command(f"{NOP}COPY {files.keys[0].id}")
        return await self._import_from_cache(files, command, self._step_config(command))

    def _step_config(self, command: list[str], override: Config | None = None) -> Config:
        """The step's key in the cache."""
        config, limits = override or {**self.state.config, "Cmd": command}, self.job.tools.limits
        return config if limits is None else {**config, "Cmd": [*config["Cmd"], mark(limits.scope)]}

    def continue_from_cached(self, image: str, files: Files) -> None:
        """Go on from an image that `find_cached_image` has found."""
        self._continue_from(image)
        self._record_image_files(files)

    def _record_image_files(self, files: Files) -> None:
        """Remember the newest image's files, also for caches."""
        self.files = files
        job, chains = self.job, self._layer_chains()
        if job.noted is not None and chains:
            created = job.tools.store.index.configs[self.state.image].created or ZERO_TIME
            job.noted.steps += [MadeStep(key, chains[-1], created) for key in files.keys]

    @contextlib.asynccontextmanager
    async def _lock_step(
        self, command: list[str], container_config: Config, files: Files | None
    ) -> AsyncIterator[bool]:
        step_images = self.job.made
        if not self._cached and step_images is None:
            self.made |= files is not None and files.is_cacheable
            yield False
            return
        platform = self.platform or HOST
        about = msgspec.json.encode([self.state.image, str(platform), key_of(container_config)], order="sorted")
        key = hashlib.sha256(about).hexdigest()
        async with self.job.tools.steps.of(key):
            if step_images is not None and key in step_images:
                self._continue_from(step_images[key])
                yield True
                return
            done = self._cached and await self._try_cache(command, container_config, files)
            if not done:
                self.made |= files is not None and files.is_cacheable
                self.reporter.on_cache_miss()
            yield done
            if step_images is not None:
                step_images[key] = self.state.image

    async def _try_cache(self, command: list[str], container_config: Config, files: Files | None) -> bool:
        job = self.job
        index = job.tools.store.index
        cached_image = find_cached(
            index,
            self.state.image,
            container_config,
            self.platform or HOST,
            relabelled=self.relabelled,
            classic=job.classic,
        )
        named_only = job.classic and bool(job.request.cache_from)
        if cached_image is None or (named_only and not is_below(index, cached_image, self._sources)):
            cached_image = await self._find_in_cache_images(command, container_config)
        if cached_image is None and files is not None:
            cached_image = await self._import_from_cache(files, command, container_config)
        if cached_image is None:
            return False
        self._continue_from(cached_image)
        return True

    def _continue_from(self, cached_image: str) -> None:
        """Go on from the image of the same step, made before."""
        self.reporter.mark_cached()
        self.set_base_image(cached_image)
        self.state.config["Image"] = cached_image

    async def _find_in_cache_images(self, command: list[str], container_config: Config) -> str | None:
        """The image of this step, made from one of the user's cache images; None if none of them contains the step."""
        tools = self.job.tools
        source = find_named(tools.store.index, self.state.image, " ".join(command), self._sources, self.platform)
        if source is None:
            return None
        self._sources = [source]  # later steps may only continue the same history
        return await tools.committer.reuse_layer(self._new_image(command, container_config), source)

    async def _import_from_cache(self, files: Files, command: list[str], container_config: Config) -> str | None:
        """The image of this step, made with the step's files from a cache; None if no cache has them."""
        tools = self.job.tools
        for steps in self.job.caches:
            try:
                known = next((cached for key in files.keys if (cached := steps.find(key)) is not None), None)
                if known is not None:
                    bring = partial(CacheImporter(tools.registries).fetch_layers, steps, known)
                    image = await tools.committer.adopt(self._new_image(command, container_config), known, bring)
                    if image is not None:
                        return image
            except ShoalError as error:
                self.job.client.warn(f"failed to use a cached step: {error.message}")
        return None

    def _new_image(self, command: list[str], container_config: Config) -> NewImage:
        """An image for the step, without its layer."""
        image = NewImage(
            self.state.image,
            self.state.config,
            container_config,
            " ".join(command),
            author=self.state.author,
            platform=self.platform or HOST,
            relabelled=self.relabelled,
        )
        if self.job.classic:
            return image
        return msgspec.structs.replace(
            image, created_by=self._shown, comment=history.COMMENT, step_key=image.created_by
        )

    async def make_empty_image(self) -> None:
        """Give a stage from scratch an image, unless a step has made one."""
        if self.state.image:
            return
        command = self.nop_command(f"{NOP}FROM scratch")
        async with self.lock_step(command, shown="FROM scratch") as done:
            if not done:
                await self.commit(command)

    async def commit_root(self, command: list[str], root: MountedRoot) -> None:
        """Make the step's image from the changes in a root. The root can't be used afterwards."""
        workspace = self.job.tools.workspace
        unmounted = await workspace.unmount(root)
        await self.commit(command, upper=root.upper, give=unmounted)
        if root.aside.lent:
            workspace.borrowing.add(self._layer_chains()[-1])

    def may_lend(self) -> bool:
        """Whether the next layer may contain hard links to files of the client's directories, instead of copies. Only
        one layer of an image may have such links: `cp` refuses to copy a file onto another name of the same file."""
        return self.job.tools.workspace.borrowing.isdisjoint(self._layer_chains())

    def _layer_chains(self) -> Sequence[str]:
        images = self.job.tools.store.index.images
        return images[self.state.image].chains if self.state.image else ()

    async def commit(
        self,
        command: list[str],
        container_config: Config | None = None,
        *,
        upper: Path | None = None,
        give: bool = False,
        container: str = "",
        without: Sequence[str] = (),
    ) -> None:
        """Make the image of a step. `without`: mount points to leave out, see `NewImage`."""
        state = self.state
        container_config = self._step_config(command, container_config)
        image = await self.job.tools.committer.commit(
            msgspec.structs.replace(
                self._new_image(command, {**container_config, "Hostname": short_id(container)}),
                upper=upper,
                without=without,
                give=give,
                container=container,
                built=True,
                classic=self.job.classic,
            )
        )
        if self.job.classic:
            self.job.tools.store.publish("create", image, image)
        self.set_base_image(image)
        state.config = {**state.config, "Image": image}

    @contextlib.asynccontextmanager
    async def root(self) -> AsyncIterator[MountedRoot]:
        """A writable root over the stage's image."""
        layers: Sequence[Path] = ()
        if self.state.image:
            layers = (await self.job.tools.store.resolve(self.state.image)).layers
        async with self.job.tools.workspace.writable_root(layers) as root:
            yield root

    def nop_command(self, comment: str) -> list[str]:
        """The history text of a step without a command."""
        return [*shell_of(self.state.config), comment]

    # --- other images ---

    async def ensure_image(self, name: str, platform: Platform | None, report: Report, *, pull: bool) -> ImageView:
        """An image for a platform. It is pulled if this host lacks it, or if `pull` is set."""
        view = await self._find_or_pull_image(name, platform, report, pull=pull)
        self.job.taken.images[name, view.id] = None
        return view

    async def _find_or_pull_image(
        self, name: str, platform: Platform | None, report: Report, *, pull: bool
    ) -> ImageView:
        store = self.job.tools.store
        if self.job.layouts is not None and name.startswith(LAYOUT):
            return await store.resolve(await self.job.layouts(name, platform or HOST, report))
        if not pull:
            with contextlib.suppress(NotFound):
                view = await self.job.tools.local_image(name, platform or HOST)
                if platform is None or platform.is_satisfied_by(platform_of(store.index.configs[view.id])):
                    return view
        return await store.resolve(await self.job.pull(name, platform, report))

    async def resolve_origin(self, name: str) -> Origin:
        """The object that `--from` names: a context of the client, another stage, or an image, which may be pulled.
        An image is taken for the platform of the build, whatever the platform of this stage."""
        job = self.job
        context = job.contexts.find(name, job.platform)
        named = context.image if context is not None else ""
        if context is not None and not named:
            return Origin([await job.contexts.get(context.name)])
        stage = None if named else await self._stage_image(name)
        if stage is not None and not stage[0]:
            raise InvalidArgument(f"invalid from flag value {name}: the stage made no image")
        try:
            if stage is not None:
                view, files = await job.tools.store.resolve(stage[0]), stage[1]
            else:
                view = await self.ensure_image(named or name, job.platform, self.reporter.on_pull_progress, pull=False)
                files = self.files_of(view.id, job.platform)
        except (NotFound, Upstream) as error:
            raise error.reword(f"invalid from flag value {name}: {error.message}") from error
        job.pin_image(view.id)
        return Origin(view.layers, view.id, files)

    def files_of(self, image: str, platform: Platform | None) -> Files:
        """The keys of an image's files."""
        if not self.job.uses_cache_keys:
            return UNKNOWN
        index = self.job.tools.store.index
        digests = [
            references.parse(key).digest for key in index.references if "@" in key and image in index.images_of(key)
        ]
        chains = index.images[image].chains
        return base_image(chains[-1] if chains else "", digests, (platform or HOST).usual)


def open_on_stack(stack: contextlib.AsyncExitStack, directory: Path) -> int:
    """A descriptor of the directory until the stack is closed."""
    return stack.enter_context(directory_fd(directory))
