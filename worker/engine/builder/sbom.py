"""Lists of the packages in a build's result (SBOM), made by the image of a scanner.

By BuildKit's protocol, the scanner finds the result at a path in its environment, and writes statements with SPDX
documents to another path.
"""

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path

import msgspec

from api.errors import InvalidArgument, NotFound, ShoalError
from api.types.build import Attestation
from api.types.mount import Mount
from base import decoding
from worker.engine.builder.client import Client, Step
from worker.engine.builder.job import Job
from worker.engine.builder.steps.runner import Command, CommandFailed
from worker.engine.files.openat2 import open_file
from worker.engine.files.root import Root
from worker.engine.images.model import platform_of
from worker.engine.images.platforms import HOST
from worker.engine.images.progress import ignore_progress
from worker.engine.interfaces import ImageView

_DOCUMENT = "https://spdx.dev/Document"
_SUFFIX = ".spdx.json"
_SOURCE, _TARGET = "/run/src/core/sbom", "/run/out"
_BYTES_MAX = 256 << 20


class _Statement(msgspec.Struct):
    predicate: msgspec.Raw
    kind: str = msgspec.field(name="predicateType", default="")


class _Listener:
    """Shows the scanner's output in a step."""

    def __init__(self, step: Step) -> None:
        self._step = step

    def note(self, text: str) -> None:
        return

    def output(self, data: bytes, *, stderr: bool) -> None:
        self._step.output(data, stderr=stderr)

    async def drain(self) -> None:
        return


async def scan(job: Job, client: Client, images: Sequence[str]) -> dict[str, list[Attestation]]:
    """The statements about each image. Raises the errors of pulls, and InvalidArgument for a scanner that fails."""
    name = job.request.scanner
    scanner = await _get_scanner_image(job, name)
    return {image: await _run_scanner(job, client, name, scanner, image) for image in dict.fromkeys(images)}


async def _get_scanner_image(job: Job, name: str) -> ImageView:
    """The scanner's image. It runs on this host, whatever the result is for."""
    store = job.tools.store
    try:
        view = await job.tools.local_image(name, HOST)
    except NotFound:
        view = await store.resolve(await job.pull(name, None, ignore_progress))
    job.pin_image(view.id)
    return view


async def _run_scanner(job: Job, client: Client, name: str, scanner: ImageView, image: str) -> list[Attestation]:
    tools, config = job.tools, scanner.config
    words = [*(config.get("Entrypoint") or []), *(config.get("Cmd") or [])]
    if not words:
        raise InvalidArgument(f"scanner {name} does not have cmd")
    step = client.step(f"[{platform_of(tools.store.index.configs[image]).usual}] generating sbom using {name}")
    try:
        async with contextlib.AsyncExitStack() as stack:
            view = await tools.store.resolve(image)
            root = await stack.enter_async_context(tools.workspace.writable_root(view.layers, tools.remap))
            # Not the workspace's directory itself, whose cleanup trusts the names in it.
            target = await stack.enter_async_context(tools.workspace.directory()) / "out"
            await tools.disk.run(target.mkdir, 0o700)
            command = Command(
                words=words,
                env=[f"BUILDKIT_SCAN_SOURCE={_SOURCE}", f"BUILDKIT_SCAN_DESTINATION={_TARGET}/"],
                mounts=[
                    Mount(type="bind", source=str(root.merged), target=_SOURCE, read_only=True),
                    Mount(type="bind", source=str(tools.remap.remapped_path(target)), target=_TARGET),
                ],
                tmpfs={"/tmp": "exec"},
            )
            async with job.runner.run(scanner.id, command, _Listener(step)):
                attestations = await tools.disk.run(_read_statements, target, name)
    except CommandFailed as error:
        step.mark_failed(error.message)
        raise InvalidArgument(f"scanner {name} ended with exit code {error.code}") from error
    except ShoalError as error:
        step.mark_failed(error.message)
        raise
    step.mark_done()
    return attestations


def _read_statements(directory: Path, scanner: str) -> list[Attestation]:
    """The scanner's statements. It may have put links in the directory, which lead nowhere else."""
    top, attestations = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC), []
    try:
        for name in sorted(entry for entry in Root(top).names() if entry.endswith(_SUFFIX)):
            with open_file(top, name) as file:
                raw = file.read(_BYTES_MAX + 1)
            if len(raw) > _BYTES_MAX:
                raise InvalidArgument(f"scanner {scanner}: {name} is longer than {_BYTES_MAX >> 20} MiB")
            try:
                statement = decoding.from_json(raw, _Statement)
            except (msgspec.DecodeError, RecursionError) as error:
                raise InvalidArgument(f"scanner {scanner}: {name} is not an in-toto statement: {error}") from None
            if statement.kind != _DOCUMENT:
                raise InvalidArgument(
                    f"bundle entry {statement.kind[:80]} does not match required predicate type {_DOCUMENT}"
                )
            attestations.append(Attestation(_DOCUMENT, bytes(statement.predicate), name))
    except OSError as error:
        raise InvalidArgument(f"scanner {scanner}: failed to read its output: {error.strerror}") from error
    finally:
        os.close(top)
    if not attestations:
        raise InvalidArgument(f"scanner {scanner} wrote no {_SUFFIX} file")
    return attestations
