"""The loops together, whatever happens in between: lost leaders after any step, nodes that go and come, random users.

In the end each service has exactly the containers that its spec asks for, and nothing is forgotten.
"""

import os
from collections import Counter
from collections.abc import Collection, Sequence

import msgspec
import pytest

from api.types.objects import NetworkAttachment, Node, NodeState, Service, Task, TaskState
from api.types.swarm import EndpointSpec, GlobalService, PortConfig, ServiceMode
from manager.orchestrator import loop
from manager.orchestrator.plan import ServicePlan, plan_service
from manager.orchestrator.slots import Context, is_dirty
from tests.support.convergence import rebalanced_service, service
from tests.unit.manager import make
from tests.unit.manager.model import Model

STEPS = 40
"""More proposals than any of the changes below takes."""


def images(model: Model) -> Counter[str]:
    view = model.store.view()
    return Counter(
        task.spec.container_spec.image
        for tasks in model.running.values()
        for task_id in tasks
        if (task := view.get(Task, task_id)) is not None
    )


@pytest.mark.parametrize("interrupted_after", range(1, STEPS, 3))
async def test_the_swarm_converges_with_a_leader_lost_after_any_step_of_an_update(interrupted_after: int) -> None:
    model = Model(interrupted_after)
    await model.begin(3)
    await model.put_service(service("web", 5))
    await model.settle(20)
    assert images(model) == {"busybox:1": 5}
    await model.put_service(service("web", 5, "busybox:2"))
    model.proposer.left = interrupted_after
    await model.settle(60)
    assert images(model) == {"busybox:2": 5}
    done = model.store.view().get(Service, "web")
    assert done is not None
    assert done.update_status is not None
    assert done.update_status.state == "completed"


@pytest.mark.parametrize("interrupted_after", range(1, 16, 2))
@pytest.mark.parametrize("replicas", [0, 2, 9])
async def test_the_swarm_converges_with_a_leader_lost_after_any_step_of_scaling(
    replicas: int, interrupted_after: int
) -> None:
    model = Model(interrupted_after)
    await model.begin(3)
    await model.put_service(service("web", 5))
    await model.settle(20)
    await model.put_service(service("web", replicas))
    model.proposer.left = interrupted_after
    await model.settle(30)
    assert model.counts().get("web", 0) == replicas
    assert len(model.store.view().all(Task)) == replicas


@pytest.mark.parametrize("interrupted_after", range(1, 10))
async def test_the_swarm_converges_with_a_leader_lost_after_any_step_of_a_removal(interrupted_after: int) -> None:
    model = Model(interrupted_after)
    await model.begin(2)
    await model.put_service(service("web", 4))
    await model.settle(20)
    await model.remove_service("web")
    model.proposer.left = interrupted_after
    await model.settle(30)
    assert model.counts() == {}
    assert model.store.view().all(Task) == []


async def test_a_node_that_was_cut_off_has_no_duplicates_after_its_return() -> None:
    model = Model()
    await model.begin(3)
    await model.put_service(service("web", 6))
    await model.settle(20)
    lost = set(model.running["n1"])
    model.cut.add("n1")
    await model.set_node("n1", state=NodeState.DOWN)
    await model.settle(30)
    assert model.running["n1"] == lost, "nobody told it to stop"
    assert sum(len(model.running[node]) for node in ("n0", "n2")) == 6
    model.cut.clear()
    await model.set_node("n1", state=NodeState.READY)
    await model.settle(20)
    assert model.counts() == {"web": 6}
    assert not model.running["n1"] & lost


async def test_a_node_where_tasks_keep_failing_is_avoided() -> None:
    model = Model()
    await model.begin(2)
    model.image_fails = lambda task: task.node_id == "n0"
    await model.put_service(service("web", 2))
    await model.settle(120, seconds=1)
    assert (len(model.running["n0"]), len(model.running["n1"])) == (0, 2)


