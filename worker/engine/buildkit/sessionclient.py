"""The client of a build, asked over a session: `worker.engine.builder.client.Client`."""

import asyncio
import contextlib
import json
import os
import re
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import msgspec

from api.errors import NotFound, NotSupported
from api.types.auth import AuthConfig
from api.types.build import CONTEXT, DOCKERFILE, BuildFailed, BuildRequest
from base.offload import Pool
from base.text import decode_text_file
from worker.engine.builder.client import Step
from worker.engine.builder.context import DEFAULT_DOCKERFILE, DOCKERFILE_BYTES_MAX, IGNORE_FILE
from worker.engine.builder.steps.workspace import Workspace
from worker.engine.buildkit.contents import Contents
from worker.engine.buildkit.filesync.receive import Receiver
from worker.engine.buildkit.filesync.transfer import receive_directory
from worker.engine.buildkit.filesync.trees import Trees
from worker.engine.buildkit.messages import SourceInfo
from worker.engine.buildkit.options import is_address, is_built_in
from worker.engine.buildkit.progress import Progress
from worker.engine.buildkit.remote import fetch, leave_out
from worker.engine.buildkit.session import Session
from worker.engine.buildkit.session_messages import (
    Credentials,
    CredentialsRequest,
    Packet,
    SecretRequest,
    SecretResponse,
)
from worker.engine.buildkit.sshforward import serve_agent
from worker.engine.files.openat2 import open_file
from worker.engine.images.reference import DEFAULT_DOMAIN
from worker.engine.registry.interfaces import ContentStore
from worker.engine.remotecache.manifest import InlineCache

FILES = "/moby.filesync.v1.FileSync/DiffCopy"
SECRET = "/moby.buildkit.secrets.v1.Secrets/GetSecret"
CREDENTIALS = "/moby.filesync.v1.Auth/Credentials"
_HUB_HOST = "registry-1.docker.io"
"""The host under which clients keep the login of the official registry."""
_SYNTAX = re.compile(r"\s*#\s*syntax\s*=\s*(\S.*?)\s*", re.IGNORECASE)


class ClientDirectories(msgspec.Struct, frozen=True):
    """Where files of clients lie."""

    trees: Trees
    workspace: Workspace
    disk: Pool


