"""The leader's operations on clients."""

import ipaddress
import re
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, NotFound
from api.rules.access.grants import Scope, check_grant, check_stacks
from api.types.access import (
    ADMIN,
    CERTIFICATE_LABEL,
    READER,
    READER_UNIT,
    STACK,
    STACK_UNIT,
    ApiClient,
    ClientAuthority,
    ClientBody,
    IssuedCertificate,
)
from api.types.objects import Meta, Service
from api.types.stacks import ONE_OFF_LABEL
from ca.certificates import DAY_NS, create_client_root, issue_for_client
from manager import operations as ops
from manager.controlapi.ports import check_access_port
from manager.store.store import Batch, Store
from manager.store.transitions import Component

DAYS_MAX: Final = 3650
GRANTS_MAX: Final = 500
_UNITS: Final = {ADMIN: "", READER: READER_UNIT, STACK: STACK_UNIT}
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.@-]{0,63}")
"""A common name has at most 64 characters."""
_HOST_NAME: Final = re.compile(r"(?=.{1,253}\Z)[A-Za-z0-9][\w-]{0,62}(\.[\w-]{1,63})*", re.ASCII)


def handlers(store: Store) -> ops.Handlers:
    async def run(change: Callable[[Any, Batch], object], operation: ops.Operation) -> object:
        return await store.update(Component.CONTROL_API, partial(change, operation))

    return {
        ops.AddClient: partial(run, _add_client),
        ops.RevokeClient: partial(run, _revoke_certificate),
        ops.ResumeClient: partial(run, _resume_certificate),
        ops.ChangeGrants: partial(run, _change_grants),
    }


def is_host(text: str) -> bool:
    """Whether a certificate can name it."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return _HOST_NAME.fullmatch(text) is not None
    return "%" not in text


def _validate_new_client(operation: ops.AddClient) -> None:
    body = operation.body
    if not _NAME.fullmatch(operation.name):
        raise InvalidArgument("invalid name: use up to 64 letters, digits and _.@-, and begin with a letter or digit")
    if body.role not in _UNITS:
        raise InvalidArgument(f"Role: must be {ADMIN}, {READER} or {STACK}")
    _check_scope(body)
    if not 1 <= body.days <= DAYS_MAX:
        raise InvalidArgument(f"a certificate can be valid for 1 to {DAYS_MAX} days")
    if not is_host(body.address):
        raise InvalidArgument(f"invalid address {body.address[:80]!r}: use a host name or IP address, without a port")


def _check_scope(body: ClientBody) -> None:
    if body.role == STACK:
        check_stacks(body.stack)
    elif body.stack or body.grants:
        raise InvalidArgument(f"Stack and Grants need the role {STACK}")


def _validate_grants(grants: Iterable[str]) -> list[str]:
    unique = sorted(set(grants))
    if len(unique) > GRANTS_MAX:
        raise InvalidArgument(f"a certificate can have up to {GRANTS_MAX} grants")
    for grant in unique:
        check_grant(grant)
    return unique


def _add_client(operation: ops.AddClient, batch: Batch) -> IssuedCertificate:
    _validate_new_client(operation)
    name, body = operation.name, operation.body
    present = batch.view.get(ApiClient, name)
    if present is not None and not present.suspended_expiry:  # a new certificate replaces a suspended one
        raise Conflict(f"{name} already has a certificate: choose another name, or run shoal access revoke {name}")
    check_access_port(batch.view)
    stored = next(iter(batch.view.all(ClientAuthority)), None)
    authority = stored or ClientAuthority(root=create_client_root(batch.now))
    unit = _UNITS[body.role]
    life_ns = body.days * DAY_NS
    certificate = issue_for_client(authority.root, body.request.encode(), name, unit, batch.now, life_ns)
    if stored is None:
        batch.put(authority)
    cluster = batch.view.cluster()
    if body.stack and cluster is not None and body.stack not in cluster.confined_stacks:
        batch.put(replace(cluster, confined_stacks=[*cluster.confined_stacks, body.stack]))
    batch.put(
        ApiClient(
            id=name,
            meta=present.meta if present is not None else Meta(),
            role=body.role,
            certificate_pem=certificate,
            expires_at=batch.now + life_ns,
            address=body.address,
            stack=body.stack,
            includes_prefix=Scope.of_pattern(body.stack).includes_prefix,
            grants=_validate_grants(body.grants),
        )
    )
    return IssuedCertificate(certificate=certificate.decode(), ca_certificate=authority.root.certificate_pem.decode())


def _find_client(batch: Batch, name: str) -> ApiClient:
    client = batch.view.get(ApiClient, name)
    if client is None:
        raise NotFound(f"no certificate has the name {name}: shoal access ls lists the names")
    return client


def _change_grants(operation: ops.ChangeGrants, batch: Batch) -> None:
    client, body = _find_client(batch, operation.name), operation.body
    if client.role != STACK:
        raise InvalidArgument(f"{client.id} has the role {client.role}: only a stack's certificate has grants")
    if unknown := set(body.deny) - set(client.grants):
        raise InvalidArgument(f"{client.id} has no grant {min(unknown)[:80]!r}: shoal access ls lists its grants")
    batch.put(replace(client, grants=_validate_grants({*client.grants, *body.allow} - set(body.deny))))


def _resume_certificate(operation: ops.ResumeClient, batch: Batch) -> None:
    """Any other certificate stays as it is, so the request can be repeated."""
    client = _find_client(batch, operation.name)
    if client.suspended_expiry:
        batch.put(replace(client, expires_at=client.suspended_expiry, suspended_expiry=0))


def _revoke_certificate(operation: ops.RevokeClient, batch: Batch) -> None:
    client = _find_client(batch, operation.name)
    # With the last client the swarm is as before the first: the port closes.
    if len(batch.view.all(ApiClient)) == 1:
        for authority in batch.view.all(ClientAuthority):
            batch.delete(authority)
    # No deployment replaces the service of a `shoal run`, so it would keep its access to the stack's data.
    for service in batch.view.all(Service):
        labels = service.spec.labels
        if ONE_OFF_LABEL in labels and labels.get(CERTIFICATE_LABEL) == client.fingerprint:
            batch.delete(service)
    batch.delete(client)
