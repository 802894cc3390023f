"""Which host names need a new certificate, and when. Pure."""

import zlib
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import accumulate
from typing import Final

from msgspec.structs import replace

from api.rules.labels.httplabels import INTERNAL, OFF, SECRET, is_acme
from api.types.httpproxy import AcmeOrder, HttpCertificate, HttpConfig
from base.backoff import backoff_delay
from base.clock import NS
from manager.httpproxy.routes import routed_services
from manager.httpproxy.x509 import Bundle, read_bundle
from manager.store.view import View

UNREACHABLE_BACKOFF_S: Final = (5, 900)
"""(first, longest) after the CA was unreachable or had an internal error. Each failure triples the delay."""
REFUSED_BACKOFF_S: Final = (60, 6 * 3600)
"""After a refusal. This makes at most five attempts in an hour, which is a common limit for failed validations."""
RETRY_AFTER_MAX_S: Final = 14 * 86400
TOGETHER_NS: Final = 30 * NS
"""An order includes the service's other names that are due within this time."""
NAMES_BYTES_MAX: Final = 3000
"""Of one certificate, which must fit into `x509.BUNDLE_BYTES_MAX` with its chain."""
WINDOW_CHECK_S: Final = (60, 6 * 3600, 86400)
"""(shortest, default, longest) time between two requests for a certificate's renewal window."""
FIRST_WINDOW_DELAY_NS: Final = 3600 * NS
"""If a CA asked to renew each new certificate at once, orders would never end."""


def tls_sources_by_host(view: View) -> dict[str, str]:
    """The value of `shoal.http.tls`, by host name. Services that share a name may differ while they are changed one
    after the other."""
    values: dict[str, set[str]] = {}
    for _, labels in routed_services(view):
        if labels.tls == OFF:
            continue
        for host in labels.hosts:
            values.setdefault(host, set()).add(labels.tls)
    return {
        host: next(iter(sources)) if len(sources) == 1 else max(sources, key=partial(_rank_tls_source, view))
        for host, sources in values.items()
    }


def _rank_tls_source(view: View, tls: str) -> tuple[int, int, str]:
    """ACME comes first, then the secret whose certificate expires last, then the internal CA."""
    if is_acme(tls):
        return 2, 0, tls
    if tls == INTERNAL:
        return 0, 0, tls
    secret = view.dependency_named("secret", tls.removeprefix(SECRET))
    try:
        return (1, read_bundle(secret.spec.data).not_after, tls) if secret is not None else (-1, 0, tls)
    except ValueError:
        return -1, 0, tls


def source_of(view: View, config: HttpConfig, tls: str) -> str:
    """What `HttpCertificate.source` should be; empty while no certificate can be had."""
    if tls == INTERNAL:
        return INTERNAL
    if is_acme(tls) and view.is_rehearsal:
        return ""  # an order would count against the site's rate limits, and DNS-01 would change its zone
    if is_acme(tls):
        return config.acme.directory if config.acme.terms_accepted else ""
    secret = view.dependency_named("secret", tls.removeprefix(SECRET))
    return SECRET + secret.id if secret is not None else ""


def renews_at(certificate: HttpCertificate) -> int:
    """When the CA suggests it, or else after two thirds of its lifetime."""
    return certificate.renew_at or certificate.not_before + (certificate.not_after - certificate.not_before) * 2 // 3


def with_window(
    certificate: HttpCertificate, window: tuple[int, int] | None, retry_after_s: float, now: int
) -> HttpCertificate:
    """After a request for the renewal window. The time in the window depends on the certificate, so that it is the same
    for all its names and after each request. A tenth of the lifetime is always left for failed orders."""
    shortest_s, default_s, longest_s = WINDOW_CHECK_S
    check_at = now + int(min(max(retry_after_s or default_s, shortest_s), longest_s) * NS)
    if window is None:
        return replace(certificate, renewal_check_at=check_at)
    start, end = window
    renew_at = start + (end - start) * zlib.crc32(certificate.pem) // 2**32
    if not certificate.renewal_check_at and renew_at < now:
        renew_at = now + FIRST_WINDOW_DELAY_NS
        check_at = max(check_at, renew_at)
    latest = certificate.not_after - (certificate.not_after - certificate.not_before) // 10
    return replace(certificate, renew_at=min(renew_at, latest), renewal_check_at=check_at)


