"""The leader's loop that keeps a current certificate in the store for each host name with a route."""

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.errors import InvalidArgument, ShoalError
from api.rules.labels.httplabels import ACME, INTERNAL, SECRET, dns_secret, is_acme
from api.types.httpproxy import HttpCertificate, HttpConfig
from base import footprint
from base.clock import NS
from manager.httpproxy import renewal, x509
from manager.httpproxy.routes import config_of
from manager.httpproxy.settings import change_certificates, with_ca
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View
from manager.store.watch import Watch

log = logging.getLogger(__name__)

TABLES: Final = ("services", "http_config", "http_certificates")
JOBS_MAX: Final = 2
"""At the same time. Each takes a thread of the event loop's default executor during its requests."""
CHECK_S: Final = 30.0
"""The longest wait: the clock may jump, and the last manager may have been upgraded."""
PAUSE_S: Final = 0.05
ISSUES_PER_TRANSACTION: Final = 20


class Job(NamedTuple):
    """An order for these host names, or with `checked_pem` a request for the renewal window of their certificate."""

    hosts: list[str]
    directory: str
    checked_pem: bytes = b""


class CertificateLoop:
    def __init__(self, store: Store, nodes_have: Callable[[int], bool]) -> None:
        """`nodes_have`: see `orders.Order`."""
        self._store = store
        self._nodes_have = nodes_have
        self._jobs: list[Job] = []

    async def run(self) -> None:
        """Runs until cancelled."""
        async with self._store.watch(TABLES) as watch, asyncio.TaskGroup() as group:
            while True:
                due, next_ns = await self._store.update(Component.MANAGER, self._plan_jobs)
                for job in due[: JOBS_MAX - len(self._jobs)]:
                    self._jobs.append(job)
                    group.create_task(self._run_job(job, watch), name=f"acme/{job.hosts[0]}")
                await watch.next(min(max(next_ns - self._store.clock.now_ns(), 0) / NS, CHECK_S))
                await asyncio.sleep(PAUSE_S)

    def _plan_jobs(self, batch: Batch) -> tuple[list[Job], int]:
        """Returns the jobs that are due, and the time of the next work."""
        view, times = batch.view, [batch.now + int(CHECK_S * NS)]
        wanted, busy = renewal.tls_sources_by_host(view), {host for job in self._jobs for host in job.hosts}
        for certificate in view.all(HttpCertificate):
            unused = certificate.id not in wanted and certificate.id not in busy
            if unused and renewal.removal_time_of(certificate) <= batch.now and not batch.full:
                batch.delete(certificate)
        config = config_of(view)
        if INTERNAL in wanted.values():
            config = with_ca(batch)
        from_ca: dict[str, HttpCertificate] = {}
        for host, tls in wanted.items():
            certificate = view.get(HttpCertificate, host) or HttpCertificate(id=host)
            source = renewal.source_of(view, config, tls)
            due_ns = renewal.due_at(certificate, source) if source and host not in busy else None
            if due_ns is None:
                continue
            if is_acme(tls):
                from_ca[host] = certificate
            if due_ns > batch.now:
                times.append(due_ns)
            elif not is_acme(tls) and len(batch.actions) < ISSUES_PER_TRANSACTION:  # the commit wakes the loop again
                _issue_certificate(batch, config, certificate, source)
        return _list_due_jobs(view, from_ca, config.acme.directory, batch.now), min(times)

    async def _run_job(self, job: Job, watch: Watch) -> None:
        try:
            await self._talk_to_ca(job)
        except Exception as error:  # whatever a CA sends, it concerns only these host names
            log.exception("certificate order failed hosts=%s", ",".join(job.hosts))
            await self._record_failure(job, _describe_internal_error(error))
        finally:
            self._jobs.remove(job)
            watch.wake()

    async def _talk_to_ca(self, job: Job) -> None:
        await asyncio.to_thread(footprint.import_module, "manager.httpproxy.orders")
        from manager.httpproxy.orders import Order, check_window, order_by_dns

        config = await self._store.update(Component.MANAGER, _with_account_key)
        if renewal.source_of(self._store.view(), config, ACME) != job.directory:
            return
        if job.checked_pem:
            await check_window(self._store, config, job.hosts, job.checked_pem)
        elif secret := dns_secret(renewal.tls_sources_by_host(self._store.view()).get(job.hosts[0], "")):
            await order_by_dns(self._store, config, job.hosts, secret)
        else:
            await Order(self._store, config, job.hosts, self._nodes_have).run()

    async def _record_failure(self, job: Job, error: str) -> None:
        def record_failure(certificate: HttpCertificate, now: int) -> HttpCertificate:
            if job.checked_pem:
                return renewal.with_window(certificate, None, 0, now)
            return renewal.with_failure(certificate, job.directory, error, now)

        try:
            await change_certificates(self._store, job.hosts, record_failure)
        except ShoalError:
            await asyncio.sleep(CHECK_S)


def _list_due_jobs(view: View, idle: Mapping[str, HttpCertificate], directory: str, now: int) -> list[Job]:
    """Orders come first."""
    orders = [Job(hosts, directory) for hosts in renewal.orders_due(view, idle, directory, now)]
    ordered = {host for job in orders for host in job.hosts}
    checks: dict[bytes, list[str]] = {}
    for host, certificate in idle.items():
        if certificate.source == directory and certificate.renewal_check_at <= now and host not in ordered:
            checks.setdefault(certificate.pem, []).append(host)
    return [*orders, *(Job(hosts, directory, pem) for pem, hosts in checks.items())]


def _issue_certificate(batch: Batch, config: HttpConfig, certificate: HttpCertificate, source: str) -> None:
    """Stores the new certificate, or why there is none. An error concerns only this host name."""
    try:
        if source == INTERNAL:
            bundle = x509.issue(certificate.id, config.ca_certificate_pem, config.ca_key_pem, batch.now)
        else:
            bundle = _from_secret(batch, certificate, source)
        batch.put(renewal.with_issued_bundle(certificate, source, bundle))
    except InvalidArgument as error:
        batch.put(renewal.with_failure(certificate, source, error.message, batch.now))
    except Exception as error:
        log.exception("cannot issue a certificate host=%s", certificate.id)
        batch.put(renewal.with_failure(certificate, source, _describe_internal_error(error), batch.now))


def _from_secret(batch: Batch, present: HttpCertificate, source: str) -> x509.Bundle:
    """Raises InvalidArgument. Automatic rollbacks and earlier releases bypass the checks of an update."""
    secret = batch.view.get_dependency("secret", source.removeprefix(SECRET))
    try:
        bundle = x509.read_bundle(secret.spec.data if secret is not None else b"")
    except ValueError as error:
        raise InvalidArgument(f"cannot use the secret: {error}") from None
    if (reason := bundle.invalid_because(batch.now)) and present.not_before <= batch.now < present.not_after:
        raise InvalidArgument(f"cannot use the secret: {reason}")
    return bundle


def _describe_internal_error(error: Exception) -> str:
    """Without the exception's text, which may contain a key. The leader's log has the rest."""
    return f"internal error: {type(error).__name__}"


def _with_account_key(batch: Batch) -> HttpConfig:
    from manager.httpproxy.acmeclient import compute_thumbprint

    config = config_of(batch.view)
    if not config.acme_key_pem:
        key_pem = x509.new_key()
        config = replace(config, acme_key_pem=key_pem, acme_thumbprint=compute_thumbprint(key_pem))
        batch.put(config)
    return config
