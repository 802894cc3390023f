"""The operator's changes of the HTTP proxy (`shoal http`). Run on the leader."""

import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from ipaddress import ip_address, ip_network
from typing import Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, NotFound
from api.rules.labels import httppolicy
from api.rules.labels.httplabels import SECRET, TLS
from api.rules.specs import constraints
from api.types.httpproxy import AcmeSettings, HttpCertificate, HttpConfig, HttpListeners, HttpSettingsChange
from api.types.objects import Node
from base.clock import timestamp
from manager import operations as ops
from manager.httpproxy import renewal, x509
from manager.httpproxy.checks import check_ports
from manager.httpproxy.routes import config_of, routed_services
from manager.store.store import Batch, Store
from manager.store.transitions import Component

SUBNETS_MAX: Final = 50
"""HAProxy reads at most 64 words in a line."""
ROOTS_BYTES_MAX: Final = 100_000
_EMAIL: Final = re.compile(r"[^\s@,]{1,64}@[A-Za-z0-9.-]{1,253}")


class HttpSettings:
    def __init__(self, store: Store) -> None:
        self._store = store

    def handlers(self) -> ops.Handlers:
        return {
            ops.UpdateHttpSettings: self.update,
            ops.RenewHttpCertificate: self.renew,
            ops.GetInternalCa: self.internal_ca,
        }

    async def update(self, operation: ops.UpdateHttpSettings) -> None:
        def change(batch: Batch) -> None:
            before = config_of(batch.view)
            config = apply_change(before, operation.change)
            if operation.change.proxy_protocol:
                _check_balancers(batch.view.all(Node), config.listeners.proxy_protocol)
            if any(routed_services(batch.view)):
                check_ports(batch.view, config)
            batch.put(config)
            if config.acme != before.acme:
                for certificate in batch.view.all(HttpCertificate):
                    if certificate.order is not None and certificate.order.failures and not batch.full:
                        batch.put(replace(certificate, order=replace(certificate.order, retry_at=0)))

        await self._store.update(Component.CONTROL_API, change)

    async def renew(self, operation: ops.RenewHttpCertificate) -> None:
        def change(batch: Batch) -> None:
            host = operation.host.lower()
            tls = renewal.tls_sources_by_host(batch.view).get(host)
            if tls is None:
                raise NotFound(f"no service has an HTTPS route for host {host!r}. shoal http lists the routes")
            if tls.startswith(SECRET):
                raise Conflict(f"cannot renew the certificate of {host}: create a new secret, and name it in {TLS}")
            source = renewal.source_of(batch.view, config_of(batch.view), tls)
            if not source:
                raise Conflict(f"cannot renew the certificate of {host}: no ACME directory with accepted terms is set")
            certificate = batch.view.get(HttpCertificate, host) or HttpCertificate(id=host)
            order = certificate.order
            if order is not None and order.directory == source and order.retry_after > batch.now:
                raise Conflict(
                    f"cannot renew the certificate of {host} now: the CA has asked to wait until "
                    f"{timestamp(order.retry_after)}. The order is repeated then"
                )
            for renewed in [certificate, *_find_ordered_with(batch, certificate)]:
                retried = renewed.order and replace(renewed.order, retry_at=0)
                batch.put(replace(renewed, renewal_requested=True, order=retried))

        await self._store.update(Component.CONTROL_API, change)

    async def internal_ca(self, operation: ops.GetInternalCa) -> str:
        return (await self._store.update(Component.CONTROL_API, with_ca)).ca_certificate_pem.decode()


def _check_balancers(nodes: Iterable[Node], subnets: Iterable[str]) -> None:
    """Tasks connect from their node's address, and the nodes' own checks send no header."""
    own = [ip_address("127.0.0.1"), ip_address("::1")]
    for node in nodes:
        with suppress(ValueError):  # it has not connected yet
            own.append(ip_address(node.status.addr))
    for subnet in map(ip_network, subnets):
        for address in own:
            if address in subnet:
                raise InvalidArgument(
                    f"cannot accept the PROXY protocol from {subnet}: it contains a node's address {address}, so tasks "
                    "could claim to be any client. Name only the load balancer's addresses"
                )


def _find_ordered_with(batch: Batch, certificate: HttpCertificate) -> list[HttpCertificate]:
    """The other host names that have the same certificate from a CA, or that were in the same failed order."""

    def shared_key_of(stored: HttpCertificate) -> bytes:
        if stored.source.startswith("https://"):
            return stored.pem
        return stored.order.key_pem if stored.order else b""

    others = (other for other in batch.view.all(HttpCertificate) if other.id != certificate.id)
    return [other for other in others if shared_key_of(other) == shared_key_of(certificate) != b""]


