"""The routes of services, in the form for nodes. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator

from api.types.httpproxy import CONFIG_ID, HostCertificate, HttpCertificate, HttpConfig, HttpListeners, HttpRoute
from api.types.levels import HTTP_PROXY_LEVEL
from api.types.objects import Node, Service, Task
from api.wire import constraints, httplabels
from api.wire.httplabels import HttpLabels
from manager.store.view import View


def config_of(view: View) -> HttpConfig:
    """The stored configuration, or the defaults."""
    return view.get(HttpConfig, CONFIG_ID) or HttpConfig(id=CONFIG_ID)


def routed_services(view: View) -> Iterator[tuple[Service, HttpLabels]]:
    for service in view.all(Service):
        if (labels := httplabels.of(service.spec.labels)) is not None:
            yield service, labels


def is_selected(config: HttpConfig, node: Node) -> bool:
    """Whether the operator wants the proxy on this node."""
    return constraints.satisfied(constraints.parse(config.constraints), node)


def is_supported(node: Node) -> bool:
    return node.description is not None and node.description.level >= HTTP_PROXY_LEVEL


def listeners_of(view: View, node: Node) -> HttpListeners | None:
    """None if the node runs no proxy. Such a node gets no route and no private key."""
    config = config_of(view)
    return config.listeners if is_supported(node) and is_selected(config, node) else None


def route_of(view: View, service: Service, tasks: Iterable[Task]) -> HttpRoute | None:
    labels = httplabels.of(service.spec.labels)
    if labels is None:
        return None
    stored = [view.get(HttpCertificate, host) for host in labels.hosts] if labels.tls != httplabels.OFF else []
    own = {task.id: found.backend for task in tasks if (found := httplabels.of(task.labels)) is not None}
    return HttpRoute(
        hosts=list(labels.hosts),
        paths=list(labels.paths),
        backend=labels.backend,
        outdated_backends={task_id: backend for task_id, backend in own.items() if backend != labels.backend},
        tls=labels.tls != httplabels.OFF,
        sticky=labels.sticky,
        priority=labels.priority,
        certificates=[_for_nodes(each) for each in stored if each is not None and each.pem],
        acme_thumbprint=config_of(view).acme_thumbprint if labels.tls == httplabels.ACME else "",
    )


def _for_nodes(certificate: HttpCertificate) -> HostCertificate:
    digest = hashlib.sha256(certificate.id.encode() + certificate.pem).hexdigest()[:32]
    return HostCertificate(host=certificate.id, id=digest, pem=certificate.pem)
