"""COPY and ADD as steps of a stage: from the context, other images, the web, Git repositories, and documents in the
Dockerfile."""

import contextlib
import hashlib
import os
import stat
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument, ShoalError
from worker.engine.builder import cachekey, git, history
from worker.engine.builder.cachekey import UNKNOWN, Copied, Files
from worker.engine.builder.dockerfile.evaluate import NOP, join
from worker.engine.builder.dockerfile.globs import may_match_nothing
from worker.engine.builder.dockerfile.heredocs import Heredoc, parse_opening
from worker.engine.builder.dockerfile.modes import parse_mode
from worker.engine.builder.dockerfile.parser import Instruction
from worker.engine.builder.downloads import download, is_web_address
from worker.engine.builder.scope import check_download
from worker.engine.builder.steps import copying, sources
from worker.engine.builder.steps.contenthash import checksum
from worker.engine.builder.steps.fileattrs import FileAttrs
from worker.engine.builder.steps.layers import LayerBuilder, Origin, open_on_stack
from worker.engine.builder.steps.owners import owner_of
from worker.engine.builder.steps.sources import Source
from worker.engine.builder.steps.workspace import MountedRoot
from worker.engine.files.descriptors import directory_fd

_CHECKSUM = "sha256:"


async def copy(layers: LayerBuilder, instruction: Instruction) -> None:
    """Run one COPY or ADD. Raises InvalidArgument, NotFound, Upstream."""
    step = await layers.job.tools.disk.run(_Copy, layers, instruction)
    await step.run()


async def predict_keys(layers: LayerBuilder, instruction: Instruction, origin: Files | None) -> Files:
    """The keys of the files after a COPY or ADD that is not carried out. `origin`: those of the stage or image in
    `--from`; None without one. Raises the errors of `copy`."""
    step = await layers.job.tools.disk.run(_Copy, layers, instruction)
    return await step.predict_keys(origin)


async def describe(layers: LayerBuilder, instruction: Instruction) -> str:
    """A COPY or ADD in the history of a BuildKit build."""
    return (await layers.job.tools.disk.run(_Copy, layers, instruction)).describe()


class _Taken(msgspec.Struct):
    """What the step copies, for its key."""

    paths: dict[str, list[str]] = msgspec.field(default_factory=dict)
    """The files that paths and patterns stand for."""
    root: int = -1
    origin: Origin = msgspec.field(default_factory=lambda: Origin([]))
    """The stage or image with these files, unless they are in a directory of the client's."""
    documents: list[Copied] = msgspec.field(default_factory=list)
    foreign: bool = False
    """There are also sources from elsewhere."""