async def change_certificates(
    store: Store, hosts: Iterable[str], change: Callable[[HttpCertificate, int], HttpCertificate]
) -> None:
    """In one transaction. `change` also gets the time."""

    def put(batch: Batch) -> None:
        for host in hosts:
            batch.put(change(batch.view.get(HttpCertificate, host) or HttpCertificate(id=host), batch.now))

    await store.update(Component.MANAGER, put)


def with_ca(batch: Batch) -> HttpConfig:
    """The configuration, with the internal CA created if there is none."""
    config, cluster = config_of(batch.view), batch.view.cluster()
    if not config.ca_key_pem:
        certificate_pem, key_pem = x509.new_ca(cluster.id if cluster is not None else "", batch.now)
        config = replace(config, ca_certificate_pem=certificate_pem, ca_key_pem=key_pem)
        batch.put(config)
    return config


def apply_change(config: HttpConfig, change: HttpSettingsChange) -> HttpConfig:
    """Raises InvalidArgument."""
    wanted = _new_or_present(change.constraints, config.constraints)
    try:
        constraints.parse(wanted)
    except InvalidArgument as error:
        raise InvalidArgument(f"invalid constraint: {error.message} (example: node.labels.edge==true)") from None
    return replace(
        config,
        listeners=_update_listeners(config.listeners, change),
        constraints=wanted,
        acme=_update_acme_settings(config.acme, change),
    )


def _new_or_present[T](new: T | None, present: T) -> T:
    return present if new is None else new


def _update_listeners(present: HttpListeners, change: HttpSettingsChange) -> HttpListeners:
    http_port, https_port = (
        _new_or_present(change.http_port, present.http_port),
        _new_or_present(change.https_port, present.https_port),
    )
    for port in (http_port, https_port):
        if not 0 < port < 65536:
            raise InvalidArgument(f"invalid port {port}: expected a port from 1 to 65535")
    if http_port == https_port:
        raise InvalidArgument(f"HTTP and HTTPS cannot both use port {http_port}")
    return HttpListeners(
        http_port=http_port,
        https_port=https_port,
        trusted_proxies=_parse_subnets(
            _new_or_present(change.trusted_proxies, present.trusted_proxies), "trusted proxy"
        ),
        access_log=_new_or_present(change.access_log, present.access_log),
        proxy_protocol=_parse_subnets(_new_or_present(change.proxy_protocol, present.proxy_protocol), "load balancer"),
    )


def _parse_subnets(texts: list[str], what: str) -> list[str]:
    if len(texts) > SUBNETS_MAX:
        raise InvalidArgument(f"{len(texts)} {what} subnets are too many: the limit is {SUBNETS_MAX}")
    subnets = []
    for text in texts:
        try:
            subnets.append(httppolicy.parse_subnet(text))
        except ValueError as error:
            raise InvalidArgument(f"invalid {what} {text!r}: {error}") from None
    return subnets


def _update_acme_settings(present: AcmeSettings, change: HttpSettingsChange) -> AcmeSettings:
    directory = _new_or_present(change.acme_directory, present.directory)
    if directory != present.directory:  # the terms and the roots were those of another CA
        present = AcmeSettings(email=present.email)
    if directory and not _is_https_url(directory):
        raise InvalidArgument("invalid ACME directory: expected a URL that starts with https://, without a login")
    if change.acme_accept_terms and not directory:
        raise InvalidArgument("cannot accept the terms of service: no ACME directory is set. Add --acme-directory URL")
    email = _new_or_present(change.acme_email, present.email)
    if email and not _EMAIL.fullmatch(email):
        raise InvalidArgument(f"invalid email address {email!r}")
    roots = present.ca_pem if change.acme_ca_certificate is None else _parse_roots(change.acme_ca_certificate)
    accepted = _new_or_present(change.acme_accept_terms, present.terms_accepted)
    return AcmeSettings(directory=directory, terms_accepted=accepted, email=email, ca_pem=roots)


def _is_https_url(text: str) -> bool:
    try:
        url = urlsplit(text)
        complete = bool(url.hostname) and url.port != 0 and "@" not in url.netloc
    except ValueError:
        return False
    return complete and re.fullmatch(r"https://[!-~]{1,2000}", text) is not None


def _parse_roots(text: str) -> bytes:
    if len(text) > ROOTS_BYTES_MAX:
        raise InvalidArgument(f"the ACME server's CA file is too large: the limit is {ROOTS_BYTES_MAX} bytes")
    try:
        return x509.read_roots(text.encode()) if text else b""
    except ValueError:
        raise InvalidArgument("the ACME server's CA file has no readable certificate in PEM format") from None
