"""A swarm with the stacks shop, shop_eu and blog, and a client with a certificate for shop."""

import asyncio
import copy
from contextlib import asynccontextmanager
from types import SimpleNamespace

from api.errors import NotFound
from api.server.access.control import AccessControl
from api.server.access.identity import Identity, Role
from api.server.app import App
from api.server.convert.overlay import network_spec
from api.server.routers import network, plan, secret, service, stacks, swarm_volume, task, values
from api.types.access import ClientBody, GrantsBody
from api.types.labels import STACK_LABEL
from api.types.volumeviews import SwarmVolume, SwarmVolumes
from base.clock import SystemClock
from cli.swarm.access.context import new_key
from daemon.access.stack.gate import ScopeGate
from daemon.networks import Networks
from manager import operations as ops
from manager.store.tables import TABLES
from tests.unit.manager.client import Client, NoLocalImages
from tests.unit.manager.swarm import Swarm
from worker.engine.events.bus import EventBus
from worker.engine.images.model import ImageConfig, ImageRecord, Index, ReferenceRecord

BLOG_IMAGE = "sha256:" + "b" * 64
PUBLIC = "public@sha256:" + "a" * 64
LOCAL_NETWORKS = {"host": "1" * 64, "bridge": "2" * 64, "none": "3" * 64, "lan": "4" * 64, "shop_net": "5" * 64}


def deep_merge(base, change):
    if not (isinstance(base, dict) and isinstance(change, dict)):
        return copy.deepcopy(change)
    return base | {key: deep_merge(base.get(key), value) for key, value in change.items()}


def named_spec(name):
    return {"Name": name, "Labels": {STACK_LABEL: name.rpartition("_")[0]}}


def container(**fields):
    return {"TaskTemplate": {"ContainerSpec": fields}}


def spec(name="shop_web", change=None):
    return deep_merge(
        named_spec(name) | container(Image=PUBLIC) | {"Mode": {"Replicated": {"Replicas": 0}}}, change or {}
    )


class LocalNetworks:
    """Those of the host that gets the requests."""

    def inspect(self, ref):
        for name, full in LOCAL_NETWORKS.items():
            if ref == name or full.startswith(ref):
                return SimpleNamespace(name=name, id=full, scope="local")
        raise NotFound(f"network {ref} not found")


class Engine:
    """What the routes need of the hosts and the registry."""

    def __init__(self, host):
        self.host = host
        self.with_swarm_targets = Networks(LocalNetworks(), host, EventBus(SystemClock())).with_swarm_targets

    async def api(self):
        return self

    async def exists(self, name, login):
        return name.path.endswith("public") or login is not None

    async def list_volumes(self, service, *, sizes):
        left = {"shop_old_data": {"stack": "shop_old"}, "shop_bound": {"path": "/srv"}}
        left["shop_test_data"] = {"project": "shop_test"}
        return SwarmVolumes(volumes=[SwarmVolume(name=name, node="", node_id="", **left[name]) for name in left])

    async def record_locations(self, body):
        return await self.host.manager.execute(ops.RecordLocations(request=body))

    async def back_up(self, body):
        operation = ops.BackUpVolumes(ref=body.name, slot=body.slot, new_repository=body.new_repository)
        await self.host.manager.execute(operation)
        return []

    async def create(self, body):
        return await self.try_create(body, self.host.control())

    async def try_create(self, body, control):
        return {"Id": await control.create_network(network_spec(body))}

    async def remove(self, ref):
        await self.host.control().remove_network(ref)


class BySocket(AccessControl):
    def register_connection(self, role, transport):
        return Identity("ci", "tls", role)


class World:
    def __init__(self, manager, directory):
        self.manager = manager
        self.admin, self.ci = (Client(directory / role, "v1.55") for role in (Role.ADMIN, Role.STACK))

    def stored(self):
        view = self.manager.store.view()
        return [view.all(table.kind) for table in TABLES.values() if table.name not in ("nodes", "tasks")]

    async def refuses(self, method, path, body=None, *, saying="access denied"):
        before = self.stored()
        status, _, response = await self.ci(method, path, body)
        assert status == 403, (method, path, body, response)
        assert method == "HEAD" or saying in str(response), (method, path, body, response)
        assert self.stored() == before

    async def ok(self, client, method, path, body=None, **headers):
        status, _, response = await client(method, path, body, **headers)
        assert status < 300, (path, body, response)
        return response

    def update(self, name="shop_web"):
        return f"/services/{name}/update?version={self.manager.store.view().service_named(name).meta.version}"

    async def allow(self, *grants):
        await self.manager.access.change_grants("ci", GrantsBody(allow=list(grants)))


@asynccontextmanager
async def world_in(directory, more_routes=()):
    async with Swarm(directory) as swarm:
        host, index, pins = swarm.first, Index(), NoLocalImages()
        index.put_image(ImageRecord(id=BLOG_IMAGE), ImageConfig())
        index.set_reference("docker.io/library/blog-web:latest", ReferenceRecord(image=BLOG_IMAGE))
        engine, world = Engine(host), World(host.manager, directory)
        world.gate = ScopeGate(lambda: host.manager, index, SimpleNamespace(puller=engine), engine.api)
        routes = [*service.routes(host, engine, pins), *secret.routes(host), *plan.routes(host, engine, pins)]
        routes += values.routes(lambda: host.manager.values)
        routes += [*stacks.routes(lambda: host.manager.stacks, pins), *network.routes(engine, None)]
        routes += [*task.routes(host), *swarm_volume.routes(engine.api), *more_routes]
        app = App(routes, server_name="test", access=BySocket(None, lambda: world.gate))
        for role in (Role.ADMIN, Role.STACK):
            factory = app.protocol_factory(role)
            app.add_listener(await asyncio.get_running_loop().create_unix_server(factory, directory / role))
        try:
            await host.manager.access.add(
                "ci", ClientBody(role="stack", stack="shop", request=new_key()[1], address="m")
            )
            for stack, client in (("blog", world.admin), ("shop_eu", world.admin), ("shop", world.ci)):
                await world.ok(client, "POST", "/services/create", spec(f"{stack}_web", container(Env=[f"P={stack}"])))
                await world.ok(client, "POST", "/networks/create", named_spec(f"{stack}_net") | {"Driver": "overlay"})
                for kind in ("secrets", "configs"):
                    await world.ok(client, "POST", f"/{kind}/create", named_spec(f"{stack}_file") | {"Data": "eA=="})
            await world.ok(world.ci, "POST", "/swarm/stacks/shop/lock", {"Token": "t", "Holder": "ci"})
            yield world
        finally:
            await app.close()
