"""Gets one certificate for several host names from an ACME server.

The key and the order's URL are committed before the steps that depend on them. A new leader continues the stored
order, so a certificate is never issued twice. If a leader dies between placing an order and committing its URL, that
order is never validated, and expires.
"""

import asyncio
import contextlib
import logging
import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from api.types.httpproxy import AcmeOrder, HttpCertificate, HttpConfig
from manager.httpproxy import dnssettings, lego, renewal, x509
from manager.httpproxy.acmeclient import AcmeClient, AcmeError
from manager.httpproxy.settings import change_certificates
from manager.store.store import Store

log = logging.getLogger(__name__)

ATTEMPT_S: Final = 120.0
"""An order that takes longer is continued by a later attempt, so that it does not hold up other orders."""
NODES_S, NODES_POLL_S = 15.0, 0.1


class Order:
    """One attempt."""

    def __init__(
        self, store: Store, config: HttpConfig, hosts: Sequence[str], nodes_have: Callable[[int], bool]
    ) -> None:
        """`nodes_have`: whether all nodes have applied the store up to an index."""
        self._store = store
        self._config = config
        self._directory = config.acme.directory
        self._hosts = hosts
        self._nodes_have = nodes_have

    async def run(self) -> None:
        """Stores the certificate or the failure."""
        first = self._store.view().get(HttpCertificate, self._hosts[0]) or HttpCertificate(id=self._hosts[0])
        order = self._order_of(first)
        key_pem, url = order.key_pem if order.url else x509.new_key(), order.url
        client = AcmeClient(self._config.acme, self._config.acme_key_pem)
        try:
            await self._save(key_pem, url)
            await self._wait_for_nodes()
            await asyncio.to_thread(client.log_in)
            if not url:
                replaces = x509.renewal_id(first.pem) if first.source == self._directory else ""
                url = await asyncio.to_thread(client.create_order, self._hosts, replaces)
                await self._save(key_pem, url)
            bundle = await self._complete_order(client, key_pem, url)
        except AcmeError as error:
            log.warning("certificate order failed hosts=%s error=%r", ",".join(self._hosts), str(error))
            await change_certificates(self._store, self._hosts, partial(self._record_failure, error))
        else:
            await change_certificates(
                self._store, self._hosts, lambda stored, _: renewal.with_issued_bundle(stored, self._directory, bundle)
            )
            log.info("certificate issued hosts=%s", ",".join(self._hosts))
        finally:
            client.close()

    def _order_of(self, certificate: HttpCertificate) -> AcmeOrder:
        return renewal.order_of(certificate, self._directory) or AcmeOrder(directory=self._directory)

    async def _save(self, key_pem: bytes, url: str) -> None:
        def with_order(certificate: HttpCertificate, _: int) -> HttpCertificate:
            return replace(certificate, order=replace(self._order_of(certificate), key_pem=key_pem, url=url))

        await change_certificates(self._store, self._hosts, with_order)

    def _record_failure(self, error: AcmeError, certificate: HttpCertificate, now: int) -> HttpCertificate:
        """If the CA has rejected only some names, the others are ordered again at once. A CA may name a single one only
        in its message."""
        order, words = self._order_of(certificate), re.findall(r"[a-z0-9.-]*[a-z0-9]", str(error))
        rejected = [host for host in self._hosts if host in (error.hosts or words)] if error.refused else []
        if rejected and certificate.id not in rejected:
            return replace(certificate, order=replace(order, url=""))
        reason = error.hosts.get(certificate.id, str(error))
        failed = renewal.record_order_failure(
            order, reason, now, refused=error.refused, retry_after_s=error.retry_after_s
        )
        return replace(certificate, order=failed)

    async def _wait_for_nodes(self) -> None:
        """The CA may send its challenge to any node, and counts a failed validation against a limit."""
        index = self._store.view().index
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(NODES_S):
                while not self._nodes_have(index):
                    await asyncio.sleep(NODES_POLL_S)

    async def _complete_order(self, client: AcmeClient, key_pem: bytes, url: str) -> x509.Bundle:
        deadline_s = self._store.clock.monotonic() + ATTEMPT_S
        while not (progress := await asyncio.to_thread(client.advance_order, url, key_pem)).chain_pem:
            if self._store.clock.monotonic() + progress.poll_s > deadline_s:
                raise AcmeError("the CA is still processing the order", refused=False, retry_after_s=progress.poll_s)
            await asyncio.sleep(progress.poll_s)
        return _verify_chain(progress.chain_pem, key_pem, self._hosts, self._store.clock.now_ns())


def _verify_chain(chain_pem: bytes, key_pem: bytes, hosts: Sequence[str], now: int) -> x509.Bundle:
    """Raises AcmeError."""
    try:
        bundle = x509.read_bundle(chain_pem + b"\n" + key_pem)
    except ValueError as error:
        raise AcmeError(f"cannot use the CA's response: {error}", refused=True) from None
    if not all(map(bundle.covers, hosts)):
        raise AcmeError("the CA has issued a certificate for another name", refused=True)
    # Such a certificate would be ordered again at once, without end.
    if renewal.renews_at(renewal.with_issued_bundle(HttpCertificate(id=""), "", bundle)) <= now:
        raise AcmeError("the new certificate is due for renewal already: check the leader's clock", refused=True)
    return bundle


async def order_by_dns(store: Store, config: HttpConfig, hosts: Sequence[str], secret: str) -> None:
    """Stores the certificate or the failure. lego cannot continue an order, so a new leader places another one."""
    directory, key_pem = config.acme.directory, x509.new_key()

    def record_failure(error: AcmeError, certificate: HttpCertificate, now: int) -> HttpCertificate:
        order = renewal.order_of(certificate, directory) or AcmeOrder(directory=directory)
        order = replace(order, key_pem=key_pem, url="")
        order = renewal.record_order_failure(
            order, str(error), now, refused=error.refused, retry_after_s=error.retry_after_s
        )
        return replace(certificate, order=order)

    # Let's Encrypt refuses a name that a wildcard in the same order covers.
    names = [host for host in hosts if host.startswith("*") or f"*.{host.partition('.')[2]}" not in hosts]
    try:
        try:
            settings = dnssettings.load_settings(store.view(), secret)
        except ValueError as error:
            raise AcmeError(str(error), refused=False) from None
        chain_pem = await lego.obtain(config, settings, x509.signing_request(names, key_pem))
        bundle = _verify_chain(chain_pem, key_pem, hosts, store.clock.now_ns())
    except AcmeError as error:
        log.warning("certificate order failed hosts=%s error=%r", ",".join(hosts), str(error))
        await change_certificates(store, hosts, partial(record_failure, error))
    else:
        await change_certificates(store, hosts, lambda stored, _: renewal.with_issued_bundle(stored, directory, bundle))
        log.info("certificate issued hosts=%s", ",".join(hosts))


async def check_window(store: Store, config: HttpConfig, hosts: Sequence[str], pem: bytes) -> None:
    """Asks the CA when to renew the certificate that these host names share."""
    client = AcmeClient(config.acme, config.acme_key_pem)
    window, retry_after_s = None, 0.0
    try:
        window, retry_after_s = await asyncio.to_thread(client.renewal_window, x509.renewal_id(pem))
    except AcmeError as error:  # the certificate is renewed at the time that it has
        log.warning("cannot get the renewal window hosts=%s error=%r", ",".join(hosts), str(error))
    finally:
        client.close()
    await change_certificates(store, hosts, lambda stored, now: renewal.with_window(stored, window, retry_after_s, now))
