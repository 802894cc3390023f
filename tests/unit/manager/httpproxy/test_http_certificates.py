"""The leader's certificate loop. Complete orders are tested against Pebble in tests/e2e/networking/test_acme.py."""

import asyncio
import contextlib
import ssl
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
from aiohttp import web
from msgspec.structs import replace

from api.errors import Conflict
from api.types.httpproxy import AcmeOrder, HttpCertificate, HttpSettingsChange
from api.types.objects import Service
from api.types.secret import DependencySpec
from api.types.swarm import ServiceSpec
from base.clock import NS, SystemClock
from base.supervise import run_alongside
from manager import operations as ops
from manager.controlapi.secrets import DependencyMutations
from manager.httpproxy import acmeclient, renewal, x509
from manager.httpproxy.loop import CertificateLoop
from manager.httpproxy.report import service_problems
from manager.httpproxy.settings import HttpSettings
from manager.store.store import Store
from manager.store.transitions import Component
from tests.support.acme import AcmeServer, abort, running
from tests.support.certificates import self_signed
from tests.support.manager_networks import fill
from tests.support.waiting import DEADLINE_S

DAY_NS = 86400 * NS
HOST = "shop.test"


class ShiftedClock(SystemClock):
    shift_ns = 0

    def now_ns(self) -> int:
        return super().now_ns() + self.shift_ns


def routed(tls: str, hosts: str = HOST) -> ServiceSpec:
    return ServiceSpec(name="web", labels={"shoal.http.host": hosts, "shoal.http.port": "80", "shoal.http.tls": tls})


@contextlib.asynccontextmanager
async def leader(tls: str, hosts: str = HOST) -> AsyncIterator[Store]:
    store = Store(ShiftedClock()).copy()
    await fill(store, Service(id="web", spec=routed(tls, hosts)))
    async with run_alongside(CertificateLoop(store, lambda index: True).run()) as loop:
        yield store
        assert not loop.done()


async def stored(
    store: Store, condition: Callable[[HttpCertificate | None], object], host: str = HOST
) -> HttpCertificate:
    async with asyncio.timeout(DEADLINE_S), store.watch(("http_certificates",)) as watch:
        while not condition(certificate := store.view().get(HttpCertificate, host)):
            await watch.next()
    return certificate


def problems(store: Store, now: int) -> list[tuple[str, str]]:
    return [
        (problem.about, problem.why)
        for problem in service_problems(store.view(), store.view().get(Service, "web"), now)
    ]


async def test_an_internal_certificate_is_renewed_and_goes_with_its_route() -> None:
    async with leader("internal") as store:
        first = await stored(store, bool)
        assert problems(store, first.not_after - 1) == []
        assert problems(store, first.not_after) == [("http", "")]
        store.clock.shift_ns = 61 * DAY_NS
        await fill(store, store.view().get(Service, "web"))
        second = await stored(store, lambda certificate: certificate.pem != first.pem)
        assert second.not_after - first.not_after >= 61 * DAY_NS
        await store.update(Component.CONTROL_API, lambda batch: batch.delete(batch.view.get(Service, "web")))
        await stored(store, lambda certificate: certificate is None)


async def use_secret(store: Store, name: str, first_year: int, last_year: int) -> None:
    spec = DependencySpec(name=name, data=self_signed(HOST, first_year, last_year))
    await DependencyMutations(store).create(ops.CreateDependency(kind="secret", spec=spec))
    await fill(store, replace(store.view().get(Service, "web"), spec=routed(f"secret:{name}")))


@pytest.mark.parametrize("years", [(2000, 9999), (1950, 2600)])
async def test_a_certificate_with_distant_dates_is_served(years: tuple[int, int]) -> None:
    async with leader("off") as store:
        await use_secret(store, "site", *years)
        assert (await stored(store, bool)).pem
        assert problems(store, time.time_ns()) == []


async def test_an_error_about_one_host_is_reported_and_does_not_stop_the_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    issue = x509.issue
    monkeypatch.setattr(x509, "issue", lambda host, *more: 1 / 0 if host == HOST else issue(host, *more))
    async with leader("internal", hosts=f"{HOST},other.test") as store:
        assert (await stored(store, bool, "other.test")).pem
        assert problems(store, time.time_ns()) == [("http", "internal error: ZeroDivisionError")]
        monkeypatch.undo()
        await HttpSettings(store).renew(ops.RenewHttpCertificate(host=HOST))
        await stored(store, lambda certificate: certificate.pem)
        assert problems(store, time.time_ns()) == []