SEEDS = 84 if os.environ.get("SHOAL_LONG") else 12
"""A seed is 120 changes: 1,440 of them, or 10,080."""


@pytest.mark.parametrize("seed", range(SEEDS))
async def test_the_swarm_converges_with_random_users_faults_and_leaders(seed: int) -> None:
    model = Model(seed)
    rng = model.rng
    await model.begin(4)
    expected: dict[str, tuple[int, str]] = {}
    for _ in range(120):
        match rng.randrange(9):
            case 0 | 1 | 2:
                name, replicas, image = f"s{rng.randrange(4)}", rng.randrange(7), f"busybox:{rng.randrange(3)}"
                expected[name] = (replicas, image)
                order = rng.choice(["stop-first", "start-first"])
                await model.put_service(
                    rebalanced_service(service(name, replicas, image, order), rng.choice(["0", "60"]))
                )
            case 3 if expected:
                name = rng.choice(sorted(expected))
                del expected[name]
                await model.remove_service(name)
            case 4:
                node = f"n{rng.randrange(1, 4)}"
                model.cut.add(node)
                await model.set_node(node, state=NodeState.DOWN)
            case 5 if model.cut:
                node = rng.choice(sorted(model.cut))
                model.cut.discard(node)
                await model.set_node(node, state=NodeState.READY)
            case 6:
                await model.set_node(f"n{rng.randrange(1, 4)}", availability=rng.choice(["active", "pause", "drain"]))
            case 7:
                model.proposer.left = rng.randrange(1, 8)
            case _:
                model.clock.seconds += rng.random() * 20
        for _ in range(rng.randrange(4)):
            await model.loops()
            await model.nodes()
    model.cut.clear()
    for node in model.store.view().all(Node):
        await model.set_node(node.id, state=NodeState.READY, availability="active")
    await model.settle(150)
    assert model.counts() == {name: replicas for name, (replicas, _) in expected.items() if replicas}
    tasks = model.store.view().all(Task)
    live = [task for task in tasks if task.desired_state <= TaskState.RUNNING]
    assert {(task.service_id, task.spec.container_spec.image) for task in live} == {
        (name, image) for name, (replicas, image) in expected.items() if replicas
    }
    assert all(task.service_id in expected for task in tasks), "a removed service's tasks are forgotten"


async def test_no_spec_is_too_large_for_many_tasks() -> None:
    """Together its tasks are larger than any transaction may be."""
    model = Model()
    await model.begin(3)

    def large(replicas: int, edition: str) -> Service:
        template = make.template()
        container = msgspec.structs.replace(template.container_spec, env=[f"{edition}={'x' * 250_000}"])
        return make.service(replicas, task=msgspec.structs.replace(template, container_spec=container))

    for replicas, edition in ((12, "A"), (12, "B"), (3, "B")):
        await model.put_service(large(replicas, edition))
        await model.settle(120)
        assert model.counts() == {"svc": replicas}
    await model.remove_service("svc")
    await model.settle(30)
    assert model.store.view().all(Task) == []


async def test_a_service_that_cannot_be_planned_holds_up_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    def flawed(context: Context, tasks: Sequence[Task], steady: Collection[int]) -> ServicePlan:
        if context.service.id == "bad":
            raise ZeroDivisionError
        return plan_service(context, tasks, steady)

    model = Model()
    await model.begin(2)
    with monkeypatch.context() as patched:
        patched.setattr(loop, "plan_service", flawed)
        await model.put_service(service("bad", 1))
        await model.put_service(service("good", 2))
        await model.settle(20)
        assert model.counts() == {"good": 2}
    await model.settle(20)
    assert model.counts() == {"good": 2, "bad": 1}, "it is looked at again"


