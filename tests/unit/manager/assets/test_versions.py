"""What the proxy learns about two versions of a service, and how long the old one can be asked for its files."""

from typing import Any

import pytest
from msgspec.structs import replace

from api.types.objects import Service, Task, UpdateStatus
from api.types.swarm import ContainerSpec, Mount, TaskSpec, UpdateConfig
from base.clock import NS
from manager.dispatcher.networks import NetworkState
from tests.support import manager_networks as nets
from tests.support.manager_store import new_store
from tests.support.orchestrator import S, plan
from tests.unit.manager import make
from worker.engine.networks.httpproxy.secondtry import pair_servers
from worker.engine.networks.overlay.routing import Reachability, choose_serving_tasks

ROUTE = {"shoal.http.host": "shop.test", "shoal.http.port": "80", "shoal.http.tls": "off"}
V1, V2 = make.template("shop:1"), make.template("shop:2")


async def entry_with(labels: dict[str, str], *tasks: dict[str, Any]):
    store, _ = new_store()
    nodes = nets.node("n1", "192.168.0.1"), nets.node("n2", "192.168.0.2")
    await nets.fill(store, nets.network(ingress=True), nets.service(**labels), *nodes)
    for number, fields in enumerate(tasks, start=1):
        store._memory.rows["tasks"].put(nets.task(f"t{number}", f"10.1.0.{number + 2}", **fields))
    state = NetworkState()
    state.refresh(store.view(), None)
    return state._services["net/svc"]


@pytest.mark.parametrize("read_only", [False, True])
async def test_the_proxy_learns_which_tasks_write_data(read_only):
    mount = Mount(type="volume", source="uploads", target="/uploads", read_only=read_only)
    entry = await entry_with(ROUTE, {"spec": TaskSpec(container_spec=ContainerSpec(mounts=[mount]))})
    assert [task.has_data for task in entry.tasks] == [not read_only]


def marks(entry) -> list[tuple[int, bool]]:
    return [(task.version, task.standby) for task in entry.tasks]


async def test_versions_are_marked_only_while_several_run_behind_a_route() -> None:
    old, new = {"spec": V1, "spec_version": 1}, {"spec": V2, "spec_version": 2}
    assert marks(await entry_with(ROUTE, new, old, old | {"spec_version": 3})) == [(2, False), (1, False), (1, False)]
    restarted = {"spec": replace(V1, force_update=1), "spec_version": 2}
    for labels, other in (
        ({}, new),
        (ROUTE, restarted),
        (ROUTE, new | {"state": S.STARTING}),
        (ROUTE, new | {"desired_state": S.SHUTDOWN}),
    ):
        assert marks(await entry_with(labels, old, other)) == [(0, False), (0, False)]


async def test_a_task_without_traffic_is_on_standby_while_its_node_responds() -> None:
    old = {"spec": V1, "spec_version": 1, "yields_to": "t2", "node_id": "n2"}
    entry = await entry_with(ROUTE, old, {"spec": V2, "spec_version": 2})
    assert marks(entry) == [(1, True), (2, False)]
    assert marks(choose_serving_tasks(entry, {"192.168.0.2": Reachability.SILENT})) == [(1, False), (2, False)]


def test_second_tries_are_spread_over_the_newest_other_version() -> None:
    versions = {"a1": 1, "b1": 2, "b2": 2, "c1": 3, "c2": 3}
    assert pair_servers(versions, versions) == {"a1": "c1", "b1": "c2", "b2": "c1", "c1": "b2", "c2": "b1"}
    assert pair_servers(versions, {"c1": 3, "c2": 3}) == {}


def test_two_canaries_ask_the_version_that_has_most_tasks() -> None:
    versions = {"a1": 1, "a2": 1, "b1": 2, "c1": 3}
    assert pair_servers(versions, versions) == {"a1": "c1", "a2": "c1", "b1": "a1", "c1": "a2"}


def updating(labels: dict[str, str], template=V2) -> tuple[Service, list[Task]]:
    """Slot 2 has an old task, and since second 100 a new one. Slot 1 is done."""
    config, status = UpdateConfig(order="start-first", monitor=5 * NS), UpdateStatus(state="updating", started_at=NS)
    service = make.service(2, task=template, update=config, version=2, update_status=status)
    service = replace(service, spec=replace(service.spec, labels=labels))
    tasks = [make.task(service, 2, spec=V1, version=1), make.task(service, 1, created=50)]
    return service, [*tasks, make.task(service, 2, created=100)]


def test_the_last_old_task_stays_for_the_files_of_its_last_pages() -> None:
    service, (old, done, new) = updating(ROUTE)
    assert plan(service, [old, done, new], now=104).groups == []
    found = plan(service, [old, done, new], now=105)
    assert (found.groups, found.wake_at) == ([[replace(old, yields_to=new.id)]], 108 * NS)
    old = found.groups[0][0]
    found = plan(service, [old, done, new], now=107)
    assert (found.groups, (found.service or service).update_status.state) == ([], "updating")
    found = plan(service, [old, done, new], now=108)
    assert found.groups == [[replace(old, desired_state=S.SHUTDOWN)]]
    assert found.service.update_status.state == "completed"


@pytest.mark.parametrize(("labels", "template"), [({}, V2), (ROUTE, replace(V1, force_update=1))])
def test_no_task_stays_without_a_route_or_after_a_restart(labels, template) -> None:
    service, tasks = updating(labels, template)
    assert plan(service, tasks, now=105).groups == [[replace(tasks[0], desired_state=S.SHUTDOWN)]]


def test_no_task_stays_while_a_later_slot_runs_its_version() -> None:
    service, (old, _, new) = updating(ROUTE)
    tasks = [replace(old, slot=1), replace(new, slot=1), make.task(service, 2, spec=V1, version=1)]
    assert [replace(tasks[0], desired_state=S.SHUTDOWN)] in plan(service, tasks, now=105).groups


@pytest.mark.parametrize("parallelism", [0, 2])
@pytest.mark.parametrize(
    ("started", "stopped"),
    [((102, 100), {1: 110, 2: 105}), ((100, 102), {1: 105, 2: 110}), ((100, 100), {1: 108, 2: 108})],
)
def test_the_task_that_serves_the_last_old_page_stays_in_any_slot(parallelism, started, stopped) -> None:
    service, _ = updating(ROUTE)
    config = replace(service.spec.update_config, parallelism=parallelism)
    service = replace(service, spec=replace(service.spec, update_config=config))
    old = [make.task(service, slot, spec=V1, version=1) for slot in (1, 2)]
    new = [make.task(service, slot, created=second) for slot, second in enumerate(started, start=1)]
    tasks, stopped_at = {task.id: task for task in (*old, *new)}, {}
    for now in range(104, 112):
        found = plan(service, list(tasks.values()), now=now)
        service = found.service or service
        puts = [task for group in found.groups for task in group]
        tasks |= {task.id: task for task in puts}
        stopped_at |= {task.slot: now for task in puts if task.desired_state is S.SHUTDOWN}
    assert stopped_at == stopped
    assert service.update_status.completed_at == max(stopped.values()) * NS
