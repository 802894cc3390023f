"""The list of a swarm's managers that a docker context keeps, and the addresses in it. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final
from urllib.parse import urlsplit

from api.rules.network.sshaddress import SshAddress, find_in_labels
from api.types.access import ACCESS_PORT
from api.types.base import Api
from api.types.swarm_views import ManagerStatusView, NodeView

METADATA_KEY: Final = "Shoal"
"""In a context's `Metadata`, whose unknown keys the docker CLI keeps through an import, an update and an export."""


class Manager(Api, kw_only=True):
    host: str
    """A URL, as that of a context. A manager with two addresses has two entries."""
    name: str = ""
    node_id: str = ""

    @property
    def shown_name(self) -> str:
        return self.name or self.host


class ManagerList(Api, kw_only=True):
    swarm_id: str = ""
    managers: list[Manager] = []

    def find(self, host: str) -> Manager | None:
        return next((manager for manager in self.managers if manager.host == host), None)

    def with_first(self, own: Manager) -> ManagerList:
        """`own`: the entry for the context's address, which need not be one that the swarm knows."""
        others = [manager for manager in self.managers if manager.host != own.host]
        return ManagerList(swarm_id=self.swarm_id, managers=[own, *others])


def list_public_hosts(labels: Mapping[str, str], manager_address: str) -> list[str]:
    """Where a client with a certificate may reach a manager. The advertised address is often private, and the host of
    the label may be a name that only one user's ssh_config knows, so both count."""
    label = find_in_labels(labels)
    hosts = [label.host if label else "", manager_address.rpartition(":")[0]]
    return list(dict.fromkeys(host.strip("[]") for host in hosts if host))


def access_url(host: str) -> str:
    return f"tcp://[{host}]:{ACCESS_PORT}" if ":" in host else f"tcp://{host}:{ACCESS_PORT}"


def list_for_certificate(nodes: Sequence[NodeView]) -> list[Manager]:
    return [
        Manager(host=access_url(host), name=node.shown_name, node_id=node.id)
        for node, labels, address in _managers_among(nodes)
        for host in list_public_hosts(labels, address)
    ]


def list_for_ssh(nodes: Sequence[NodeView], url: str, node_id: str) -> list[Manager]:
    """`url`: the one that has reached the manager `node_id`.

    The labels name the logins of whoever has added the hosts, so anybody else keeps their own user. The socket's path
    stays too, because it may be that of the readers. A label's host may be an alias of one user's ssh_config,
    so the advertised address counts too. A URL without a user may get it from a `Host` block that the other managers
    lack, so the label's user counts too.
    """
    reached = urlsplit(url)
    user = "".join(reached.netloc.rpartition("@")[:2])
    known = {node.id: find_in_labels(labels) for node, labels, _ in _managers_among(nodes)}
    has_added_hosts = (own := known.get(node_id)) is not None and own.user == user
    managers = []
    for node, _, advertised in _managers_among(nodes):
        host = advertised.rpartition(":")[0]
        label = known[node.id] or SshAddress(user, host, f":{reached.port}" if reached.port else "")
        first = label if has_added_hosts else label._replace(user=user)
        addresses = (first, first if user else label, first._replace(host=host))
        for netloc in dict.fromkeys(map("".join, addresses)):
            managers.append(Manager(host=f"ssh://{netloc}{reached.path}", name=node.shown_name, node_id=node.id))
    return managers


def _managers_among(nodes: Sequence[NodeView]) -> Iterator[tuple[NodeView, Mapping[str, str], str]]:
    """With their labels and advertised addresses, in an order that changes only with the managers."""
    for node in sorted(nodes, key=lambda node: (node.shown_name, node.id)):
        if isinstance(node.manager_status, ManagerStatusView) and node.manager_status.addr:
            yield node, node.spec.get("Labels") or {}, node.manager_status.addr
