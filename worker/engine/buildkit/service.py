"""BuildKit's services `Control` and `LLBBridge`, as far as buildx uses them."""

import contextlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Final, Protocol

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument, NotFound, NotSupported
from api.types.build import DOCKERFILE, BuildFailed, BuildRequest, Built
from base.clock import Clock
from worker.engine.builder.client import Client
from worker.engine.builder.context import DEFAULT_DOCKERFILE
from worker.engine.builder.solver import combine_platforms
from worker.engine.buildkit.builds import Build, Builds, Owner
from worker.engine.buildkit.errors import Failed, to_status
from worker.engine.buildkit.exporter.attestation import AttestationRequest, add_attestations
from worker.engine.buildkit.exporter.export import INLINE, BuildExporter, check_exporters, check_index, check_names
from worker.engine.buildkit.filesync.projects import identify_project
from worker.engine.buildkit.history import History
from worker.engine.buildkit.llb import definition_of, image_of
from worker.engine.buildkit.messages import (
    BridgeSolve,
    BridgeSolved,
    CacheEntry,
    Capability,
    ControlSolve,
    ControlSolved,
    Definition,
    Empty,
    EvaluateRequest,
    Exporter,
    Pong,
    Ref,
    Refs,
    Result,
    ReturnRequest,
    SourceInfo,
    StatusRequest,
    StatusResponse,
    WorkerRecord,
)
from worker.engine.buildkit.options import FRONTEND, check, read
from worker.engine.buildkit.provenance import ProvenanceOptions, parse_options
from worker.engine.buildkit.session import Sessions
from worker.engine.buildkit.sessionclient import ClientDirectories, SessionClient
from worker.engine.buildkit.subrequests import lint, outline
from worker.engine.images.manifest import platform_to_json
from worker.engine.images.platforms import parse_platform
from worker.engine.images.service import ImageService
from worker.engine.registry.registries import Registries
from worker.engine.remotecache.manifest import InlineCache

CAPABILITIES: Final = (
    "solve.base", "return", "returnmap", "proto.refarray", "reference.output", "gateway.evaluate", "frontend.inputs"
)  # fmt: skip

_OUTPUTS: Final = ("exporter.multiple", "exporter.image.attestations", "cache.gha")
"""Several outputs of one build, attestations, and caches in GitHub's cache service: buildx leaves these out, without a
word, where they are not offered."""
CONFIG: Final = "containerimage.config"
Subrequest = Callable[[SourceInfo, BuildRequest], dict[str, bytes]]
_SUBREQUESTS: Final[Mapping[str, Subrequest]] = {
    "frontend.lint": lint.check,
    "frontend.outline": outline.build_outline,
    "frontend.targets": outline.list_targets,
}
"""Questions of `--check` and `--call`."""
_HOST_NETWORK: Final = "network.host"
"""Allowed by a client with `--allow`."""


class Solver(Protocol):
    """The builder (`worker.engine.builder.builder.Builder`)."""

    async def solve(self, request: BuildRequest, client: Client) -> Built: ...


