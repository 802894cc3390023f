"""Shared by the tests of controlapi."""

from typing import Any

from api.types.ca import JoinTokens, RootCA
from api.types.objects import Cluster, Node
from api.types.swarm import (
    ContainerSpec,
    ServiceSpec,
    SwarmSpec,
    TaskSpec,
)
from manager.controlapi.defaults import with_defaults
from manager.controlapi.mutations import Mutations
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from tests.support.manager_store import new_store


class FakeMembers:
    def __init__(self) -> None:
        self.safe = True
        self.removed: list[int] = []

    def is_safe_to_remove(self, raft_id: int) -> bool:
        return self.safe

    async def remove(self, raft_id: int) -> None:
        self.removed.append(raft_id)


def spec(name: str = "web", **container: Any) -> ServiceSpec:
    return ServiceSpec(
        name=name, task_template=TaskSpec(container_spec=ContainerSpec(**{"image": "busybox", **container}))
    )


def task_spec(**parts: Any) -> ServiceSpec:
    return ServiceSpec(name="web", task_template=TaskSpec(container_spec=ContainerSpec(image="busybox"), **parts))


async def api(*nodes: Node) -> tuple[Store, Mutations, FakeMembers]:
    store, _ = new_store()
    members = FakeMembers()

    def change(batch: Batch) -> None:
        batch.put(
            Cluster(
                id="swarm",
                spec=with_defaults(SwarmSpec()),
                root_ca=RootCA(certificate_pem=b"root"),
                join_tokens=JoinTokens(worker="w0", manager="m0"),
            )
        )
        for node in nodes:
            batch.put(node)

    await store.update(Component.MANAGER, change)
    made = iter(range(1, 100))
    return store, Mutations(store, members, lambda root: f"{root.decode()}{next(made)}"), members
