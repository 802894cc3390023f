"""Prometheus metrics of the swarm's HTTP proxies and certificates. The leader has them."""

from collections.abc import Iterator, Mapping
from itertools import accumulate
from typing import TYPE_CHECKING

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric

from api.rules.labels import httplabels
from api.types.httpproxy import HttpCertificate
from api.types.objects import Node, Service
from api.types.usage import HeldRequests, NodeUsage
from base.clock import NS

if TYPE_CHECKING:
    from manager.store.view import View


def http_proxy_metrics(view: View, usages: Mapping[str, NodeUsage]) -> Iterator[Metric]:
    yield from _route_metrics(view)
    yield from _proxy_metrics(view, usages)


def _route_metrics(view: View) -> Iterator[Metric]:
    routes = GaugeMetricFamily(
        "shoal_proxy_route_info", "The routes of the HTTP proxy", labels=["service", "host", "path", "tls"]
    )
    expiry = GaugeMetricFamily(
        "shoal_proxy_certificate_expiry_timestamp_seconds", "When a certificate expires; 0 without one", labels=["host"]
    )
    failures = GaugeMetricFamily(
        "shoal_proxy_certificate_order_failures", "Failed ACME attempts since the last certificate", labels=["host"]
    )
    hosts: set[str] = set()
    for service in view.all(Service):
        for labels in httplabels.routes(service.spec.labels):
            hosts.update(labels.hosts if labels.tls != httplabels.OFF else ())
            for host, path in ((host, path) for host in labels.hosts for path in labels.paths):
                routes.add_metric([service.spec.name, host, path.rstrip("/") or "/", labels.tls], 1)
    for host in sorted(hosts):
        certificate = view.get(HttpCertificate, host) or HttpCertificate(id=host)
        expiry.add_metric([host], certificate.not_after // NS)
        failures.add_metric([host], certificate.order.failures if certificate.order is not None else 0)
    yield from (routes, expiry, failures)


def _proxy_metrics(view: View, usages: Mapping[str, NodeUsage]) -> Iterator[Metric]:
    labels = ["node_id", "node", "service"]
    up = GaugeMetricFamily("shoal_proxy_up", "Whether a node's HTTP proxy works", labels=labels[:2])
    requests = CounterMetricFamily(
        "shoal_proxy_requests", "Requests that a node's HTTP proxy has routed", labels=labels
    )
    errors = CounterMetricFamily("shoal_proxy_errors", "Responses with a status of 500 or above", labels=labels)
    waits = HistogramMetricFamily(
        "shoal_proxy_wait_seconds", "How long requests have waited while their route had no task", labels=labels
    )
    for node_id, usage in usages.items():
        node = view.get(Node, node_id)
        if node is None or node.description is None or usage.http_proxy is None:
            continue
        names = [node_id, node.description.hostname]
        up.add_metric(names, not usage.http_proxy.error)
        for service_id, counts in usage.http_proxy.services.items():
            if (service := view.get(Service, service_id)) is not None:
                requests.add_metric([*names, service.spec.name], counts.requests)
                errors.add_metric([*names, service.spec.name], counts.errors)
        for service_id, held in usage.http_proxy.held.items():
            if (service := view.get(Service, service_id)) is not None:
                waits.add_metric([*names, service.spec.name], _list_buckets(held), held.total_ms / 1000)
    yield from (up, requests, errors, waits)


def _list_buckets(held: HeldRequests) -> list[tuple[str, int]]:
    limits_s = sorted(held.by_wait)
    counts = accumulate(held.by_wait[limit_s] for limit_s in limits_s)
    return [*zip(map(str, map(float, limits_s)), counts, strict=True), ("+Inf", sum(held.by_wait.values()))]
