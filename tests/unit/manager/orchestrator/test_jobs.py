"""Jobs: exactly the completions that were asked for, never more tasks at a time than allowed, whatever happens."""

import msgspec
import pytest

from api.types.objects import Node, NodeState, Service, Task, TaskState
from api.types.swarm import GlobalJob, ReplicatedJob, RestartPolicy, ServiceMode
from manager.controlapi.counts import count_tasks
from manager.cron import runs as cron_runs
from manager.cron.jobiteration import next_iteration
from manager.store.store import Batch
from tests.unit.manager import make
from tests.unit.manager.model import Model

EVERYWHERE = ServiceMode(global_job=GlobalJob())


def job(total: int, concurrent: int = 2, restart: RestartPolicy | None = None) -> Service:
    mode = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=concurrent, total_completions=total))
    return make.service(mode=mode, task=make.template(restart=restart))


async def execute(model: Model, of: Service) -> None:
    """As the control API creates or updates it: the job begins again."""

    def change(batch: Batch) -> None:
        known = batch.view.get(Service, of.id)
        iteration = next_iteration(batch.view, of.spec, known, batch.now)
        batch.put(msgspec.structs.replace(known or of, spec=of.spec, job=iteration))

    await model.change(change)


def tasks(model: Model) -> list[Task]:
    return model.store.view().tasks_of_service("svc")


def counts(model: Model) -> tuple[int, int, int]:
    """(running, desired, completed)"""
    service = model.store.view().get(Service, "svc")
    assert service is not None
    return count_tasks(service, tasks(model))


async def run_on(model: Model, concurrent: int, rounds: int = 60) -> None:
    """Tasks end by and by, in any order; containers are counted at every moment."""
    model.done = lambda task: model.rng.random() < 0.4
    for _ in range(rounds):
        await model.settle(1)
        assert sum(map(len, model.running.values())) <= concurrent


@pytest.mark.parametrize("interrupted_after", range(1, 40, 3))
async def test_a_leader_lost_after_any_step_costs_no_completion_and_adds_none(interrupted_after: int) -> None:
    model = Model(interrupted_after)
    await model.begin(3)
    model.proposer.left = interrupted_after
    await execute(model, job(5))
    await run_on(model, concurrent=2)
    assert counts(model) == (0, 2, 5)
    assert [task.status.state for task in tasks(model)] == [TaskState.COMPLETE] * 5
    assert sorted(task.shown_slot for task in tasks(model)) == [0, 1, 2, 3, 4]
    assert {task.desired_label for task in tasks(model)} == {"complete"}


async def test_unfinished_job_tasks_of_a_lost_node_run_elsewhere() -> None:
    model = Model()
    await model.begin(3)
    await execute(model, job(6, concurrent=3))
    await model.settle(12)
    assert counts(model) == (3, 3, 0)
    model.cut.add("n1")
    await model.set_node("n1", state=NodeState.DOWN)
    model.done = lambda task: task.node_id != "n1"
    await model.settle(40)
    assert counts(model)[2] == 6
    model.cut.clear()
    await model.set_node("n1", state=NodeState.READY)
    await model.settle(20)
    assert (counts(model), model.counts()) == ((0, 3, 6), {}), "what the node still ran is stopped, and counts no more"


async def test_an_update_begins_again_when_the_tasks_before_have_stopped() -> None:
    model = Model()
    await model.begin(2)
    await execute(model, job(5))
    model.done = lambda task: task.slot == 1
    await model.settle(20)
    ended = {task.id for task in tasks(model) if task.slot == 1}
    assert len(tasks(model)) == 3, "one has ended, and two run"
    await execute(model, job(3))
    await run_on(model, concurrent=2)
    assert counts(model) == (0, 2, 3)
    assert {task.id for task in tasks(model) if task.job_iteration == 0} == ended, "only this stays in the history"
    assert max(task.slot for task in tasks(model)) == 3, "of slots that are no more, nothing does"


@pytest.mark.parametrize("attempts", [0, 1])
async def test_the_task_history_of_a_job_is_bounded(attempts: int) -> None:
    """A job that runs each minute would fill the store with tasks, and its nodes with containers."""
    model = Model()
    await model.begin(2)
    model.done = lambda task: True
    for _ in range(8):
        await execute(model, job(2, restart=RestartPolicy(condition="on-failure", max_attempts=attempts)))
        await model.settle(20)
    assert sorted(task.job_iteration or 0 for task in tasks(model)) == [3, 3, 4, 4, 5, 5, 6, 6, 7, 7]
    assert counts(model) == (0, 2, 2)


