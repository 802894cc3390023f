"""Gets the certificate of one host name from an ACME server.

The key and the order's URL are committed before the steps that depend on them. A new leader continues the stored
order, so a certificate is never issued twice. If a leader dies between placing an order and committing its URL, that
order is never validated, and expires.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from api.types.httpproxy import AcmeOrder, HttpCertificate, HttpConfig
from manager.httpproxy import renewal, x509
from manager.httpproxy.acmeclient import AcmeClient, AcmeError
from manager.store.store import Batch, Store
from manager.store.transitions import Component

log = logging.getLogger(__name__)

ATTEMPT_S: Final = 120.0
"""An order that takes longer is continued by a later attempt, so that it does not hold up other orders."""
NODES_S, NODES_POLL_S = 15.0, 0.1


class Order:
    """One attempt."""

    def __init__(self, store: Store, config: HttpConfig, host: str, nodes_have: Callable[[int], bool]) -> None:
        """`nodes_have`: whether all nodes have applied the store up to an index."""
        self._store = store
        self._config = config
        self._host = host
        self._nodes_have = nodes_have

    async def run(self) -> None:
        """Stores the certificate or the failure."""
        stored = self._store.view().get(HttpCertificate, self._host)
        order, directory = stored.order if stored is not None else None, self._config.acme.directory
        if order is None or order.directory != directory:
            order = await self._save(AcmeOrder(directory=directory, key_pem=x509.new_key()))
        client = AcmeClient(self._config.acme, self._config.acme_key_pem)
        try:
            await self._wait_for_nodes()
            await asyncio.to_thread(client.log_in)
            if not order.url:
                order = await self._save(replace(order, url=await asyncio.to_thread(client.place_order, self._host)))
            bundle = await self._complete(client, order)
        except AcmeError as error:
            log.warning("certificate order failed host=%s error=%r", self._host, str(error))
            now, delay_s = self._store.clock.now_ns(), error.retry_after_s
            await self._save(renewal.failed(order, str(error), now, refused=error.refused, retry_after_s=delay_s))
        else:
            await self._change(lambda certificate: renewal.issued(certificate, directory, bundle))
            log.info("certificate issued host=%s", self._host)
        finally:
            client.close()

    async def _wait_for_nodes(self) -> None:
        """The CA may send its challenge to any node, and counts a failed validation against a limit."""
        index = self._store.view().index
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(NODES_S):
                while not self._nodes_have(index):
                    await asyncio.sleep(NODES_POLL_S)

    async def _complete(self, client: AcmeClient, order: AcmeOrder) -> x509.Bundle:
        request_pem = x509.signing_request(self._host, order.key_pem)
        deadline_s = self._store.clock.monotonic() + ATTEMPT_S
        while not (progress := await asyncio.to_thread(client.advance, order.url, request_pem)).chain_pem:
            if self._store.clock.monotonic() + progress.poll_s > deadline_s:
                raise AcmeError("the CA is still processing the order", refused=False, retry_after_s=progress.poll_s)
            await asyncio.sleep(progress.poll_s)
        try:
            bundle = x509.read_bundle(progress.chain_pem + b"\n" + order.key_pem)
        except ValueError as error:
            raise AcmeError(f"cannot use the CA's response: {error}", refused=True) from None
        if not bundle.covers(self._host):
            raise AcmeError("the CA has issued a certificate for another name", refused=True)
        # Such a certificate would be ordered again at once, without end.
        if renewal.renews_at(renewal.issued(HttpCertificate(id=""), "", bundle)) <= self._store.clock.now_ns():
            raise AcmeError("the new certificate is due for renewal already: check the leader's clock", refused=True)
        return bundle

    async def _save(self, order: AcmeOrder) -> AcmeOrder:
        await self._change(lambda certificate: replace(certificate, order=order))
        return order

    async def _change(self, change: Callable[[HttpCertificate], HttpCertificate]) -> None:
        def put(batch: Batch) -> None:
            batch.put(change(batch.view.get(HttpCertificate, self._host) or HttpCertificate(id=self._host)))

        await self._store.update(Component.MANAGER, put)