async def test_a_global_service_follows_the_nodes() -> None:
    model = Model()
    await model.begin(3)
    everywhere = make.service(mode=ServiceMode(global_=GlobalService()))
    await model.put_service(everywhere)
    await model.settle(20)
    assert {node: len(tasks) for node, tasks in model.running.items()} == {"n0": 1, "n1": 1, "n2": 1}
    await model.set_node("n1", availability="drain")
    await model.settle(20)
    assert {node: len(tasks) for node, tasks in model.running.items()} == {"n0": 1, "n1": 0, "n2": 1}
    await model.set_node("n1", availability="active")
    await model.settle(20)
    assert model.counts() == {"svc": 3}


def placed(name: str, image: str, *, without: str = "none", order: str = "stop-first") -> Service:
    """A service that keeps off a node. The service `all` is global."""
    of = service(name, 3, image, order)
    template = make.template(image, constraints=[f"node.id != {without}"])
    mode = ServiceMode(global_=GlobalService()) if name == "all" else of.spec.mode
    return msgspec.structs.replace(of, spec=msgspec.structs.replace(of.spec, task_template=template, mode=mode))


async def test_a_node_that_was_paused_during_an_update_gets_the_new_version_later() -> None:
    model = Model()
    await model.begin(3)
    await model.put_service(placed("all", "busybox:1"))
    await model.settle(20)
    await model.set_node("n1", availability="pause")
    await model.put_service(placed("all", "busybox:2"))
    await model.settle(30)
    assert images(model) == {"busybox:1": 1, "busybox:2": 2}
    await model.set_node("n1", availability="active")
    await model.settle(20)
    assert images(model) == {"busybox:2": 3}


@pytest.mark.parametrize("seed", range(SEEDS))
async def test_random_placements_end_on_the_right_nodes_with_the_right_version(seed: int) -> None:
    model = Model(seed)
    rng, nodes = model.rng, [f"n{number}" for number in range(4)]
    await model.begin(len(nodes))
    expected: dict[str, tuple[str, str]] = {}
    for _ in range(6):
        for node in rng.sample(nodes[1:], 2):
            state = rng.choice([NodeState.READY, NodeState.READY, NodeState.DOWN])
            await model.set_node(node, state=state, availability=rng.choice(["active", "active", "pause", "drain"]))
        await model.settle(rng.choice([0, 10]))
        for name in ("all", "three"):
            image, without = expected[name] = f"busybox:{rng.randrange(3)}", rng.choice(nodes)
            order = rng.choice(["stop-first", "start-first"])
            await model.put_service(placed(name, image, without=without, order=order))
        await model.settle(rng.choice([2, 20]))
    for node in nodes:
        await model.set_node(node, state=NodeState.READY, availability="active")
    await model.settle(60)
    view = model.store.view()
    for name, (image, without) in expected.items():
        running = [task for task in view.tasks_of_service(name) if task.id in model.running[task.node_id]]
        assert [task.spec.container_spec.image for task in running] == [image] * 3
        where = {task.node_id for task in running}
        assert where == {*nodes} - {without} if name == "all" else without not in where


async def test_the_mesh_reaches_tasks_that_were_there_before_it_published_a_port() -> None:
    model = Model()
    await model.begin(2)
    web = service("web", 2)
    await model.put_service(web)
    await model.settle(20)
    plain = {task.id for task in model.store.view().all(Task)}
    ports = EndpointSpec(ports=[PortConfig(target_port=80)])
    await model.put_service(msgspec.structs.replace(web, spec=msgspec.structs.replace(web.spec, endpoint_spec=ports)))
    await model.settle(30)
    view = model.store.view()
    ingress, current = view.network_named("ingress"), view.get(Service, "web")
    assert ingress is not None
    assert current is not None
    running = [task for task in view.all(Task) if task.status.state is TaskState.RUNNING]
    assert len(running) == 2
    assert not plain & {task.id for task in running}
    assert {place.network_id for task in running for place in task.networks} == {ingress.id}
    assert not is_dirty(running[0], current)
    elsewhere = NetworkAttachment(network_id="gone", addresses=["10.255.0.9/16"])
    assert is_dirty(msgspec.structs.replace(running[0], networks=[elsewhere]), current), "the network was made anew"