class Service:
    """Serves all connections. Methods raise error kinds and `Failed`."""

    def __init__(
        self,
        solver: Solver,
        images: ImageService,
        registries: Registries,
        directories: ClientDirectories,
        sessions: Sessions,
        worker: WorkerRecord,
        clock: Clock,
    ) -> None:
        self._solver = solver
        self._images = images
        self._registries = registries
        self._directories = directories
        self._sessions = sessions
        self._worker = worker
        self._clock = clock
        self._builds = Builds(clock)
        self.history = History(clock)

    async def close(self) -> None:
        """End all builds; leftovers of steps are gone then."""
        await self._builds.close()

    # --- Control ---

    async def solve(self, request: ControlSolve) -> ControlSolved:
        """The whole of a build by gRPC: the image is exported once the client has given back the frontend's result."""
        owner = Owner(request.session, _HOST_NETWORK in request.entitlements)
        exporters = request.exporters
        if not exporters and request.exporter:
            exporters = [Exporter(type=request.exporter, attributes=request.exporter_attributes)]
        caches = request.cache.exports if request.cache is not None else []
        noted = InlineCache(any(entry.attributes.get("mode") == "max" for entry in caches)) if caches else None
        async with self._open_build(request.ref, owner, exporters, noted, internal=request.internal) as build:
            _refuse_graph(request.definition)
            _refuse_policy(request)
            check_exporters(exporters, request.cache)
            check_names(self._sessions.limits, exporters, caches)
            built: Built | None
            if request.frontend:
                built = await self._build(build, owner, _parse_solve_request(request, owner), request)
            else:
                built = _result_images_from_client(build, await build.wait_for_return())
            response = await self._export(build, owner, built, caches)
            self.history.record_response(request.ref, response)
        if built is None and request.session:
            # Such a question has not needed its session, whose connection over SSH may still be opening. buildx would
            # close it now, and print an error.
            with contextlib.suppress(NotFound):
                await (await self._sessions.get(request.session)).greet()
        return ControlSolved(response=response)

    async def build(
        self, ref: str, owner: Owner, request: BuildRequest, exporters: Sequence[Exporter]
    ) -> Mapping[str, str]:
        """The whole of a build by `POST /build`; returns names and digests of the image."""
        async with self._open_build(ref, owner, exporters) as build:
            check_exporters(exporters, None)
            check(request)
            self.history.record_request(ref, FRONTEND, {"filename": request.dockerfile, "target": request.target})
            response = await self._export(build, owner, await self._build(build, owner, request))
            self.history.record_response(ref, response)
            return response

    @contextlib.asynccontextmanager
    async def _open_build(
        self,
        ref: str,
        owner: Owner,
        exporters: Sequence[Exporter],
        noted: InlineCache | None = None,
        *,
        internal: bool = False,
    ) -> AsyncIterator[Build]:
        """A build from begin to end; calls that still work for the build are ended then. `internal`: a question of the
        client's own, which is in no history."""
        with self._builds.part_of(ref) as build:
            async with self._images.store.ingest() as pins:
                build.begin(owner, pins, exporters, noted)
                with contextlib.nullcontext() if internal else self.history.record_build(ref, exporters):
                    try:
                        yield build
                    finally:
                        await build.end()

    async def _export(
        self, build: Build, owner: Owner, built: Built | None, caches: Sequence[CacheEntry] = ()
    ) -> dict[str, str]:
        if built is None or not (build.exporters or caches):
            return {}
        session = await self._sessions.get(owner.session)
        check_names(session.limits, build.exporters, caches)  # another stack may have taken one during the build
        exporting = BuildExporter(self._images, self._registries, self._directories, session, build.progress)
        steps = build.noted.steps if build.noted is not None else []
        if any(entry.type == INLINE for entry in caches):
            built = await exporting.with_cache(built, steps)
            for image in (built.image, *built.platforms.values()):
                build.pin_image(image)
        response = await exporting.export(built, build.exporters) if build.exporters else {}
        for entry in caches:
            if entry.type != INLINE:
                response |= await exporting.export_cache(replace(built, stages=build.stages), steps, entry)
        return response

    async def status(self, request: StatusRequest) -> AsyncIterator[StatusResponse]:
        """The progress of a build; of an ended build, what was reported before."""
        if (log := self.history.progress_of(request.ref)) is not None:
            for news in log:
                yield news
            return
        with self._builds.part_of(request.ref) as build:
            if build.is_over:
                return
            await build.owner()
            with build.progress.register_watcher():
                while (latest := await build.progress.fetch()) is not None:
                    self.history.record_progress(request.ref, latest)
                    yield latest

    # --- LLBBridge ---

    async def ping(self) -> Pong:
        known = [Capability(id=name, enabled=True) for name in CAPABILITIES]
        return Pong(
            frontend=known,
            graph=[Capability(id=capability, enabled=True) for capability in _OUTPUTS],
            workers=[self._worker],
        )

    async def bridge_solve(self, ref: str, request: BridgeSolve) -> BridgeSolved:
        _refuse_graph(request.definition)
        if not request.frontend:
            return BridgeSolved(result=Result())  # a question without a build: buildx looks whether the call is offered
        with self._builds.part_of(ref) as build:
            subrequest = _SUBREQUESTS.get(request.options.get("requestid", ""))
            if subrequest is not None:
                return BridgeSolved(result=Result(metadata=await self._answer_subrequest(build, request, subrequest)))
            owner = await build.owner()
            self.history.record_request(ref, request.frontend, request.options)
            return BridgeSolved(
                result=await self._make_result(
                    build, await self._build(build, owner, _parse_solve_request(request, owner), request)
                )
            )

    async def _make_result(self, build: Build, built: Built) -> Result:
        """The response for the client, who gives it back as a whole."""
        config = self._images.store.config_bytes
        if not built.platforms:
            image_ref = Ref(id=build.register_image(built.image), definition=definition_of(built.image))
            return Result(ref=image_ref, metadata={CONFIG: await config(built.image)})
        refs = {name: Ref(id=build.register_image(image, name), definition=definition_of(image))
                for name, image in built.platforms.items()}  # fmt: skip
        metadata = {f"{CONFIG}/{name}": await config(image) for name, image in built.platforms.items()}
        listed = [{"ID": name, "Platform": platform_to_json(parse_platform(name))} for name in refs]
        return Result(
            refs=Refs(refs=refs), metadata={**metadata, "refs.platforms": msgspec.json.encode({"Platforms": listed})}
        )

    async def give_back(self, ref: str, request: ReturnRequest) -> Empty:
        with self._builds.part_of(ref) as build:
            await build.owner()
            build.set_client_result(request)
        return Empty()

    async def evaluate(self, ref: str, request: EvaluateRequest) -> Empty:
        """An image with a ref is built already."""
        with self._builds.part_of(ref) as build:
            if request.ref not in build.images:
                raise NotFound(f"no such ref: {request.ref[:64]}")
        return Empty()

    # --- calls of the frontend ---

    async def _answer_subrequest(self, build: Build, request: BridgeSolve, subrequest: Subrequest) -> dict[str, bytes]:
        """Answer a question about the Dockerfile, without a build."""
        options = {key: value for key, value in request.options.items() if key != "requestid"}
        parsed = read(request.frontend, options, {})
        session = await self._sessions.get((await build.owner()).session)
        async with contextlib.AsyncExitStack() as stack:
            client = SessionClient(parsed, session, build.progress, self._directories, stack)
            name = parsed.dockerfile or DEFAULT_DOCKERFILE
            try:
                async with client.directory(DOCKERFILE, only=[name, name.lower()]):
                    if client.source is None:
                        raise InvalidArgument(f"failed to read dockerfile: {name}: no such file")
                    return await self._directories.disk.run(subrequest, client.source, parsed)
            except BuildFailed as error:
                raise Failed(to_status(error, client.source)) from error

    async def _build(
        self, build: Build, owner: Owner, request: BuildRequest, parsed: AttestationRequest | None = None
    ) -> Built:
        """`request`: the message with the request, which may ask for attestations."""
        options = parse_options(parsed.options) if parsed is not None else ProvenanceOptions()
        if request.platforms:
            check_index(build.exporters, "several platforms")
        if parsed is not None and options:
            check_index(build.exporters, "attestations")
            request = replace(request, scanner=options.scanner, accounted=options.provenance)
        built = await build.run(self._solve(build, owner, request, parsed, options))
        build.stages += built.stages
        build.attestations |= built.attestations
        for image in {built.image, *built.platforms.values(), *built.stages}:
            build.pin_image(image)
        return built

    async def _solve(
        self,
        build: Build,
        owner: Owner,
        request: BuildRequest,
        parsed: AttestationRequest | None,
        options: ProvenanceOptions,
    ) -> Built:
        started_ns = self._clock.now_ns()
        session = await self._sessions.get(owner.session)
        async with contextlib.AsyncExitStack() as stack:
            project = identify_project(request.labels, build.exporters, parsed.options if parsed is not None else {})
            client = SessionClient(
                request, session, build.progress, self._directories, stack, build.noted, project, owner.uploaded
            )
            for kind in request.unusable_caches:
                client.warn(f"cache import type={kind} is not offered: it is passed over")
            try:
                built = await self._solver.solve(request, client)
            except BuildFailed as error:
                raise Failed(to_status(error, client.source)) from error
            if parsed is None or not options.provenance:
                return built
            built.taken.repositories |= client.commits
            times_ns = started_ns, self._clock.now_ns()
            return await add_attestations(
                self._images.store, options, build.ref, parsed, request, client.source, built, times_ns
            )