def order_of(certificate: HttpCertificate, source: str) -> AcmeOrder | None:
    """The attempts to get a certificate from `source`."""
    return certificate.order if certificate.order and certificate.order.directory == source else None


def due_at(certificate: HttpCertificate, source: str) -> int | None:
    """When to get the next certificate from `source`; None: never."""
    if order := order_of(certificate, source):
        return max(order.retry_at, order.retry_after)
    if certificate.source != source:
        return 0
    if source.startswith(SECRET):
        return None
    return 0 if certificate.renewal_requested else renews_at(certificate)


def orders_due(view: View, idle: Mapping[str, HttpCertificate], directory: str, now: int) -> Iterator[list[str]]:
    """The host names of each order to place or continue, the longest due first. A CA limits the certificates for a
    domain, so the names of a service share one. `idle`: those that need ACME, and that no attempt is working on."""
    due = {host: due_at(certificate, directory) or 0 for host, certificate in idle.items()}
    orders = {
        host: order_of(certificate, directory) or AcmeOrder(directory=directory) for host, certificate in idle.items()
    }
    siblings = _find_sibling_hosts(view)
    for first in sorted((host for host in due if due[host] <= now), key=due.__getitem__):
        if first not in due:
            continue
        if url := orders[first].url:
            hosts = [host for host in due if orders[host].url == url]
        else:
            soon = (host for host in siblings[first] if host in due and due[host] <= now + TOGETHER_NS)
            others = [
                host for host in soon if host != first and not orders[host].url and orders[host].retry_after <= now
            ]
            hosts = _take_hosts_that_fit([first, *others])
        for host in hosts:
            del due[host]
        yield hosts


def _find_sibling_hosts(view: View) -> dict[str, list[str]]:
    """For each host name, those of its service that have the same `shoal.http.tls`."""
    groups: dict[tuple[str, str], list[str]] = {}
    chosen = tls_sources_by_host(view)
    for service, labels in routed_services(view):
        if labels.tls != OFF:
            group = groups.setdefault((service.id, labels.tls), [])
            group += [host for host in labels.hosts if host not in group and chosen[host] == labels.tls]
    return {host: group for group in groups.values() for host in group}


def _take_hosts_that_fit(hosts: Sequence[str]) -> list[str]:
    return [host for host, total in zip(hosts, accumulate(map(len, hosts)), strict=True) if total <= NAMES_BYTES_MAX]


def removal_time_of(certificate: HttpCertificate) -> int:
    """For a host name without a route. A certificate from an ACME server stays until it expires, and a failed order
    until its next attempt: a stack that is removed and deployed again must not run into the CA's rate limits."""
    order = certificate.order
    expires = certificate.not_after if certificate.source.startswith("https://") else 0
    return max(expires, order.retry_at, order.retry_after) if order is not None else expires


def with_issued_bundle(certificate: HttpCertificate, source: str, bundle: Bundle) -> HttpCertificate:
    return HttpCertificate(
        id=certificate.id,
        meta=certificate.meta,
        source=source,
        pem=bundle.pem,
        not_before=bundle.not_before,
        not_after=bundle.not_after,
    )


def with_failure(certificate: HttpCertificate, source: str, error: str, now: int) -> HttpCertificate:
    """For an error that is not the CA's."""
    order = order_of(certificate, source) or AcmeOrder(directory=source)
    return replace(certificate, order=record_order_failure(order, error, now, refused=False))


def record_order_failure(
    order: AcmeOrder, error: str, now: int, *, refused: bool, retry_after_s: float = 0
) -> AcmeOrder:
    """After a refusal the next attempt places a new order. Otherwise it continues the open one."""
    first_s, longest_s = REFUSED_BACKOFF_S if refused else UNREACHABLE_BACKOFF_S
    return replace(
        order,
        url="" if refused else order.url,
        failures=order.failures + 1,
        error=error,
        retry_at=now + int(backoff_delay(order.failures + 1, first_s, longest_s, factor=3)) * NS,
        retry_after=now + int(min(retry_after_s, RETRY_AFTER_MAX_S) * NS) if retry_after_s > 0 else 0,
    )
