"""The client of a build, as the builder needs it: gets reports about steps, and provides files, secrets and logins.

The classic `POST /build` and BuildKit's protocol use the same builder, each with its own kind of client.
"""

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Protocol

from api.types.auth import AuthConfig
from worker.engine.registry.interfaces import ContentStore
from worker.engine.remotecache.manifest import InlineCache


class Step(Protocol):
    """A step under way. Each step ends once, by `mark_cached`, `mark_done` or `mark_failed`."""

    def output(self, data: bytes, *, stderr: bool = False) -> None:
        """Output of the step's command."""
        ...

    def report_amount(self, what: str, current: int, total: int = 0, *, done: bool = False) -> None:
        """The progress of a part, in bytes where a part has bytes: `transferring context:`."""
        ...

    def mark_cached(self) -> None: ...

    def mark_done(self) -> None: ...

    def mark_failed(self, error: str) -> None: ...


class ClientRequests(Protocol):
    """A client, as both kinds of builds ask him during the build."""

    def warn(self, short: str, *, line: int = 0, url: str = "") -> None:
        """A hint for the author of the Dockerfile."""
        ...

    def directory(
        self, name: str, *, only: Sequence[str] = (), without: Sequence[str] = ()
    ) -> AbstractAsyncContextManager[Path]:
        """A directory of the client: `context`, `dockerfile` or the name of a `--build-context`.

        `only`: paths or patterns to send, together with the targets of links among these files. `without`: lines of a
        .dockerignore. Raises NotFound, InvalidArgument. The context manager may be left in another task than it was
        entered in.
        """
        ...

    async def secret(self, secret_id: str) -> bytes | None:
        """None for an unknown id. A secret is never logged, and in no layer."""
        ...

    def agent(self, agent_id: str) -> AbstractAsyncContextManager[Path]:
        """A socket connected to the client's ssh agent. Raises NotFound."""
        ...

    async def login(self, registry: str) -> AuthConfig | None: ...


class Client(ClientRequests, Protocol):
    """The client of one build by BuildKit's protocol."""

    noted: InlineCache | None
    """Takes the steps of the build for the caches that the client wants; None if he wants none."""

    def open_cache_directory(self, directory: str) -> ContentStore:
        """A directory with build caches."""
        ...

    def open_image_layout(self, directory: str) -> ContentStore:
        """A directory with images."""
        ...

    def step(self, name: str, *, inputs: Sequence[Step] = ()) -> Step:
        """A step begins: `[build 2/3] RUN make`. `inputs`: the steps below."""
        ...
