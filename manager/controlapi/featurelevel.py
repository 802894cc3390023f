"""The feature levels of a swarm's managers during an upgrade (`api.types.levels`). Pure."""

from __future__ import annotations

from api.errors import NotSupported
from api.types.levels import HTTP_OPTIONS_LEVEL, HTTP_PROXY_LEVEL, PEERS_LEVEL, Need, need
from api.types.objects import Node, Service, SwarmNetwork, Wire
from manager.httpproxy.routes import config_of
from manager.labels.validate import needed as needed_by_labels
from manager.store.tables import TABLES
from manager.store.view import View


def check_level(view: View, needed: Need, node_id: str) -> None:
    """Raises NotSupported for a need above the level of any manager. This manager, `node_id`, does not count: it may
    not have described itself yet."""
    if not needed.level:
        return
    for node in view.all(Node):
        if node.manager_status is None or node.id == node_id:
            continue
        known = node.description.level if node.description is not None else node.manager_status.joined_level
        if known < needed.level:
            name = node.shown_name
            raise NotSupported(f"{needed.field}: manager {name} runs a release without it: upgrade all managers first")


def check_http_proxy_level(view: View, node_id: str) -> None:
    check_level(view, Need(HTTP_PROXY_LEVEL, "the HTTP proxy"), node_id)


def check_joiner(view: View, level: int) -> None:
    """Raises NotSupported for a manager of a release that can't read, or would forget, parts of the swarm's state."""
    present = kept(view)
    if level < present.level:
        raise NotSupported(
            f"this swarm has {present.field}, which the release of this manager does not know: upgrade it first"
        )


def kept(view: View) -> Need:
    """The highest need in the whole store."""
    found = [Need(table.level, table.name) for table in TABLES.values() if table.level and not view.empty(table)]
    cluster = view.cluster()
    if cluster is not None:
        found += [
            need(cluster.spec),
            Need(1, "address pools or a data path port") if cluster.wire != Wire() else Need(),
            Need(1, "a custom ingress network") if cluster.ingress_removed else Need(),
        ]
    found += [max(need(service.spec), needed_by_labels(service.spec.labels)) for service in view.all(Service)]
    if any(service.spec.task_template.pinned_image is not None for service in view.all(Service)):
        found.append(Need(PEERS_LEVEL, "services whose image is in no registry"))
    if not config_of(view).listeners.access_log:
        found.append(Need(HTTP_OPTIONS_LEVEL, "the setting for access logs"))
    found += [need(network.spec) for network in view.all(SwarmNetwork)]
    return max(found, default=Need(), key=lambda each: each.level)