class _Copy:
    def __init__(self, layers: LayerBuilder, instruction: Instruction) -> None:
        """Expands the instruction's words, and so belongs in a thread."""
        self._layers = layers
        self._instruction = instruction
        self._name = instruction.name
        self._parents = instruction.flags.get("parents") == "true"
        self._linked = instruction.flags.get("link") == "true"
        expand = layers.state.expand
        self._from = expand(instruction.flags.get("from", ""))
        self._chown, self._chmod = (expand(instruction.flags.get(flag, "")) for flag in ("chown", "chmod"))
        self._taken = _Taken()
        self._patterns = [expand(text) for text in instruction.many.get("exclude", ())]
        self._checksum = expand(instruction.flags.get("checksum", ""))
        # A word that begins a heredoc has no variables.
        self._arguments = [
            word if instruction.documents and parse_opening(word, layers.state.escape) else expand(word)
            for word in instruction.args
        ]

    async def run(self) -> None:
        layers, name = self._layers, self._name
        *texts, target = self._arguments
        many = f"When using {name} with more than one source file, the destination must be a directory and end with a /"
        if layers.job.classic and len(texts) > 1 and not target.endswith("/") and not self._parents:
            raise InvalidArgument(many)
        slash, destination = self._resolve_destination(target)
        mode = parse_mode(self._chmod) if self._chmod else FileAttrs().mode
        async with contextlib.AsyncExitStack() as stack:
            opened = await self._open_sources(stack, texts)
            if not opened and (layers.job.classic or not any(map(may_match_nothing, texts))):
                raise InvalidArgument(f"{name} failed: no source files were specified")
            if len(opened) > 1 and not slash and layers.job.classic:
                raise InvalidArgument(many)
            command = layers.nop_command(
                f"{NOP}{name} {self._cache_key_flags()}{sources.combined_digest(opened)} in {target} "
            )
            after = await self._keys_after(target, destination) if layers.files.known else UNKNOWN
            async with layers.lock_step(command, files=after, shown=self.describe()) as done:
                if done:
                    return
                if not self._from and layers.may_lend():
                    opened = [replace(source, lent=True) for source in opened]
                async with layers.root() as root:
                    disk = layers.job.tools.disk
                    owner, unknown = await disk.run(
                        partial(owner_of, self._chown, root.merged, classic=layers.job.classic)
                    )
                    if unknown:
                        absent, (uid, gid) = " and no ".join(unknown), owner
                        text = f"--chown={self._chown}: the image has no {absent}, so the files belong to {uid}:{gid}"
                        layers.job.client.warn(text, line=self._instruction.line)
                    if layers.job.classic:
                        look = FileAttrs(owner, mode, copied=mode(stat.S_IFDIR | 0o755))
                    else:
                        preserves_owner = bool(self._from) and not self._chown
                        archived = owner if self._chown else None
                        # `u=rwx` is for what is copied alone; new directories are made with a umask.
                        above = mode(0) & 0o755 if self._chmod[:1].isdigit() else 0o755
                        look = FileAttrs(
                            owner=None if preserves_owner else owner,
                            mode=mode,
                            unpacked=owner,
                            archived=archived,
                            above=owner,
                            directories=above,
                            copied=above,
                            replaces=self._linked,
                        )
                    await disk.run(copy_all, root, opened, destination or "/", look)
                    await layers.commit_root(command, root)

    def describe(self) -> str:
        flags = {"chown": self._chown, "chmod": self._chmod}
        return history.describe_copy(self._name, flags, self._arguments, parents=self._parents)

    def _resolve_destination(self, target: str) -> tuple[str, str]:
        """A slash if it must be a directory, and its path."""
        slash = "/" if target.endswith(("/", "/.")) or target in (".", "") or self._parents else ""
        return slash, join(self._layers.state.config.get("WorkingDir") or "/", target or ".").rstrip("/") + slash

    async def predict_keys(self, origin: Files | None) -> Files:
        *texts, target = self._arguments
        if self._name == "ADD" and any(git.is_git(text) or is_web_address(text) for text in texts):
            return UNKNOWN
        async with contextlib.AsyncExitStack() as stack:
            if origin is None:
                await self._open_sources(stack, texts)
            else:
                self._taken = _Taken({text: [] for text in texts}, origin=Origin([], files=origin))
            return await self._keys_after(target, self._resolve_destination(target)[1])

    async def _keys_after(self, target: str, destination: str) -> Files:
        """The keys of the files after this step."""
        taken, excluding = self._taken, "exclude" in self._instruction.many
        if taken.foreign or self._parents or excluding or any("\\" in text for text in taken.paths):
            return UNKNOWN
        copied = taken.documents
        if taken.paths:
            sent, disk = not taken.origin.image, self._layers.job.tools.disk
            here = taken.root >= 0
            content = await disk.run(checksum, taken.root, taken.paths, sent=sent) if here else ""
            copied = [Copied(taken.origin.files, list(taken.paths), content), *copied]
        return cachekey.copy(
            self._layers.files,
            copied,
            destination.rstrip("/") + "/." if target.endswith("/.") else destination or "/",
            chown=self._chown,
            chmod=self._chmod,
            unpack=self._name == "ADD" and self._instruction.flags.get("unpack") != "false",
            linked=self._linked,
        )

    def _keeps_owners(self) -> bool:
        return bool(self._from) and not self._layers.job.classic

    def _cache_key_flags(self) -> str:
        """Flags that change the result without changing a source's digest."""
        flags = f"--chown={self._chown}" if self._chown else ""
        if flags and self._name == "ADD" and not self._layers.job.classic:
            flags += "  "  # layers of earlier releases have other owners (`FileAttrs.archived`), and must not be found
        flags += f"--chmod={self._chmod} " if self._chmod else ""
        flags += f"--unpack={self._instruction.flags['unpack']} " if "unpack" in self._instruction.flags else ""
        return flags + ("--parents " if self._parents else "")

    # --- sources ---

    async def _open_sources(self, stack: contextlib.AsyncExitStack, texts: Sequence[str]) -> list[Source]:
        disk, documents = self._layers.job.tools.disk, list(self._instruction.documents)
        adding = self._name == "ADD"
        root_fd: int | None = None
        opened: list[Source] = []
        for text in texts:
            if documents and parse_opening(text, self._layers.state.escape):
                opened.append(await self._open_heredoc(stack, documents.pop(0)))
            # `github.com/…` may be a path in the context
            elif adding and git.is_git(text) and not text.startswith("github.com/"):
                self._taken.foreign = True
                opened.append(await self._open_repository(stack, text))
            elif adding and is_web_address(text):
                self._taken.foreign = True
                opened.append(await self._download_source(stack, text))
            else:
                if self._instruction.flags.get("checksum"):
                    raise InvalidArgument("checksum can't be specified for files of the build context")
                root_fd = await self._open_source_root(stack) if root_fd is None else root_fd
                these = await disk.run(
                    sources.find_sources,
                    root_fd,
                    text,
                    what=self._name,
                    unpack=adding and self._instruction.flags.get("unpack") != "false",
                    from_context=not self._from,
                    parents=self._parents,
                    exclude=self._patterns,
                    owned=self._keeps_owners(),
                    strict=self._layers.job.classic,
                )
                opened += these
                self._taken.root, self._taken.paths[text] = root_fd, [source.path for source in these]
        return opened

    async def _open_source_root(self, stack: contextlib.AsyncExitStack) -> int:
        job = self._layers.job
        if not self._from:
            return open_on_stack(stack, await job.contexts.get(whole=self._layers.triggered))
        self._taken.origin = origin = await self._layers.resolve_origin(self._from)
        root = await stack.enter_async_context(job.tools.workspace.writable_root(origin.layers))
        return open_on_stack(stack, root.merged)

    async def _open_heredoc(self, stack: contextlib.AsyncExitStack, document: Heredoc) -> Source:
        state, tools = self._layers.state, self._layers.job.tools
        text = await tools.disk.run(lambda: state.expand_heredoc(document.text) if document.expand else document.text)
        scratch = await stack.enter_async_context(tools.workspace.directory())
        data = text.encode("utf-8", "surrogateescape")
        await tools.disk.run(_write_file, scratch / "document", data)
        self._taken.documents.append(cachekey.heredoc_source(document.name, data))
        digest = hashlib.sha256(document.name.encode() + b"\0" + data).hexdigest()
        return Source(
            open_on_stack(stack, scratch), "document", False, f"file:{digest}", document.name.rpartition("/")[2]
        )

    async def _open_repository(self, stack: contextlib.AsyncExitStack, address: str) -> Source:
        job, flags = self._layers.job, self._instruction.flags
        tools = job.tools
        check_download(tools.limits, address)
        scratch = await stack.enter_async_context(tools.workspace.directory())
        source, files = git.parse(address), scratch / "files"
        await tools.disk.run(files.mkdir)
        try:
            commit = await git.fetch(source, files, job.client.agent, keep=flags.get("keep-git-dir") == "true")
        except ShoalError as error:
            raise error.reword(f"ADD failed: {error.message}") from error
        job.taken.repositories[address] = commit
        if not commit.startswith(self._checksum):
            raise InvalidArgument(f"ADD failed: expected checksum to match {self._checksum}, got {commit}")
        files = await tools.disk.run(git.resolve_subdirectory, files, source.directory)
        (checkout,) = await tools.disk.run(
            sources.find_sources, open_on_stack(stack, files), ".", what="ADD", unpack=False, from_context=True,
            exclude=self._patterns,
        )  # fmt: skip
        # The digest uses the commit, because git's own files differ after each clone.
        parts = ["git", commit, source.directory, flags.get("keep-git-dir", ""), *map(repr, self._patterns)]
        return replace(checkout, digest=":".join(parts))

    async def _download_source(self, stack: contextlib.AsyncExitStack, address: str) -> Source:
        tools, flags = self._layers.job.tools, self._instruction.flags
        check_download(tools.limits, address)
        scratch = await stack.enter_async_context(tools.workspace.directory())
        try:
            got = await download(address, scratch / "download", tools.disk)
        except ShoalError as error:
            raise error.reword(f"ADD failed: {error.message}") from error
        job = self._layers.job
        if flags.get("checksum") or job.request.accounted:
            digest = await tools.disk.run(_sha256, scratch / "download")
            job.taken.files[address] = digest
            if flags.get("checksum"):
                _verify_checksum(digest, self._checksum, address)
        if not got.name and self._instruction.args[-1].endswith("/"):
            raise InvalidArgument(f"cannot determine filename for source {address}")
        source = await tools.disk.run(_as_source, stack, scratch, got.name, got.modified_ns)
        return replace(source, unpack=flags.get("unpack") == "true")


