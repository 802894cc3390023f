"""What restic says when an S3 server refuses it. From 0.18 on it retries, where earlier releases exit."""

import asyncio
import os

import pytest
from aiohttp import web

from api.errors import Upstream
from api.types.volumeorders import Repository
from tests.support import programs
from tests.support.waiting import DEADLINE_S
from worker.volumes import restic, watchdog

pytestmark = pytest.mark.root

CREDENTIALS = b"RESTIC_PASSWORD=secret\nAWS_ACCESS_KEY_ID=user\nAWS_SECRET_ACCESS_KEY=password\n"
UNKNOWN_KEY = (403, "InvalidAccessKeyId", "The Access Key Id you provided does not exist in our records.")
WRONG_SIGNATURE = (403, "SignatureDoesNotMatch", "The request signature we calculated does not match.")
NO_BUCKET = (404, "NoSuchBucket", "The specified bucket does not exist")


@pytest.fixture(params=["installed", "trixie"], autouse=True)
def release(request, monkeypatch):
    if request.param == "trixie":
        monkeypatch.setenv("PATH", f"{programs.debian('trixie', 'restic')}/usr/bin:{os.environ['PATH']}")
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setattr(restic, "OPEN_S", DEADLINE_S)
    return request.param


@pytest.fixture
async def refusing(tmp_path):
    """Makes a repository whose server gives the responses in turn, and then repeats the last one."""
    runners = []

    async def start(*responses):
        pending = list(responses)

        async def respond(request):
            status, code, message = pending.pop(0) if pending else responses[-1]
            body = f"<Error><Code>{code}</Code><Message>{message}</Message></Error>"
            return web.Response(status=status, text=body, content_type="application/xml")

        runners.append(runner := web.ServerRunner(web.Server(respond)))
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        location = f"s3:http://127.0.0.1:{runner.addresses[0][1]}/backups"
        return restic.Restic(Repository(location=location, credentials=CREDENTIALS), tmp_path / "cache")

    yield start
    await asyncio.gather(*(runner.cleanup() for runner in runners))


@pytest.mark.parametrize("refusal", [UNKNOWN_KEY, WRONG_SIGNATURE], ids=["key", "signature"])
async def test_a_wrong_key_is_named(refusing, refusal):
    repository = await refusing(refusal)
    for attempt in (repository.open, repository.create):
        with pytest.raises(Upstream, match=f"^failed to open backup repository .*{refusal[2]}"):
            await attempt()


async def test_a_missing_bucket_counts_as_a_missing_repository(refusing):
    assert await (await refusing(NO_BUCKET)).find() is None


@pytest.mark.parametrize("release", ["trixie"], indirect=True)
@pytest.mark.parametrize(
    "reason",
    [
        "read: connection reset by peer",
        "unexpected EOF",
        "429 Too Many Requests",
        "Your socket connection to the server was not read from or written to within the timeout period.",
    ],
    ids=["reset", "eof", "rate", "timeout"],
)
async def test_a_passing_error_is_no_refusal(refusing, reason):
    # With this status and code, the S3 library does not retry by itself, so restic reports each response.
    passing = [(400, "Passing", reason)] * restic.REFUSALS_MAX
    assert await (await refusing(*passing, NO_BUCKET)).find() is None


async def test_a_restic_that_is_ended_is_quoted(refusing, monkeypatch):
    """Other commands than those that open a repository are left to retry."""
    monkeypatch.setattr(watchdog, "STALL_S", 10.0)
    with pytest.raises(Upstream, match=UNKNOWN_KEY[2]):
        await (await refusing(UNKNOWN_KEY)).snapshots()
