"""The leader's loop that keeps a current certificate in the store for each host name with a route."""

from __future__ import annotations

import asyncio
import importlib
import logging
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from api.errors import InvalidArgument, NotSupported
from api.types.httpproxy import AcmeOrder, HttpCertificate, HttpConfig
from api.wire.httplabels import ACME, INTERNAL, SECRET
from base.clock import NS
from manager.httpproxy import renewal, x509
from manager.httpproxy.routes import config_of
from manager.httpproxy.settings import with_ca
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View
from manager.store.watch import Watch

log = logging.getLogger(__name__)

TABLES: Final = ("services", "http_config", "http_certificates")
ORDERS_MAX: Final = 2
"""At the same time. Each takes a thread of the event loop's default executor during its requests."""
CHECK_S: Final = 30.0
"""The longest wait: the clock may jump, and the last manager may have been upgraded."""
PAUSE_S: Final = 0.05
ISSUES_PER_TRANSACTION: Final = 20


class CertificateLoop:
    def __init__(self, store: Store, check_level: Callable[[View], None], nodes_have: Callable[[int], bool]) -> None:
        """
        Args:
            check_level: raises NotSupported while a manager cannot read the proxy's tables. An earlier release has
                accepted the labels without knowing them, so a service can have them during an upgrade.
            nodes_have: see `orders.Order`.
        """
        self._store = store
        self._check_level = check_level
        self._nodes_have = nodes_have
        self._ordering: set[str] = set()

    async def run(self) -> None:
        """Runs until cancelled."""
        async with self._store.watch(TABLES) as watch, asyncio.TaskGroup() as group:
            while True:
                due, next_ns = await self._store.update(Component.MANAGER, self._update)
                for host in [host for host in due if host not in self._ordering][: ORDERS_MAX - len(self._ordering)]:
                    self._ordering.add(host)
                    group.create_task(self._order(host, watch), name=f"acme/{host}")
                await watch.next(min(max(next_ns - self._store.clock.now_ns(), 0) / NS, CHECK_S))
                await asyncio.sleep(PAUSE_S)

    def _update(self, batch: Batch) -> tuple[list[str], int]:
        """Returns the host names that are due for an ACME order, and the time of the next work."""
        view, times = batch.view, [batch.now + int(CHECK_S * NS)]
        wanted = renewal.wanted(view)
        try:
            if wanted:
                self._check_level(view)
        except NotSupported:
            return [], times[0]
        for certificate in view.all(HttpCertificate):
            unused = certificate.id not in wanted and certificate.id not in self._ordering
            if unused and renewal.removed_at(certificate) <= batch.now and not batch.full:
                batch.delete(certificate)
        config = config_of(view)
        if INTERNAL in wanted.values():
            config = with_ca(batch)
        due: list[tuple[int, str]] = []
        for host, tls in wanted.items():
            certificate = view.get(HttpCertificate, host) or HttpCertificate(id=host)
            source = renewal.source_of(view, config, tls)
            due_ns = renewal.due_at(certificate, source) if source and host not in self._ordering else None
            if due_ns is None:
                continue
            if due_ns > batch.now:
                times.append(due_ns)
            elif tls == ACME:
                due.append((due_ns, host))
            elif len(batch.actions) < ISSUES_PER_TRANSACTION:  # the commit wakes this loop for the rest
                _issue(batch, config, certificate, source)
        return [host for _, host in sorted(due)], min(times)

    async def _order(self, host: str, watch: Watch) -> None:
        try:
            await asyncio.to_thread(importlib.import_module, "manager.httpproxy.orders")
            from manager.httpproxy.orders import Order

            config = await self._store.update(Component.MANAGER, _with_account_key)
            if renewal.source_of(self._store.view(), config, ACME):
                await Order(self._store, config, host, self._nodes_have).run()
        except Exception:  # whatever a CA sends, it must not end the leader's other loops
            log.exception("certificate order failed host=%s", host)
            await asyncio.sleep(CHECK_S)
        finally:
            self._ordering.discard(host)
            watch.wake()


def _issue(batch: Batch, config: HttpConfig, certificate: HttpCertificate, source: str) -> None:
    """Stores the new certificate, or why there is none. An error concerns only this host name."""
    try:
        if source == INTERNAL:
            bundle = x509.issue(certificate.id, config.ca_certificate_pem, config.ca_key_pem, batch.now)
        else:
            bundle = _from_secret(batch, certificate, source)
        batch.put(renewal.issued(certificate, source, bundle))
    except InvalidArgument as error:
        batch.put(_failed(certificate, source, error.message, batch.now))
    except Exception as error:
        log.exception("cannot issue a certificate host=%s", certificate.id)
        batch.put(_failed(certificate, source, _internal(error), batch.now))


def _from_secret(batch: Batch, present: HttpCertificate, source: str) -> x509.Bundle:
    """Raises InvalidArgument. Automatic rollbacks and earlier releases bypass the checks of an update."""
    secret = batch.view.dependency("secret", source.removeprefix(SECRET))
    try:
        bundle = x509.read_bundle(secret.spec.data if secret is not None else b"")
    except ValueError as error:
        raise InvalidArgument(f"cannot use the secret: {error}") from None
    if (reason := bundle.invalid_because(batch.now)) and present.not_before <= batch.now < present.not_after:
        raise InvalidArgument(f"cannot use the secret: {reason}")
    return bundle


def _failed(certificate: HttpCertificate, source: str, error: str, now: int) -> HttpCertificate:
    order = renewal.order_of(certificate, source) or AcmeOrder(directory=source)
    return replace(certificate, order=renewal.failed(order, error, now, refused=False))


def _internal(error: Exception) -> str:
    """Without the exception's text, which may contain a key. The leader's log has the rest."""
    return f"internal error: {type(error).__name__}"


def _with_account_key(batch: Batch) -> HttpConfig:
    from manager.httpproxy.acmeclient import thumbprint

    config = config_of(batch.view)
    if not config.acme_key_pem:
        key_pem = x509.new_key()
        config = replace(config, acme_key_pem=key_pem, acme_thumbprint=thumbprint(key_pem))
        batch.put(config)
    return config