def _parse_solve_request(request: AttestationRequest, owner: Owner) -> BuildRequest:
    inputs = {name: image_of(definition) for name, definition in request.inputs.items()}
    return read(request.frontend, request.options, inputs, host_network=owner.host_network)


def _refuse_policy(request: ControlSolve) -> None:
    """A build that its policy forbids must not succeed."""
    if request.policy_session or (request.policy is not None and request.policy.rules):
        raise NotSupported(
            "cannot build: this builder does not enforce build policies (Dockerfile.rego, --policy, "
            "EXPERIMENTAL_BUILDKIT_SOURCE_POLICY). Use a builder of the docker-container driver, or remove the policy"
        )


def _refuse_graph(definition: Definition | None) -> None:
    if definition is not None and definition.ops:
        raise NotSupported("graphs of steps (LLB) are not offered: only Dockerfiles are built")


def _result_images_from_client(build: Build, returned: ReturnRequest) -> Built | None:
    """The images that the client chose; None for none. Raises Failed with the client's error."""
    if returned.error is not None and (returned.error.code or returned.error.message):
        raise Failed(returned.error)
    result = returned.result or Result()
    refs: Sequence[Ref] = [result.ref] if result.ref is not None else []
    if result.refs is not None:
        refs = list(result.refs.refs.values())
    refs = [ref for ref in refs if ref.id]
    for ref in refs:
        if ref.id not in build.images:
            raise InvalidArgument(f"no such ref: {ref.id[:64]}")
    chosen = {ref.id for ref in refs}
    images = [entry for ref, entry in build.images.items() if ref in chosen]  # in the order of the request
    platforms = {platform: image for image, platform in images if platform}
    if len(images) > 1 and not platforms:
        raise InvalidArgument("the client gives back several images, but not for several platforms")
    if not images:
        return None
    built = combine_platforms(platforms) if platforms else Built(images[0][0])
    attestations = {image: build.attestations[image] for image, _ in images if image in build.attestations}
    return replace(built, attestations=attestations)
