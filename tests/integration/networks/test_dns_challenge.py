"""Certificates by DNS-01: the leader's loop and Debian's lego, against Pebble and its DNS server in a namespace."""

import asyncio
import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web
from msgspec.structs import replace

from api.types.httpproxy import HttpCertificate, HttpSettingsChange
from api.types.objects import Service
from api.types.secret import DependencySpec, Secret
from api.types.swarm import ServiceSpec
from base.clock import SystemClock
from base.supervise import run_alongside
from lab.paths import HTTP_TOOLS, ROOT
from manager import operations as ops
from manager.httpproxy import dnssettings, lego, legoprogram, x509
from manager.httpproxy.loop import CertificateLoop
from manager.httpproxy.report import service_problems
from manager.httpproxy.settings import HttpSettings
from manager.store.store import Store
from tests.support.https import write_pebble_files
from tests.support.manager_networks import fill
from tests.support.waiting import eventually
from worker.engine.networks.kernel.rtnl import RouteSocket
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root
HOSTS = ("*.shop.test", "shop.test", "www.shop.test")
CREDENTIALS = """
DNS_PROVIDER=httpreq
DNS_RESOLVERS=127.0.0.1:8053
DNS_PROPAGATION_CHECK=false
HTTPREQ_ENDPOINT=http://127.0.0.1:8080
HTTPREQ_POLLING_INTERVAL=1
LEGO_DEPLOY_HOOK=/bin/false
HTTPREQ_USERNAME=ann
HTTPREQ_PASSWORD={}
"""


async def provider(request: web.BaseRequest) -> web.Response:
    """The API that lego's provider `httpreq` calls. Its errors quote the password."""
    login = aiohttp.BasicAuth.decode(request.headers["Authorization"])
    if login.password != "correct-token":
        return web.Response(status=403, text=f"unknown token {login.password}")
    record, action = await request.json(), "set-txt" if request.path == "/present" else "clear-txt"
    body = {"host": record["fqdn"], "value": record["value"]}
    async with aiohttp.request("POST", f"http://127.0.0.1:8055/{action}", json=body) as response:
        return web.Response(status=response.status)


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.asynccontextmanager
async def servers(directory: Path) -> AsyncIterator[bytes]:
    """Yields the root of Pebble's server."""
    with RouteSocket() as route:
        route.set_up(socket.if_nametoindex("lo"))
    ca = write_pebble_files(directory, "localhost", 90 * 86400)
    options = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0", "PATH": os.defpath}
    async with contextlib.AsyncExitStack() as stack:
        log = stack.enter_context((directory / "log").open("wb"))
        for argv in (
            (HTTP_TOOLS / "pebble-challtestsrv", "-http01=", "-https01=", "-tlsalpn01="),
            (HTTP_TOOLS / "pebble", "-config", directory / "config.json", "-dnsserver", "127.0.0.1:8053"),
        ):
            process = await asyncio.create_subprocess_exec(*argv, env=options, stdout=log, stderr=subprocess.STDOUT)
            stack.push_async_callback(process.wait)
            stack.callback(process.kill)
        runner = web.ServerRunner(web.Server(provider))
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, "127.0.0.1", 8080).start()
        await eventually(lambda: all(map(listens, (8053, 8055, 14000))))
        yield ca