@pytest.mark.parametrize(("years", "reason"), [((2000, 2001), "expired on 2001"), ((2200, 2201), "not valid before")])
async def test_an_invalid_certificate_does_not_replace_a_valid_one(years: tuple[int, int], reason: str) -> None:
    async with leader("internal") as store:
        valid = await stored(store, bool)
        await use_secret(store, "site", *years)  # as an automatic rollback does, without the checks of an update
        assert (await stored(store, lambda certificate: certificate != valid)).pem == valid.pem
        ((about, why),) = problems(store, time.time_ns())
        assert about == "certificates"
        assert reason in why


async def test_retry_after_is_respected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    requests: list[web.BaseRequest] = []
    transports: list[asyncio.Transport] = []

    async def rate_limited(request: web.BaseRequest) -> web.Response:
        requests.append(request)
        transports.append(request.transport)
        problem = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many requests"}
        return web.json_response(problem, status=429, headers={"Retry-After": "7200"})

    ca, key = x509.new_ca("test", time.time_ns())
    (tmp_path / "server.pem").write_bytes(x509.issue("localhost", ca, key, time.time_ns()).pem)
    (tmp_path / "netrc").write_text("default login root password of-the-host\n")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    monkeypatch.setenv("no_proxy", "*")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem")
    runner = web.ServerRunner(web.Server(rate_limited))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
    change = HttpSettingsChange(acme_directory=f"https://localhost:{runner.addresses[0][1]}/", acme_accept_terms=True)
    try:
        async with leader("acme") as store:
            settings = HttpSettings(store)
            assert problems(store, 0) == [("http", "no ACME directory is set")]
            await settings.update(ops.UpdateHttpSettings(change=change))
            untrusted = await stored(store, lambda each: each and each.order.failures == 1)
            assert "certificate verify failed" in untrusted.order.error
            (problem,) = service_problems(store.view(), store.view().get(Service, "web"), 0)
            assert "--acme-ca-file" in problem.hint
            await settings.update(ops.UpdateHttpSettings(change=HttpSettingsChange(acme_ca_certificate=ca.decode())))
            limited = await stored(store, lambda each: each.order.failures == 2)
            assert problems(store, 0) == [("http", "rateLimited: too many requests")]
            assert renewal.due_at(limited, change.acme_directory) > time.time_ns() + 7100 * NS
            with pytest.raises(Conflict, match="the CA has asked to wait"):
                await settings.renew(ops.RenewHttpCertificate(host=HOST))
    finally:
        abort(transports)
        await runner.cleanup()
    assert ["Authorization" in request.headers for request in requests] == [False]


