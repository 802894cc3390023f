"""A plan that follows changes equals one that is derived from the final state."""

import random
from functools import partial

from msgspec.structs import replace

from api.types.dataplane import OverlayPort
from base.incremental import Merged
from tests.support.overlay_state import HERE, THERE, overlay, service, task
from worker.engine.networks.listenaddresses import HostAddresses, resolve_addresses
from worker.engine.networks.model import GATEWAY_NETWORK, EndpointRecord, SandboxRecord
from worker.engine.networks.overlay.meshplan import MeshPlan, host_targets, ingress_targets, proxy_entries


def sandbox(number: int) -> SandboxRecord:
    gateway = EndpointRecord(id="e", network_id="gw", network_name=GATEWAY_NETWORK, address=f"172.18.0.{number}")
    name = task(number).name
    return SandboxRecord(
        id=name, container_id=name, container_name=name, mode="bridge", directory="", endpoints=(gateway,)
    )


def test_the_mesh_plan_stays_correct_under_random_changes() -> None:
    rng, plan, services, sandboxes = random.Random(1), MeshPlan(), {}, {}
    host, gateway, ingress = HostAddresses(), "", overlay()
    for _ in range(600):
        number, what = rng.randrange(1, 5), rng.randrange(10)
        mine = range(10 * number, 10 * number + 3)
        if what < 4:
            tasks = [task(number, rng.choice((HERE, THERE)), serving=rng.random() < 0.7) for number in mine]
            ports = [OverlayPort(protocol="tcp", published=port, target=80) for port in rng.sample(mine, 2)]
            services[str(number)] = replace(
                service(*rng.sample(tasks, rng.randrange(4)), name=str(number)),
                ports=ports[: rng.randrange(2)],
                proxied=ports[1 : rng.randrange(3)],
                local_only=rng.random() < 0.2,
            )
        elif what == 4:
            services.pop(str(number), None)
        elif what < 9:
            one = sandbox(rng.choice(mine))
            if sandboxes.pop(one.id, None) is None:
                sandboxes[one.id] = one
        else:
            host, gateway = HostAddresses(ipv6=rng.random() < 0.5), rng.choice(("", "172.18.0.2"))
        plan.update_services(services)
        if rng.random() < 0.2:
            continue  # the write was interrupted
        plan.update_host(ingress, host, sandboxes, gateway)

        published = [service for service in services.values() if service.entrances]
        local = {sandbox.container_name: sandbox.endpoints[0].address for sandbox in sandboxes.values()}
        listen = partial(resolve_addresses, ingress=ingress, host=host)
        assert plan.sandbox.values == ingress_targets(published)
        assert plan.host.values == host_targets(published, local, gateway, listen)
        assert plan.proxied.values == proxy_entries(published, HERE, listen)
        assert plan.tasks.values.keys() == {one.address for service in published for one in service.tasks}
        assert {port for _, _, port in plan.reserved.values} == {
            port.published for service in published for port in service.entrances
        }


def test_a_port_that_moves_to_another_service_stays_in_either_order() -> None:
    ports = Merged()
    ports.put("old", {80: "a"})
    ports.put("new", {80: "b"})
    ports.put("old", {})
    assert (ports.values, ports.take_changed(), ports.take_changed()) == ({80: "b"}, {80}, set())
    ports.put("new", {})
    assert (ports.values, ports.take_changed()) == ({}, {80})
