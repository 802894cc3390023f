"""Reads and changes nodes through a manager, and waits for results."""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from api.client.client import Client
from api.errors import Conflict, NotFound, OutOfSequence, Unavailable
from api.rules.network import pools
from api.types.labels import SSH
from api.types.servicestatus import ServiceReport
from api.types.swarm_views import NodeView, ServiceView, SwarmView, TaskView
from cli import output
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries
from cli.swarm.nodes import firewall
from cli.swarm.nodes.host import Host
from cli.swarm.nodes.state import FIREWALL, REPLICATED, State, address_of, labels_of, name_of

POLL_S: Final = 0.5
NOTICE_S: Final = 10.0


def read(client: Client) -> State:
    tasks = client.get("/tasks", list[TaskView])
    return State(
        nodes=client.get("/nodes", list[NodeView]),
        services=client.get("/swarm/status", list[ServiceReport]),
        tasks=[task for task in tasks if task.status.state == "running"],
        start_first=frozenset(
            service.id for service in client.get("/services", list[ServiceView]) if _starts_first(service)
        ),
    )


def _starts_first(service: ServiceView) -> bool:
    return (service.spec.get("UpdateConfig") or {}).get("Order") == "start-first"


def update(client: Client, node_id: str, labels: Mapping[str, str] | None = None, **fields: str) -> None:
    """Sets fields of the node's spec. An empty value removes a label."""

    def attempt() -> list[str]:
        try:
            node = client.get(f"/nodes/{node_id}", NodeView)
            merged = labels_of(node) | dict(labels or {})
            new_labels = {key: value for key, value in merged.items() if value or key not in (labels or {})}
            spec = node.spec | fields | {"Labels": new_labels}
            client.request("POST", f"/nodes/{node_id}/update", spec, version=node.version.index)
        except (OutOfSequence, NotFound) as error:
            return [error.message]
        return []

    wait(attempt, 60)


def wait(missing: Callable[[], Iterable[str]], timeout_s: float) -> None:
    """Until nothing is missing. A host that does not respond counts as missing. Raises Conflict at the time limit."""
    poll = Poll(timeout_s, POLL_S)
    while True:
        try:
            text = "; ".join(missing())
        except Unavailable as error:
            text = error.message
        if not text:
            return
        if poll.expired:
            raise Conflict(f"gave up after {timeout_s:.0f} s of waiting for: {text}")
        if poll.elapsed_s > NOTICE_S:
            poll.note(f"waiting for: {text}")
        poll.pause()


def data_port(client: Client | None) -> int:
    return (client and call_with_retries(lambda: client.get("/swarm", SwarmView)).data_path_port) or pools.PORT


def with_firewalls(nodes: Iterable[NodeView]) -> list[NodeView]:
    return [
        member for member in nodes if labels_of(member).get(FIREWALL) in firewall.KINDS and SSH in labels_of(member)
    ]


def change_firewalls(nodes: Iterable[NodeView], peer: str, port: int, *, remove: bool = False) -> None:
    """Opens or closes the swarm's ports for one address. A node that is down only causes a warning."""
    for node in nodes:
        labels = labels_of(node)
        try:
            with Host(labels[SSH]) as host:
                script = firewall.build_script(labels[FIREWALL], [peer], port, remove=remove)
                host.run(script, address_of(node), what="change the firewall")
        except Unavailable as error:
            if node.status.state == "ready" and not remove:
                raise
            todo = f"close its ports for {peer}" if remove else f"run shoal node add {labels[SSH]}"
            output.warn(f"the firewall of {name_of(node)} is unchanged, so {todo} later: {error.message}")


def list_member_tasks(client: Client, node_id: str) -> list[str]:
    """Returns the task IDs of a node's members of replicated services. A starting one may soon serve."""
    reports = client.get("/swarm/status", list[ServiceReport])
    replicated = {report.id for report in reports if report.volumes and report.volumes.policy == REPLICATED}
    return [
        task.id
        for task in client.get("/tasks", list[TaskView])
        if task.node_id == node_id and task.service_id in replicated and task.desired_state in ("ready", "running")
    ]