def _write_file(path: Path, data: bytes) -> None:
    path.write_bytes(data)
    path.chmod(0o644)


def _sha256(file: Path) -> str:
    with open(file, "rb") as reader:
        return hashlib.file_digest(reader, "sha256").hexdigest()


def _verify_checksum(digest: str, checksum: str, address: str) -> None:
    if not checksum.startswith(_CHECKSUM):
        raise InvalidArgument(f"unsupported checksum {checksum!r}: only sha256:... is offered")
    actual = _CHECKSUM + digest
    if actual != checksum.lower():
        raise InvalidArgument(f"ADD failed: digest mismatch {actual}: {checksum} of {address}")


def _as_source(stack: contextlib.AsyncExitStack, scratch: Path, name: str, modified_ns: int) -> Source:
    file = scratch / "download"
    file.chmod(0o600)
    os.utime(file, ns=(modified_ns, modified_ns))
    (source,) = sources.find_sources(
        open_on_stack(stack, scratch), "download", what="ADD", unpack=False, from_context=True
    )
    return replace(source, name=name)


def make_workdir(merged: Path, path: str, user: str) -> None:
    """The directory of a WORKDIR; "" is root's. Raises InvalidArgument."""
    owner = owner_of(user, merged, classic=False).owner
    with directory_fd(merged) as root:
        copying.make_directories(root, path, owner)


def copy_all(root: MountedRoot, all_sources: Sequence[Source], destination: str, look: FileAttrs) -> None:
    """Copy to a path in a root. Raises InvalidArgument."""
    with directory_fd(root.merged) as merged:
        # With several sources, a later source may change a file of an earlier one, which must then be in the root.
        aside = root.aside if len(all_sources) == 1 else None
        for source in all_sources:
            copying.copy(source, merged, destination, look, aside)
