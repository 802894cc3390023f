"""Blobs from a directory of the build's client."""

import contextlib
import hashlib

import pytest

from api.errors import Upstream
from worker.engine.buildkit.contents import Contents, ReadResponse

DATA = b"0123456789"
DIGEST = f"sha256:{hashlib.sha256(DATA).hexdigest()}"


class Session:
    """A client that responds to every read with DATA."""

    @contextlib.asynccontextmanager
    async def call(self, *_):
        self.responses = [ReadResponse(data=DATA)]
        yield self

    async def send(self, request, *, last):
        pass

    async def receive(self):
        responses, self.responses = self.responses, []
        return responses


async def test_a_blob_that_is_too_large_is_not_reported_as_damaged():
    contents = Contents(Session(), "cache")
    assert await contents.small_blob(DIGEST, 10) == DATA
    with pytest.raises(Upstream, match="is larger than 9 bytes"):
        await contents.small_blob(DIGEST, 9)
    with pytest.raises(Upstream, match="another content"):
        await contents.small_blob("sha256:" + "0" * 64, 10)
