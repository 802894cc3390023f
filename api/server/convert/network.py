"""The members of a swarm's network: nodes, services and their tasks, as shown by an inspection. Pure."""

from collections.abc import Collection, Iterable, Sequence

from api.types.network import Network, NetworkPeer, NetworkService, NetworkTask
from api.types.objects import Node, Service, Task, TaskState
from base.ids import short_id


def _strip_prefix_length(text: str) -> str:
    return text.partition("/")[0]


def list_members(network_id: str, tasks: Iterable[Task]) -> list[tuple[Task, str]]:
    """The running tasks on the network, each with its address there."""
    return [
        (task, _strip_prefix_length(attachment.addresses[0]))
        for task in tasks
        if task.status.state is TaskState.RUNNING
        for attachment in task.networks
        if attachment.network_id == network_id and attachment.addresses
    ]


def list_peers(
    network_id: str, on: Iterable[tuple[Task, str]], nodes: Iterable[Node], others: Collection[str] = ()
) -> list[NetworkPeer]:
    """The nodes with such tasks, the `others`, and nodes with an endpoint of their own (the mesh)."""
    taking_part = {*others, *(task.node_id for task, _ in on)}
    peers = [
        NetworkPeer(name=f"{node.description.hostname}-{short_id(node.id)}", ip=node.status.addr)
        for node in nodes
        if node.description is not None
        and (node.id in taking_part or any(attachment.network_id == network_id for attachment in node.attachments))
    ]
    return sorted(peers, key=lambda peer: peer.name)


def list_services(
    network: Network, on: Sequence[tuple[Task, str]], known: Iterable[Service], nodes: Iterable[Node]
) -> dict[str, NetworkService]:
    """The services on the network by name, with the tasks of the whole swarm. Only the routing mesh's own network shows
    ports."""
    hosts = {node.id: node.status.addr for node in nodes}
    by_name = {}
    for service in sorted(known, key=lambda one: one.spec.name):
        tasks = [(task, address) for task, address in on if task.service_id == service.id]
        virtual = service.endpoint.virtual_ips if service.endpoint is not None else []
        address = next((_strip_prefix_length(vip.addr) for vip in virtual if vip.network_id == network.id), "")
        if not tasks and not address:
            continue
        ports = service.endpoint.ports if service.endpoint is not None and network.ingress else []
        by_name[service.spec.name] = NetworkService(
            vip=address,
            ports=[f"Target: {port.target_port}, Publish: {port.published_port}" for port in ports],
            tasks=[
                NetworkTask(
                    name=task.name,
                    endpoint_id=task.id,
                    endpoint_ip=address,
                    info={"Host IP": hosts.get(task.node_id, "")},
                )
                for task, address in tasks
            ],
        )
    return by_name
