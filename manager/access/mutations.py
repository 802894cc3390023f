"""The leader's operations on clients."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from api.errors import Conflict, InvalidArgument, NotFound
from api.types.access import ADMIN, READER, READER_UNIT, ApiClient, ClientAuthority, IssuedCertificate
from ca.certificates import DAY_NS, create_client_root, issue_for_client
from manager import operations as ops
from manager.store.store import Batch, Store
from manager.store.transitions import Component

DAYS_MAX: Final = 3650
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.@-]{0,63}")
"""A common name has at most 64 characters."""
_HOST_NAME: Final = re.compile(r"(?=.{1,253}\Z)[A-Za-z0-9][\w-]{0,62}(\.[\w-]{1,63})*", re.ASCII)


def handlers(store: Store) -> ops.Handlers:
    async def run(change: Callable[[Any, Batch], object], operation: ops.Operation) -> object:
        return await store.update(Component.CONTROL_API, partial(change, operation))

    return {ops.AddClient: partial(run, _add), ops.RevokeClient: partial(run, _revoke)}


def is_host(text: str) -> bool:
    """Whether a certificate can name it."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return _HOST_NAME.fullmatch(text) is not None
    return "%" not in text


def _check(operation: ops.AddClient) -> None:
    body = operation.body
    if not _NAME.fullmatch(operation.name):
        raise InvalidArgument("invalid name: use up to 64 letters, digits and _.@-, and begin with a letter or digit")
    if body.role not in (ADMIN, READER):
        raise InvalidArgument(f"Role: must be {ADMIN} or {READER}")
    if not 1 <= body.days <= DAYS_MAX:
        raise InvalidArgument(f"a certificate can be valid for 1 to {DAYS_MAX} days")
    if not is_host(body.address):
        raise InvalidArgument(f"invalid address {body.address[:80]!r}: use a host name or IP address, without a port")


def _add(operation: ops.AddClient, batch: Batch) -> IssuedCertificate:
    _check(operation)
    name, body = operation.name, operation.body
    if batch.view.get(ApiClient, name) is not None:
        raise Conflict(f"{name} already has a certificate: choose another name, or run shoal access revoke {name}")
    stored = next(iter(batch.view.all(ClientAuthority)), None)
    authority = stored or ClientAuthority(root=create_client_root(batch.now))
    unit = READER_UNIT if body.role == READER else ""
    life_ns = body.days * DAY_NS
    certificate = issue_for_client(authority.root, body.request.encode(), name, unit, batch.now, life_ns)
    if stored is None:
        batch.put(authority)
    batch.put(
        ApiClient(
            id=name, role=body.role, certificate_pem=certificate, expires_at=batch.now + life_ns, address=body.address
        )
    )
    return IssuedCertificate(certificate=certificate.decode(), ca_certificate=authority.root.certificate_pem.decode())


def _revoke(operation: ops.RevokeClient, batch: Batch) -> None:
    client = batch.view.get(ApiClient, operation.name)
    if client is None:
        raise NotFound(f"no certificate has the name {operation.name}: shoal access ls lists the names")
    # With the last client the swarm is as before the first: the port closes.
    if len(batch.view.all(ApiClient)) == 1:
        for authority in batch.view.all(ClientAuthority):
            batch.delete(authority)
    batch.delete(client)
