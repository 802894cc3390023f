"""Shared by the tests of manager networks."""

from typing import Any

from api.types.objects import (
    Endpoint,
    NetworkAttachment,
    Node,
    NodeState,
    NodeStatus,
    Service,
    SwarmNetwork,
    Task,
    TaskState,
    TaskStatus,
    VirtualIP,
)
from api.types.swarm import (
    IPAMPool,
    NetworkAttachmentConfig,
    NetworkSpec,
    ServiceSpec,
    TaskSpec,
)
from manager.dispatcher.networks import NetworkState, NodeNetworks
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from tests.support.manager_store import new_store


def network(network_id: str = "net", subnet: str = "10.1.0.0/29", **more: Any) -> SwarmNetwork:
    pool = IPAMPool(subnet=subnet, gateway=subnet.replace(".0/", ".1/").partition("/")[0])
    return SwarmNetwork(id=network_id, spec=NetworkSpec(name=network_id, **more), vni=300, pools=[pool])


def node(node_id: str, addr: str, state: NodeState = NodeState.READY) -> Node:
    return Node(id=node_id, status=NodeStatus(state=state, addr=addr))


def task(task_id: str, address: str, node_id: str = "n1", state: TaskState = TaskState.RUNNING, **more: Any) -> Task:
    return Task(
        id=task_id,
        service_id="svc",
        service_name="web",
        slot=1,
        node_id=node_id,
        status=TaskStatus(state=state),
        networks=[NetworkAttachment(network_id="net", addresses=[f"{address}/29"])],
        **more,
    )


def service(vip: str = "10.1.0.2", **labels: str) -> Service:
    template = TaskSpec(networks=[NetworkAttachmentConfig(target="net", aliases=["w"])])
    endpoint = Endpoint(virtual_ips=[VirtualIP(network_id="net", addr=f"{vip}/29")])
    return Service(id="svc", spec=ServiceSpec(name="web", task_template=template, labels=labels), endpoint=endpoint)


async def fill(store: Store, *items: Any, component: Component = Component.CONTROL_API) -> None:
    def change(batch: Batch) -> None:
        for item in items:
            batch.put(item)

    await store.update(component, change)


async def make_network_state(
    *tasks: Task, nodes: tuple[Node, ...] = (), net: SwarmNetwork | None = None
) -> tuple[Store, NetworkState]:
    store, _ = new_store()
    await fill(store, net or network(), service(), *(nodes or (node("n1", "192.168.0.1"), node("n2", "192.168.0.2"))))
    for task in tasks:  # the store lets tasks in only as new ones
        store._memory.rows["tasks"].put(task)
    truth = NetworkState()
    truth.refresh(store.view(), None)
    return store, truth


def desired_networks(truth: NetworkState, store: Store, node_id: str) -> NodeNetworks:
    return truth.build_node_networks(store.view(), truth.needs(store.view(), node_id))