async def test_an_update_of_a_job_for_each_node_forgets_what_has_ended() -> None:
    model = Model()
    await model.begin(2)
    model.done = lambda task: True
    for _ in range(2):
        await execute(model, make.service(mode=EVERYWHERE))
        await model.settle(20)
    assert [task.job_iteration for task in tasks(model)] == [1, 1]


@pytest.mark.parametrize(("condition", "attempts"), [("on-failure", 3), ("any", 3), ("none", 1)])
async def test_failures_are_tried_again_as_often_as_the_policy_says(condition: str, attempts: int) -> None:
    model = Model()
    await model.begin(2)
    model.image_fails = lambda task: task.slot == 1
    model.done = lambda task: True
    policy = RestartPolicy(condition=condition, delay=0, max_attempts=2)
    await execute(model, job(3, concurrent=1, restart=policy))
    await model.settle(80)
    assert sum(task.slot == 1 for task in tasks(model)) == attempts
    assert counts(model) == (0, 1, 2), "the slot is given up, and the others have their turn"


async def test_a_global_job_runs_once_on_each_node_that_was_there() -> None:
    model = Model()
    await model.begin(3)
    await model.set_node("n2", availability="drain")
    await execute(model, make.service(mode=EVERYWHERE))
    await model.settle(10)
    assert counts(model) == (2, 2, 0)
    model.done = lambda task: True
    await model.change(lambda batch: batch.put(make.node("later")))
    await model.settle(10)
    assert counts(model) == (0, 0, 2)
    await model.set_node("n2", availability="active")
    await model.settle(20)
    assert sorted(task.node_id for task in tasks(model)) == ["n0", "n1", "n2"]
    await execute(model, make.service(mode=EVERYWHERE))
    await model.settle(20)
    assert counts(model) == (0, 0, 4), "the next one is for all that are there by then"


@pytest.mark.parametrize("seed", range(12))
async def test_jobs_under_random_faults_and_updates(seed: int) -> None:
    model = Model(seed)
    rng = model.rng
    await model.begin(4)
    total = rng.randrange(1, 9)
    await execute(model, job(total, concurrent=3))
    model.done = lambda task: rng.random() < 0.2
    model.image_fails = lambda task: rng.random() < 0.2
    for _ in range(60):
        node = f"n{rng.randrange(1, 4)}"
        match rng.randrange(8):
            case 0:
                model.cut.add(node)
                await model.set_node(node, state=NodeState.DOWN)
            case 1 if model.cut:
                model.cut.discard(back := rng.choice(sorted(model.cut)))
                await model.set_node(back, state=NodeState.READY)
            case 2:
                await model.set_node(node, availability=rng.choice(["active", "pause", "drain"]))
            case 3:
                model.proposer.left = rng.randrange(1, 8)
            case 4 if rng.random() < 0.3:
                await execute(model, job(total := rng.randrange(1, 9), concurrent=3))
        await model.settle(1)
    model.cut.clear()
    for stored_node in model.store.view().all(Node):
        await model.set_node(stored_node.id, state=NodeState.READY, availability="active")
    await model.settle(150)
    assert (counts(model), model.counts()) == ((0, 3, total), {})


async def test_an_iteration_begins_no_earlier_than_its_nodes_came() -> None:
    model = Model()
    await model.begin(2)
    model.clock.seconds -= 100  # another manager leads now, and its clock is behind
    await execute(model, make.service(mode=EVERYWHERE))
    await model.settle(10)
    assert counts(model) == (2, 2, 0)


async def test_a_scheduled_run_stays_in_the_history_when_the_next_replaces_it() -> None:
    model = Model()
    await model.begin(1)
    await execute(model, job(1))
    await model.settle(10)

    def change(batch: Batch) -> None:
        known = batch.view.get(Service, "svc")
        assert known is not None
        assert known.job is not None
        spec = msgspec.structs.replace(known.spec, labels={"shoal.schedule": "@daily"})
        known = msgspec.structs.replace(known, spec=spec, job=msgspec.structs.replace(known.job, iteration=1))
        batch.put(cron_runs.with_state(known, [], handled_until=batch.now))

    await model.change(change)
    await model.settle(20)
    wanted = {task.job_iteration: task.desired_state for task in tasks(model)}
    assert wanted == {0: TaskState.SHUTDOWN, 1: TaskState.RUNNING}
