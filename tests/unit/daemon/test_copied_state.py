"""A manager's whole data root is put back, or started on a second host."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from base.clock import NS
from daemon.swarm.state import read_state, write_state
from manager.cluster.logfiles import logs_set_aside
from tests.support.waiting import eventually
from tests.unit.daemon.nodes import Node, join_as_manager
from tests.unit.manager.swarm import Swarm, free_addr, service_spec

pytestmark = pytest.mark.virtual_time


def problems(swarm: Swarm) -> str:
    assert swarm.first.manager is not None
    return "\n".join(problem.what for problem in swarm.first.manager.problems())


async def test_a_manager_whose_disk_was_rolled_back_joins_again_under_a_new_id(tmp_path: Path) -> None:
    node, snapshot = Node(tmp_path / "m3"), tmp_path / "snapshot"
    async with Swarm(tmp_path, heartbeat_ns=5 * NS) as swarm:
        await swarm.add_manager("m2")
        async with node.up() as membership:
            await join_as_manager(membership, swarm)
            before = membership.manager().raft.raft_id
        shutil.copytree(node.root, snapshot)
        async with node.up() as membership:
            await eventually(lambda: membership.info().control_available)
            await swarm.first.control().create_service(service_spec(replicas=0))
            await membership.manager().control.get_service("web")
        shutil.rmtree(node.root)
        snapshot.rename(node.root)
        async with node.up() as membership:
            await eventually(lambda: bool(logs_set_aside(node.directory)) and membership.info().control_available)
            assert membership.manager().raft.raft_id != before
            assert (await membership.manager().control.get_service("web")).spec.name == "web"
            assert membership.info().error == ""
            assert "was rolled back" in problems(swarm)


async def test_a_cloned_manager_stays_off_until_the_original_is_gone(tmp_path: Path) -> None:
    original, clone, elsewhere = Node(tmp_path / "m3"), Node(tmp_path / "clone"), free_addr()
    async with Swarm(tmp_path) as swarm:
        await swarm.add_manager("m2")
        async with original.up() as membership:
            addr = await join_as_manager(membership, swarm)
        shutil.copytree(original.root, clone.root)
        state = read_state(clone.directory)
        assert state is not None
        write_state(clone.directory, replace(state, listen_addr=elsewhere, requested_listen=elsewhere))
        async with original.up() as first:
            await eventually(lambda: first.member.agent.clock is not None)
            async with clone.up(elsewhere) as second:
                await eventually(lambda: "is cloned" in problems(swarm))
                assert f"another host, at {addr}, runs as this node" in second.info().error
                assert (first.info().control_available, second.info().control_available) == (True, False)
                await first.close()
                members = swarm.first.control_raft().status
                await eventually(
                    lambda: any(m.addr == elsewhere and m.recent_active for m in members().members.values())
                )