@pytest.fixture
async def ca(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[AcmeServer]:
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr(acmeclient, "POLL_S", 0.01)
    async with running(tmp_path) as server:
        yield server


@contextlib.asynccontextmanager
async def ordering(ca: AcmeServer, *hosts: str) -> AsyncIterator[Store]:
    async with leader("acme", hosts=",".join(hosts)) as store:
        await HttpSettings(store).update(ops.UpdateHttpSettings(change=ca.settings))
        yield store
        for host in hosts:  # no request is left in a thread
            await stored(store, lambda each: each.renewal_check_at, host)


async def wait(store: Store, duration_ns: int) -> None:
    store.clock.shift_ns += duration_ns
    await fill(store, store.view().get(Service, "web"))  # wakes the loop


async def test_the_names_of_a_service_share_one_certificate_also_when_it_is_renewed(ca: AcmeServer) -> None:
    hosts = [f"n{number}.shop.test" for number in range(50)]
    async with ordering(ca, *hosts) as store:
        (first,) = {(await stored(store, lambda each: each and each.pem, host)).pem for host in hosts}
        await HttpSettings(store).renew(ops.RenewHttpCertificate(host=hosts[7]))
        assert len({(await stored(store, lambda each: each.pem != first, host)).pem for host in hosts}) == 1
    assert [sorted(ca.names(order)) for order in range(len(ca.orders))] == [sorted(hosts)] * 2


async def test_a_name_that_the_ca_refuses_does_not_hold_up_the_others(ca: AcmeServer) -> None:
    ca.statuses["typo.test"], ca.forbidden = "invalid", "bank.test"
    async with ordering(ca, "typo.test", HOST, "bank.test", "www.shop.test") as store:
        await stored(store, lambda each: each and each.pem)
        assert [why for _, why in problems(store, 0)] == ["dns: no A record", "rejectedIdentifier: forbidden by policy"]
        assert [sorted(ca.names(order)) for order in ca.certificates] == [[HOST, "www.shop.test"]]
        ca.statuses, ca.forbidden = {}, ""
        await wait(store, 60 * NS)
        await stored(store, lambda each: each.pem, "typo.test")
        assert (problems(store, 0), len(ca.certificates)) == ([], 2)


async def test_an_expired_authorization_ends_its_order(ca: AcmeServer) -> None:
    ca.statuses[HOST] = "expired"
    async with ordering(ca, HOST) as store:
        order = (await stored(store, lambda each: each and each.order.failures)).order
        assert (order.url, order.error) == ("", "authorization expired")
        ca.statuses.clear()
        await HttpSettings(store).renew(ops.RenewHttpCertificate(host=HOST))
        await stored(store, lambda each: each.pem)
    assert list(ca.certificates) == [1]


@pytest.mark.parametrize("already_replaced", [False, True])
async def test_renewals_follow_the_window_of_the_ca(ca: AcmeServer, already_replaced: bool) -> None:
    now = time.time_ns()
    ca.window, ca.already_replaced = (now + 30 * DAY_NS, now + 32 * DAY_NS), already_replaced
    async with ordering(ca, HOST, "www.shop.test") as store:
        first = await stored(store, lambda each: each and each.pem and renewal.renews_at(each) < now + 33 * DAY_NS)
        assert renewal.renews_at(first) >= now + 29 * DAY_NS
        assert ca.asked == ["-_9rZXk.AIA"]
        ca.window = (now - 2 * DAY_NS, now - DAY_NS)  # as after a revocation
        await wait(store, 7200 * NS)
        second = await stored(store, lambda each: each.pem != first.pem and each.renewal_check_at)
        assert ca.orders[1].get("replaces") == (None if already_replaced else ca.asked[0])
        assert renewal.renews_at(second) > store.clock.now_ns() + 3000 * NS, "the CA must not cause a loop of orders"


async def test_a_certificate_is_renewed_in_time_whatever_the_ca_suggests(ca: AcmeServer) -> None:
    async with ordering(ca, HOST) as store:
        first = await stored(store, lambda each: each and each.renewal_check_at)
        assert renewal.renews_at(first) == first.not_before + 60 * DAY_NS
        ca.window = (first.not_after + DAY_NS, first.not_after + 2 * DAY_NS)
        await wait(store, DAY_NS)
        later = await stored(store, lambda each: each.renewal_check_at > first.renewal_check_at)
        assert renewal.renews_at(later) == first.not_before + 81 * DAY_NS


def test_retry_after_has_seconds_or_a_date() -> None:
    values = ("120", "Thu, 01 Jan 1970 00:10:00 GMT", "Thu, 01 Jan 1970 00:00:00 GMT", "soon", "", "-5", "9" * 400)
    assert [acmeclient.retry_after_s(value, 100) for value in values] == [120, 500, 0, 0, 0, 0, 0]


@pytest.mark.parametrize(
    ("refused", "delays_s", "url"),
    [(True, [60, 180, 540, 1620, 4860, 14580, 21600], ""), (False, [5, 15, 45, 135, 405, 900, 900], "open")],
)
def test_failed_acme_orders_are_retried_with_growing_delays(refused: bool, delays_s: list[int], url: str) -> None:
    order = AcmeOrder(directory="https://a.test/", url="open")
    for delay_s in delays_s:
        order = renewal.record_order_failure(order, "failed", 0, refused=refused)
        assert renewal.due_at(HttpCertificate(id=HOST, order=order), order.directory) == delay_s * NS
    assert order.url == url
    assert renewal.due_at(HttpCertificate(id=HOST, order=order), "https://b.test/") == 0


def test_an_acme_certificate_outlasts_its_route() -> None:
    certificate = HttpCertificate(id=HOST, source="https://a.test/", not_before=0, not_after=90 * DAY_NS)
    assert renewal.due_at(certificate, "https://a.test/") == 60 * DAY_NS
    assert renewal.removal_time_of(certificate) == 90 * DAY_NS
    assert renewal.removal_time_of(replace(certificate, source="secret:id")) == 0


@pytest.mark.parametrize("answered_before", [0, 1])
async def test_a_slow_validation_is_answered_once(ca: AcmeServer, answered_before: int, monkeypatch) -> None:
    monkeypatch.setattr(acmeclient, "POLL_S", 0.01)
    ca.statuses[HOST], ca.answers = "pending", answered_before
    async with ordering(ca, HOST) as store, asyncio.timeout(DEADLINE_S):
        while ca.polls < 4:
            await asyncio.sleep(0.01)
        assert store.view().get(HttpCertificate, HOST).order.failures == 0
        ca.statuses.clear()
        await stored(store, lambda each: each.pem)
    assert ca.answers == answered_before + 1
