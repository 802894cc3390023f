"""Nodes with real image stores and peer channels on loopback addresses, and the leader's real directory."""

from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from api.rpc.server import Peer
from api.types.objects import NodeStatus, Service, TaskState
from api.types.swarm import PinnedImage
from base.clock import SystemClock
from base.supervise import run_alongside
from ca import certificates
from ca.identity import Identity
from manager.images.directory import ImageDirectory
from manager.store.store import Store
from tests.ports import free_port
from tests.unit.images.archives import TestImage
from tests.unit.images.conftest import Host
from tests.unit.manager import make
from worker.distribution.link import SwarmLink
from worker.distribution.local import local_build
from worker.distribution.replication import Replication
from worker.distribution.taskimages import TaskImageSource
from worker.engine.gc.policy import ImagePolicy
from worker.engine.images import reference
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.registries import Registries
from worker.peers.channel import PeerChannel

CLOCK = SystemClock()
ROOT = certificates.create_root(CLOCK.now_ns())


class Member(Host):
    def __init__(self, cluster: Cluster, name: str, root: Path) -> None:
        super().__init__(root)
        self.name, self._cluster = name, cluster
        self.role = "manager" if name.startswith("m") else "worker"
        self.addr = f"127.0.0.{len(cluster.members) + 1}"

    async def start(self, stack: AsyncExitStack, port: int) -> None:
        await self.open()
        stack.push_async_callback(self.shut)
        key = certificates.new_key()
        pem = certificates.issue(
            ROOT, key.public_key(), node_id=self.name, role=self.role, cluster_id="swarm", now_ns=CLOCK.now_ns()
        )
        identity = Identity.from_pem(pem, certificates.key_pem(key), ROOT.certificate_pem)
        no_managers: Any = None
        self.peers = PeerChannel(lambda: identity, list, no_managers, CLOCK, port)
        self.registries = Registries(self.store, RegistryConfig(attempts=1))
        self.source = TaskImageSource(self.store, self.registries)
        self.replication = Replication(self.store, self.source, ImagePolicy(threshold_percent=105))
        await stack.enter_async_context(run_alongside(self.peers.run(self.addr)))
        await stack.enter_async_context(run_alongside(self.replication.run(SwarmLink(self.name, self, self.peers))))
        await self.peers.listening.wait()

    async def ask(self, method: Any, request: Any) -> Any:
        handler: Any = self._cluster.directory.handlers()[method][1]
        return await handler(request, Peer(self.name, f"swarm-{self.role}", "swarm", ""))

    async def build(self, name: str, image: TestImage) -> PinnedImage:
        async with self.store.ingest() as ingestion:
            for layer in image.layers:
                await ingestion.add_layer(await ingestion.put(layer))
            await ingestion.register(image.config, [reference.parse(name).tagged()])
        pin = local_build(self.store.index, name, self.name)
        assert pin is not None
        return pin


class Cluster:
    def __init__(self, root: Path, stack: AsyncExitStack) -> None:
        self._root, self._stack, self._port = root, stack, free_port()
        self.store = Store(CLOCK)
        self.directory = ImageDirectory(self.store)
        self.members: dict[str, Member] = {}

    def _put(self, table: str, item: Any) -> None:
        self.store._memory.rows[table].put(item)

    async def add(self, *names: str) -> list[Member]:
        for name in names:
            member = self.members[name] = Member(self, name, self._root / name)
            await member.start(self._stack, self._port)
            node = make.node(name, role=member.role)
            self._put("nodes", replace(node, status=NodeStatus(state=node.status.state, addr=member.addr)))
        return [self.members[name] for name in names]

    def deploy(self, image: str, pin: PinnedImage | None, *preparing: Member, ran: tuple[Member, ...] = ()) -> None:
        """Create or update the only service."""
        old = self.store.view().get(Service, "svc")
        template = replace(make.template(image), pinned_image=pin)
        service = make.service(task=template, previous_spec=old.spec if old is not None else None)
        self._put("services", service)
        for member in preparing:
            self._put("tasks", make.task(service, state=TaskState.PREPARING, on=member.name))
        for member in ran:
            task = make.task(service, state=TaskState.SHUTDOWN, on=member.name)
            self._put("tasks", replace(task, status=replace(task.status, container_id="c")))
