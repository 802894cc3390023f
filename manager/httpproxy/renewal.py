"""Which host names need a new certificate, and when. Pure."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from api.types.httpproxy import AcmeOrder, HttpCertificate, HttpConfig
from api.wire.httplabels import ACME, INTERNAL, OFF, SECRET
from base.clock import NS
from manager.httpproxy.routes import routed_services
from manager.httpproxy.x509 import Bundle
from manager.store.view import View

UNREACHABLE_BACKOFF_S: Final = (5, 900)
"""(first, longest) after the CA was unreachable or had an internal error. Each failure triples the delay."""
REFUSED_BACKOFF_S: Final = (60, 6 * 3600)
"""After a refusal. This makes at most five attempts in an hour, which is a common limit for failed validations."""
RETRY_AFTER_MAX_S: Final = 14 * 86400


def wanted(view: View) -> dict[str, str]:
    """The value of `shoal.http.tls`, by host name."""
    return {host: labels.tls for _, labels in routed_services(view) if labels.tls != OFF for host in labels.hosts}


def source_of(view: View, config: HttpConfig, tls: str) -> str:
    """What `HttpCertificate.source` should be; empty while no certificate can be had."""
    if tls == INTERNAL:
        return INTERNAL
    if tls == ACME:
        return config.acme.directory if config.acme.terms_accepted else ""
    secret = view.dependency_named("secret", tls.removeprefix(SECRET))
    return SECRET + secret.id if secret is not None else ""


def renews_at(certificate: HttpCertificate) -> int:
    """After two thirds of its lifetime."""
    return certificate.not_before + (certificate.not_after - certificate.not_before) * 2 // 3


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


def removed_at(certificate: HttpCertificate) -> int:
    """For a host name without a route. A certificate from an ACME server stays until it expires, and a failed order
    until its next attempt: a stack that is removed and deployed again must not run into the CA's rate limits."""
    order = certificate.order
    expires = certificate.not_after if certificate.source.startswith("https://") else 0
    return max(expires, order.retry_at, order.retry_after) if order is not None else expires


def issued(certificate: HttpCertificate, source: str, bundle: Bundle) -> HttpCertificate:
    return HttpCertificate(
        id=certificate.id,
        meta=certificate.meta,
        source=source,
        pem=bundle.pem,
        not_before=bundle.not_before,
        not_after=bundle.not_after,
    )


def failed(order: AcmeOrder, error: str, now: int, *, refused: bool, retry_after_s: float = 0) -> AcmeOrder:
    """After a refusal the next attempt places a new order. Otherwise it continues the open one."""
    first_s, longest_s = REFUSED_BACKOFF_S if refused else UNREACHABLE_BACKOFF_S
    return replace(
        order,
        url="" if refused else order.url,
        failures=order.failures + 1,
        error=error,
        retry_at=now + min(first_s * 3 ** min(order.failures, 10), longest_s) * NS,
        retry_after=now + int(min(retry_after_s, RETRY_AFTER_MAX_S) * NS) if retry_after_s > 0 else 0,
    )