class SessionClient:
    """Satisfies `worker.engine.builder.client.Client`. Fetched files stay until `stack` is closed."""

    def __init__(
        self,
        request: BuildRequest,
        session: Session,
        progress: Progress,
        directories: ClientDirectories,
        stack: contextlib.AsyncExitStack,
        noted: InlineCache | None = None,
        project: str = "",
        uploaded: Path | None = None,
    ) -> None:
        """`project`: from `identify_project`. Without one, no files are kept for later builds. `uploaded`: see
        `Owner`."""
        self._uploaded = uploaded
        self._project = project
        self.noted = noted
        self._request = request
        self._session = session
        self._progress = progress
        self._directories = directories
        self._stack = stack
        self._fetched: dict[str, Path] = {}
        self._fetching = asyncio.Lock()
        self.commits: dict[str, str] = {}
        """Of repositories that are build contexts, by address."""
        self.source: SourceInfo | None = None
        """The Dockerfile, once received."""

    # --- reports ---

    def step(self, name: str, *, inputs: Sequence[Step] = ()) -> Step:
        return self._progress.begin_step(name, inputs)

    def warn(self, short: str, *, line: int = 0, url: str = "") -> None:
        self._progress.warn(short, url, self.source, line)

    # --- files ---

    @contextlib.asynccontextmanager
    async def directory(
        self, name: str, *, only: Sequence[str] = (), without: Sequence[str] = ()
    ) -> AsyncIterator[Path]:
        source = self._request.locations.get(name)
        if source is None:
            raise NotFound(f"the client has no directory {name}")
        if self._uploaded is not None:
            # As with dockerd, .dockerignore is for the client to apply when it makes the archive.
            await self._record_dockerfile(name, self._uploaded)
            yield self._uploaded
            return
        if is_address(source):
            files = await self._fetch_remote(source)
            if without:
                await self._directories.disk.run(leave_out, files, without)
            await self._record_dockerfile(name, files)
            yield files
            return
        small = name == DOCKERFILE or (bool(only) and all(path.endswith(IGNORE_FILE) for path in only))
        key = "" if small else self._key_of(source)
        options = {"dir-name": [source], "followpaths": only, "exclude-patterns": without}
        what = "dockerfile" if name == DOCKERFILE else CONTEXT

        async def receive(receiver: Receiver) -> None:
            with self._progress.begin_step(self._format_title(name, small)) as step:
                async with self._session.call(FILES, Packet, options) as stream:
                    await receive_directory(
                        stream,
                        receiver,
                        self._directories.disk,
                        lambda count: step.report_amount(f"transferring {what}:", count),
                    )
                step.report_amount(f"transferring {what}:", receiver.received, done=True)

        async with self._directories.trees.receive_tree(key, receive) as files:
            await self._record_dockerfile(name, files)
            yield files

    def _key_of(self, source: str) -> str:
        """The key under which a directory is kept; "" if it could not be told from a directory of another project."""
        if not self._project or not self._session.shared_key:
            return ""
        return json.dumps([self._session.shared_key, self._project, source])

    def _format_title(self, name: str, small: bool) -> str:
        if name == DOCKERFILE:
            return f"[internal] load build definition from {self._request.dockerfile or DEFAULT_DOCKERFILE}"
        if name == CONTEXT:
            return f"[internal] load {IGNORE_FILE if small else 'build context'}"
        return f"[context {name}] load {IGNORE_FILE if small else 'from client'}"

    async def _fetch_remote(self, address: str) -> Path:
        async with self._fetching:
            if address not in self._fetched:
                with self._progress.begin_step("[internal] load remote build context"):
                    work = await self._stack.enter_async_context(self._directories.workspace.directory())
                    self._fetched[address], commit = await fetch(address, self._session, work, self._directories.disk)
                    if commit:
                        self.commits[address] = commit
            return self._fetched[address]

    async def _record_dockerfile(self, name: str, files: Path) -> None:
        """Remember the Dockerfile, to show lines in errors. Raises BuildFailed for a foreign `# syntax=` line."""
        if name != DOCKERFILE or self.source is not None:
            return
        wanted = self._request.dockerfile
        for path in (wanted,) if wanted else (DEFAULT_DOCKERFILE, DEFAULT_DOCKERFILE.lower()):
            data = await self._directories.disk.run(_read_client_file, files, path)
            if data is not None:
                self.source = SourceInfo(filename=path, data=data)
                _check_syntax(data)
                return

    # --- files, secrets and logins ---

    async def secret(self, secret_id: str) -> bytes | None:
        try:
            return (await self._session.ask(SECRET, SecretRequest(id=secret_id), SecretResponse)).data
        except NotFound, NotSupported:
            return None

    @contextlib.asynccontextmanager
    async def agent(self, agent_id: str) -> AsyncIterator[Path]:
        async with self._directories.workspace.directory() as work, serve_agent(self._session, agent_id, work) as path:
            yield path

    async def login(self, registry: str) -> AuthConfig | None:
        return await login(self._session, registry)

    def open_cache_directory(self, directory: str) -> ContentStore:
        return Contents(self._session, directory)

    def open_image_layout(self, directory: str) -> ContentStore:
        return Contents(self._session, directory, kind="oci")


async def login(session: Session, registry: str) -> AuthConfig | None:
    """The client's login for a registry: a user and password, or an identity token."""
    host = _HUB_HOST if registry == DEFAULT_DOMAIN else registry
    try:
        credentials = await session.ask(CREDENTIALS, CredentialsRequest(host=host), Credentials)
    except NotFound, NotSupported:
        return None
    if credentials.username:
        return AuthConfig(username=credentials.username, password=credentials.secret, serveraddress=registry)
    return AuthConfig(identitytoken=credentials.secret, serveraddress=registry) if credentials.secret else None


def _read_client_file(files: Path, path: str) -> bytes | None:
    root = os.open(files, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        with open_file(root, path) as file:
            return file.read(DOCKERFILE_BYTES_MAX)
    except OSError:
        return None
    finally:
        os.close(root)


def _check_syntax(dockerfile: bytes) -> None:
    """The line may only stand among the directives at the top."""
    try:
        text = decode_text_file(dockerfile, comment=b"#")
    except ValueError:
        return  # the builder will report the error in the Dockerfile
    for number, line in enumerate(text.splitlines(), 1):
        match = _SYNTAX.fullmatch(line)
        if match is not None and not is_built_in(match[1]):
            raise BuildFailed(f"syntax={match[1]}: only docker/dockerfile is offered, which is built in", number)
        if match is not None or not re.match(r"\s*#\s*\w+\s*=", line):
            return
