"""A lego that does not exit: a current one sleeps through the CA's rate limit."""

import os
import shutil
import ssl
import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from aiohttp import web
from cryptography import x509 as certificates
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from api.types.httpproxy import AcmeSettings, HttpConfig
from lab.paths import HTTP_TOOLS
from manager.httpproxy import dnssettings, lego
from manager.httpproxy.acmeclient import AcmeError
from tests.support import programs
from tests.support.privateca import issue_certificate
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.root

SETTINGS = dnssettings.read(b"DNS_PROVIDER=httpreq\nHTTPREQ_ENDPOINT=http://127.0.0.1:9\nHTTPREQ_PASSWORD=hunter2")
WAIT = timedelta(hours=32)


async def limited_ca(request):
    base, headers = f"https://{request.host}", {"Replay-Nonce": "nonce"}
    match request.path:
        case "/directory":
            return web.json_response({name: f"{base}/{name}" for name in ("newNonce", "newAccount", "newOrder")})
        case "/newOrder":
            detail = f"too many certificates, retry after {datetime.now(UTC) + WAIT:%Y-%m-%d %H:%M:%S} UTC"
            problem = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": detail, "status": 429}
            headers["Retry-After"] = f"{WAIT.total_seconds():.0f}"
            return web.json_response(problem, status=429, headers=headers)
    return web.json_response({"status": "valid"}, headers=headers | {"Location": f"{base}/account"})


async def obtain(directory_url, roots=b""):
    key = ec.generate_private_key(ec.SECP256R1())
    name = certificates.Name([certificates.NameAttribute(certificates.NameOID.COMMON_NAME, "shop.test")])
    request = certificates.CertificateSigningRequestBuilder(name).sign(key, hashes.SHA256())
    pem = serialization.Encoding.PEM
    config = HttpConfig(
        id="config",
        acme=AcmeSettings(directory=directory_url, email="ann@shop.test", ca_pem=roots),
        acme_key_pem=key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()),
    )
    return await lego.obtain(config, SETTINGS, request.public_bytes(pem))


@pytest.fixture
def program(monkeypatch):
    """The path for lego, in a directory that its user can enter."""
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")
        yield Path(directory, "lego")


@pytest.mark.parametrize("release", ["bookworm", "sid"])
async def test_a_rate_limit_is_named_with_its_end(program, release, tmp_path, monkeypatch):
    monkeypatch.setattr(lego, "RUN_S", DEADLINE_S)
    root = HTTP_TOOLS.parent if release == "bookworm" else programs.debian(release, "lego")
    shutil.copy(root / "usr/bin/lego", program)
    issue_certificate(tmp_path / "tls")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(tmp_path / "tls/public.crt", tmp_path / "tls/private.key")
    runner = web.ServerRunner(web.Server(limited_ca))
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
        with pytest.raises(AcmeError, match="too many certificates") as error:
            await obtain(
                f"https://127.0.0.1:{runner.addresses[0][1]}/directory", (tmp_path / "tls/ca.crt").read_bytes()
            )
    finally:
        await runner.cleanup()
    assert error.value.retry_after_s == pytest.approx(WAIT.total_seconds(), abs=DEADLINE_S)
    assert "did not finish" not in str(error.value)


async def test_the_error_at_the_time_limit_has_the_last_message_without_credentials(program, monkeypatch):
    monkeypatch.setattr(lego, "RUN_S", 3.0)
    program.write_text(
        '#!/bin/sh\n[ "$1" = --help ] && exec echo --accept-tos\necho "waiting for $HTTPREQ_PASSWORD"\nexec sleep 600\n'
    )
    program.chmod(0o755)
    with pytest.raises(AcmeError, match=r"within 3 s\. Its last message: waiting for \$HTTPREQ_PASSWORD$"):
        await obtain("https://127.0.0.1:9/directory")