@pytest.fixture(params=[4, 5])
def programs(request) -> Iterator[str]:
    """A directory with lego that its user can enter, unlike a clone under /root."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        shutil.copy(HTTP_TOOLS.parent / "usr/bin/lego", directory)
        if request.param == 5:
            Path(directory, "lego").rename(Path(directory, "lego4"))
            shutil.copyfile(ROOT / "tests/support/lego5.py", Path(directory, "lego"))
            Path(directory, "lego").chmod(0o755)
        yield directory


def service(secret: str) -> Service:
    labels = {"shoal.http.host": ",".join(HOSTS), "shoal.http.port": "80", "shoal.http.tls": f"dns:{secret}"}
    return Service(id="web", spec=ServiceSpec(name="web", labels=labels))


def test_a_wildcard_is_issued_and_renewed_and_each_failure_has_its_reason(
    tmp_path: Path, programs: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    store = Store(SystemClock()).copy()
    settings = HttpSettings(store)

    async def all_names(condition: Callable[[HttpCertificate], object]) -> HttpCertificate:
        await eventually(
            lambda: all((each := store.view().get(HttpCertificate, host)) and condition(each) for host in HOSTS)
        )
        return store.view().get(HttpCertificate, HOSTS[0])

    async def fails(text: str) -> str:
        await all_names(lambda each: each.order and text in each.order.error)
        return next(service_problems(store.view(), store.view().get(Service, "web"), time.time_ns())).why

    async def renew() -> None:
        await settings.renew(ops.RenewHttpCertificate(host="shop.test"))

    async def test() -> None:
        for name in ("wrong-token", "correct-token"):
            await fill(store, Secret(id=name, spec=DependencySpec(name=name, data=CREDENTIALS.format(name).encode())))
        await fill(store, service("wrong-token"))
        async with servers(tmp_path) as ca, run_alongside(CertificateLoop(store, lambda _: True).run()):
            directory = "https://localhost:14000/dir"
            change = HttpSettingsChange(
                acme_directory=directory, acme_accept_terms=True, acme_ca_certificate=ca.decode()
            )
            await settings.update(ops.UpdateHttpSettings(change=change))
            await fails("apt install lego")
            monkeypatch.setenv("PATH", f"{programs}:{os.defpath}")
            await renew()
            await fails("--acme-email")
            await settings.update(ops.UpdateHttpSettings(change=HttpSettingsChange(acme_email="ops@shop.test")))
            assert "wrong-token" not in await fails("unknown token $HTTPREQ_PASSWORD")
            await fill(store, replace(store.view().get(Service, "web"), spec=service("correct-token").spec))
            await renew()
            first = await all_names(lambda each: each.pem and each.order is None)
            assert sorted(x509.read_bundle(first.pem).names) == ["*.shop.test", "shop.test"]
            await renew()
            second = await all_names(lambda each: each.pem != first.pem)
            assert {store.view().get(HttpCertificate, host).pem for host in HOSTS} == {second.pem}

    netns.run_in_new_namespace(lambda: asyncio.run(test()))
    log = (tmp_path / "log").read_text()
    assert (log.count("Issued certificate serial"), log.count("accounts in memory")) == (2, 1)
    assert not list(Path(lego.MEMORY).glob("shoal-lego-*"))


@pytest.mark.parametrize(
    ("secret", "expected"),
    [
        ("DNS_PROVIDER=digitalocean\nDO_AUTH_TOKEN=hidden", ""),
        ("DNS_PROVIDER=route53", ""),
        ("DNS_PROVIDER=cloudfare\nCF_DNS_API_TOKEN=hidden", "has no DNS provider cloudfare"),
        ("DNS_PROVIDER=hetzner\nHETZNER_API_TOKEN=hidden", "lists none of the secret's variables"),
    ],
)
async def test_an_unusable_dns_provider_is_reported_without_its_credentials(programs, monkeypatch, secret, expected):
    monkeypatch.setenv("PATH", programs)
    found = await legoprogram.why_unusable(dnssettings.read(secret.encode()))
    assert expected in found
    assert bool(found) == bool(expected), found
    assert "hidden" not in found


async def test_a_provider_that_debian_leaves_out_and_withheld_variables_are_named(programs, monkeypatch):
    monkeypatch.setenv("PATH", programs)
    found = await legoprogram.why_unusable(dnssettings.read(b"DNS_PROVIDER=cloudflare\nLEGO_PRE_HOOK=id"))
    is_5 = Path(programs, "lego4").exists()
    assert ("does not get these variables: LEGO_PRE_HOOK" if is_5 else "has no DNS provider cloudflare") in found
