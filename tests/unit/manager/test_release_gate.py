"""A swarm mixes only consecutive releases."""

import asyncio

import pytest
from msgspec.structs import replace

from api.errors import NotSupported, Unavailable
from api.types.lease import EXCLUSIVE, LEASE_S
from api.types.levels import LEVEL, OLDEST_LEVEL, OLDEST_RELEASE
from api.types.objects import Node, NodeState, Task, TaskState
from base.clock import NS
from manager import operations as ops
from manager.spec.releases import REMEDY, may_renew_unasked
from manager.store.transitions import Component
from tests.releases import RELEASES
from tests.unit.manager.swarm import Host, Swarm, service_spec
from worker.exec.lease import Lease

pytestmark = pytest.mark.virtual_time
REFUSAL = f"the release on w1 is too old.*install Shoal {OLDEST_RELEASE}"


def node_of(swarm: Swarm, host: Host) -> Node:
    return swarm.control_store().view().get(Node, host.identity.node_id)


async def restart(host: Host, level: int) -> None:
    await host.kill()
    host.description = replace(host.description, level=level)
    host.start_agent()


async def make_outdated(swarm: Swarm, host: Host) -> None:
    """As a leader of an old release has recorded it."""
    await host.kill()
    node = replace(node_of(swarm, host), description=replace(host.description, level=OLDEST_LEVEL - 1))
    await swarm.control_store().update(Component.DISPATCHER, lambda batch: batch.put(node))
    await restart(host, OLDEST_LEVEL - 1)


async def skipped(swarm: Swarm) -> tuple[Host, list[Task]]:
    """A manager of this release starts beside an outdated worker. Each has a task."""
    worker = await swarm.add_worker("w1")
    await swarm.first.control().create_service(service_spec(replicas=2))
    tasks = await swarm.until_running("web", 2)
    await make_outdated(swarm, worker)
    await swarm.first.stop_manager()
    await swarm.first.start_manager()
    return worker, tasks


async def test_the_oldest_release_in_a_swarm_is_the_last_one():
    assert (RELEASES[0].version, RELEASES[0].level) == (OLDEST_RELEASE, OLDEST_LEVEL)


async def test_after_a_skip_nothing_changes_until_the_node_is_upgraded(tmp_path):
    async with Swarm(tmp_path, 5 * NS) as swarm:
        worker, tasks = await skipped(swarm)
        with pytest.raises(Unavailable, match=REFUSAL):
            await swarm.first.control().remove_service("web")
        store = swarm.control_store()
        scaled = replace(
            store.view().service_named("web"),
            spec=replace(store.view().service_named("web").spec, mode=service_spec(replicas=4).mode),
        )
        await store.update(Component.CONTROL_API, lambda batch: batch.put(scaled))  # work for the loops
        await asyncio.sleep(120)
        assert node_of(swarm, worker).status.state is NodeState.READY
        assert {task.id for task in store.view().all(Task)} == {task.id for task in tasks}
        assert f"old-release/{worker.identity.node_id}" in [problem.key for problem in swarm.first.manager.problems()]
        await restart(worker, OLDEST_LEVEL)
        assert {task.id for task in await swarm.until_running("web", 4)} > {task.id for task in tasks}


async def test_an_outdated_node_that_is_down_blocks_nothing_and_returns_only_upgraded(tmp_path):
    async with Swarm(tmp_path, 2 * NS) as swarm:
        worker, _ = await skipped(swarm)
        await worker.kill()
        await swarm.until_state(worker, NodeState.DOWN)
        worker.start_agent()
        await asyncio.sleep(30)
        assert node_of(swarm, worker).status.state is NodeState.DOWN
        await swarm.first.control().create_service(service_spec("other"))
        await swarm.until_running("other", 1)
        await restart(worker, LEVEL)
        await swarm.until_state(worker, NodeState.READY)


async def test_a_worker_cannot_block_the_swarm_by_reporting_an_old_release(tmp_path):
    async with Swarm(tmp_path) as swarm:
        worker = await swarm.add_worker("w1")
        await restart(worker, 0)
        await swarm.until_state(worker, NodeState.DOWN)
        assert not node_of(swarm, worker).is_outdated


async def test_a_follower_refuses_changes_too_and_can_remove_the_node(tmp_path):
    async with Swarm(tmp_path, 5 * NS) as swarm:
        follower, worker = await swarm.add_manager("m2"), await swarm.add_worker("w1")
        await make_outdated(swarm, worker)
        with pytest.raises(Unavailable, match=REFUSAL):
            await follower.control().create_service(service_spec())
        await follower.control().remove_node("w1", force=True)
        await follower.control().create_service(service_spec())


async def test_an_outdated_manager_cannot_join(tmp_path):
    async with Swarm(tmp_path) as swarm:
        joiner = await swarm.add_manager("m2")
        with pytest.raises(NotSupported, match="too old"):
            await swarm.first.manager.execute(
                ops.JoinMember(node_id=joiner.identity.node_id, addr=joiner.addr, level=OLDEST_LEVEL - 1)
            )


async def exclusive_tasks(swarm: Swarm, worker: Host) -> list[Task]:
    """The two of the worker."""
    await swarm.first.control().create_service(replace(service_spec(replicas=4), labels={EXCLUSIVE: "true"}))
    return [task for task in await swarm.until_running("web", 4) if task.node_id == worker.identity.node_id]


@pytest.mark.parametrize("change", [{}, {"desired_state": TaskState.SHUTDOWN}])
async def test_an_outdated_node_keeps_its_lease_unless_a_task_may_be_replaced(tmp_path, monkeypatch, change):
    async with Swarm(tmp_path, 5 * NS) as swarm:
        worker = await swarm.add_worker("w1")
        task, _ = await exclusive_tasks(swarm, worker)
        await make_outdated(swarm, worker)
        await swarm.first.stop_manager()
        await swarm.first.start_manager()
        await asyncio.sleep(LEASE_S)  # the election
        await swarm.control_store().update(Component.ORCHESTRATOR, lambda batch: batch.put(replace(task, **change)))
        renewed: set[Lease] = set()
        monkeypatch.setattr(Lease, "renew", lambda lease, *times: renewed.add(lease))
        for _ in range(3):
            renewed.clear()
            await asyncio.sleep(LEASE_S)
            assert len(renewed) == (1 if change else 2), "the manager's own lease is one of them"


async def test_a_node_that_may_still_have_an_orphan_gets_no_lease_unasked(tmp_path):
    async with Swarm(tmp_path) as swarm:
        running, other = await exclusive_tasks(swarm, await swarm.add_worker("w1"))
    orphan = replace(other, desired_state=TaskState.SHUTDOWN, status=replace(other.status, state=TaskState.ORPHANED))
    unseen = replace(running, status=replace(running.status, state=TaskState.ASSIGNED))
    assert not may_renew_unasked([orphan, unseen])
    assert not may_renew_unasked([])
    assert may_renew_unasked([orphan, running])


async def test_the_problems_of_an_outdated_node_name_the_remedy(tmp_path):
    async with Swarm(tmp_path, 5 * NS) as swarm:
        worker, _ = await skipped(swarm)

        def problem(check: str) -> str:
            return str(
                {problem.key: problem for problem in swarm.first.manager.problems()}[
                    f"{check}/{worker.identity.node_id}"
                ]
            )

        await asyncio.sleep(120)
        assert "upgraded managers accept no changes" in problem("old-release")
        await worker.kill()
        await swarm.until_state(worker, NodeState.DOWN)
        assert f"its release is before {OLDEST_RELEASE}" in problem("node-down")
        assert REMEDY in problem("node-down")
