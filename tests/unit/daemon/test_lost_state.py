"""What a node does at its start when files of its membership are half made, lost or damaged. Its manager, log and
certificates are real, its containers are made up."""

import asyncio
import os
import shutil
import signal
import sys
from pathlib import Path

import pytest

from api.errors import NotInSwarm, Unavailable
from api.types.cluster import SwarmInit, SwarmJoin
from api.types.objects import NodeState as NodeStatus
from daemon.swarm import state as files
from daemon.swarm.membership import Membership
from daemon.swarm.state import NodeState, read_state, repair_state, write_state
from tests.support.waiting import eventually
from tests.unit.daemon.nodes import Node
from tests.unit.manager.swarm import Swarm, free_addr, service_spec

pytestmark = pytest.mark.virtual_time

STATE = NodeState(listen_addr="0.0.0.0:2377", advertise_addr="10.0.0.5:2377", remote_managers=["10.0.0.6:2377"])


@pytest.fixture
async def node(tmp_path: Path) -> Node:
    """The only manager of a swarm with one service, after a stop."""
    node = Node(tmp_path)
    addr = free_addr()
    async with node.up() as membership:
        await membership.init(SwarmInit(listen_addr=addr, advertise_addr=addr))
        await membership.manager().control.create_service(service_spec())
        await eventually(lambda: len(node.engine.boxes) == 1)
    return node


async def is_back(membership: Membership) -> None:
    await eventually(lambda: membership.info().local_node_state != "pending")
    info = membership.info()
    assert (info.local_node_state, info.error) == ("active", "")
    assert (await membership.manager().control.get_service("web")).spec.name == "web"


# --- what is removed at a start, and what never is ----------------------------------------------------------------


@pytest.mark.parametrize("missing", ["state.json", "certificates/swarm-node.crt"])
async def test_a_membership_that_is_half_made_is_removed(node: Node, missing: str) -> None:
    files.begin_membership(node.directory)
    for path in node.directory.glob(f"**/{Path(missing).name}*"):
        path.unlink()
    async with node.up() as membership:
        assert membership.info().local_node_state == "inactive"
        assert not node.directory.exists()


async def test_a_membership_that_was_complete_when_the_daemon_ended_counts(node: Node) -> None:
    files.begin_membership(node.directory)
    async with node.up() as membership:
        await is_back(membership)
        assert not files.is_half_made(node.directory)


async def test_a_node_that_leaves_while_it_returns_stays_outside(node: Node, caplog: pytest.LogCaptureFixture) -> None:
    async with node.up() as membership:
        await membership.leave(force=True)  # before the member has started
        await asyncio.wait_for(membership._lock.acquire(), 20)  # behind the return
        membership._lock.release()
        assert membership.info().local_node_state == "inactive"
        assert not node.directory.exists()
        assert not [record.message for record in caplog.records if record.levelname == "ERROR"]


KILLED = """
import asyncio, os, signal, sys
from pathlib import Path
from daemon.swarm import node, state
from tests.unit.daemon.nodes import Node
from tests.unit.manager.swarm import free_addr
from api.types.cluster import SwarmInit

def end(*_):
    os.kill(os.getpid(), signal.SIGKILL)

async def main():
    setattr(*{
        "start": (node.SwarmMember, "commit"),
        "half": (node.IdentityStore, "save"),
        "end": (node, "commit_membership"),
    }[sys.argv[2]], end)
    async with Node(Path(sys.argv[1])).up() as membership:
        addr = free_addr()
        await membership.init(SwarmInit(listen_addr=addr, advertise_addr=addr))

asyncio.run(main())
"""


@pytest.mark.real_time
@pytest.mark.parametrize(("when", "state"), [("start", "inactive"), ("half", "inactive"), ("end", "active")])
async def test_a_daemon_that_is_killed_while_it_enters_a_swarm(tmp_path: Path, when: str, state: str) -> None:
    """Before state.json, before the identity, and when both are there and the user has no response yet."""
    command = (sys.executable, "-c", KILLED, str(tmp_path), when)
    killed = await asyncio.create_subprocess_exec(*command, env={**os.environ, "PYTHONPATH": os.getcwd()})
    assert await killed.wait() == -signal.SIGKILL
    node = Node(tmp_path)
    assert files.is_half_made(node.directory)
    assert (node.directory / "raft.db").exists()
    async with node.up() as membership:
        await eventually(lambda: membership.info().local_node_state != "pending")
        assert membership.info().local_node_state == state
    assert node.directory.exists() == (state == "active")
    assert not files.is_half_made(node.directory)


async def test_a_removal_that_was_interrupted_goes_on(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    class Crash(Exception):
        pass

    def crashing(path: Path) -> None:
        raise Crash

    async with node.up() as membership:
        await is_back(membership)
        with monkeypatch.context() as patch:
            patch.setattr(shutil, "rmtree", crashing)
            with pytest.raises(Crash):
                await membership.leave(force=True)
    assert node.directory.exists()
    async with node.up() as membership:
        assert membership.info().local_node_state == "inactive"
        assert not node.directory.exists()


@pytest.mark.real_time
async def test_a_join_that_fails_leaves_nothing(tmp_path: Path) -> None:
    node = Node(tmp_path)
    async with node.up() as membership:
        with pytest.raises(Unavailable, match="failed to listen"):
            await membership.init(SwarmInit(listen_addr="192.0.2.1:2377", advertise_addr="192.0.2.1:2377"))
        assert membership.info().local_node_state == "inactive"
    assert not node.directory.exists()


# --- what is found again ------------------------------------------------------------------------------------------


async def test_without_any_state_json_a_manager_finds_its_address_in_its_log(node: Node) -> None:
    before = read_state(node.directory)
    assert before is not None
    for path in node.directory.glob("state.json*"):
        path.write_bytes(b"{")
    async with node.up() as membership:
        await is_back(membership)
        after = read_state(node.directory)
        assert after is not None
        assert after.advertise_addr == before.advertise_addr
        assert node.engine.made == 1, "its task's container runs on"
    assert len(list(node.directory.glob("state.json*.damaged-*"))) == 2


async def test_without_any_state_json_a_worker_finds_its_managers_in_its_records(tmp_path: Path) -> None:
    node = Node(tmp_path / "node")
    node.root.mkdir()
    (tmp_path / "managers").mkdir()
    async with Swarm(tmp_path / "managers") as swarm:
        token = str((await swarm.first.control().get_cluster()).join_tokens.worker)
        async with node.up() as membership:
            await membership.join(
                SwarmJoin(join_token=token, remote_addrs=[swarm.first.addr], advertise_addr="127.0.0.1")
            )
            await swarm.first.control().create_service(service_spec(replicas=2))
            await eventually(lambda: len(node.engine.boxes) == 1)
        for path in node.directory.glob("state.json*"):
            path.unlink()
        async with node.up() as membership:
            await eventually(lambda: membership.info().local_node_state != "pending")
            assert (membership.info().local_node_state, membership.info().error) == ("active", "")
            node_id = membership.info().node_id
            await swarm.until(lambda: membership.member.agent.clock is not None)
            assert (await swarm.first.control().get_node(node_id)).status.state is NodeStatus.READY
        after = read_state(node.directory)
        assert after is not None
        assert after.remote_managers == [swarm.first.addr]
        assert node.engine.made == 1


def test_state_json_is_back_from_its_second_copy(tmp_path: Path) -> None:
    write_state(tmp_path, STATE)
    for damage in (b"", b'{"listen_addr":"0.0', b"\x00\xff"):
        (tmp_path / "state.json").write_bytes(damage)
        assert read_state(tmp_path) == STATE
        repair_state(tmp_path)
        (tmp_path / "state.json.copy").unlink()
        assert read_state(tmp_path) == STATE
        repair_state(tmp_path)
    assert (tmp_path / "state.json.copy").exists()


# --- what can't be found again ------------------------------------------------------------------------------------


async def test_a_lost_identity_is_reported_and_only_leave_removes_what_is_left(node: Node) -> None:
    for path in node.directory.glob("**/swarm-node.key"):
        path.unlink()
    before = {path for path in node.directory.rglob("*") if path.is_file()}
    async with node.up() as membership:
        info = membership.info()
        assert info.local_node_state == "error"
        assert "swarm-node.key is missing or damaged" in info.error
        assert "docker swarm leave --force" in info.error
        with pytest.raises(Unavailable, match=r"swarm-node\.key"):
            membership.manager()
        with pytest.raises(NotInSwarm, match="already part of a swarm"):
            await membership.init(SwarmInit(listen_addr=free_addr()))
        with pytest.raises(Unavailable, match=r"swarm-node\.key"):
            await membership.leave(force=False)
        assert before <= {path for path in node.directory.rglob("*") if path.is_file()}
        assert node.removed == 0
        await membership.leave(force=True)
        assert membership.info().local_node_state == "inactive"
        assert node.removed == 1
    assert not node.directory.exists()


@pytest.mark.parametrize("how", ["removed", "emptied", "cut"])
async def test_the_only_manager_without_its_log_says_so_and_its_tasks_run_on(node: Node, how: str) -> None:
    path = node.directory / "raft.db"
    whole = path.read_bytes()
    path.unlink()
    if how != "removed":
        path.write_bytes(whole[: len(whole) // 2] if how == "cut" else b"")
    async with node.up() as membership:
        await eventually(lambda: membership.info().local_node_state != "pending")
        info = membership.info()
        assert info.local_node_state == "error"
        assert str(path) in info.error
        assert "shoal restore" in info.error
        with pytest.raises(Unavailable, match=r"raft\.db"):
            membership.manager()
    path.write_bytes(whole)
    async with node.up() as membership:
        await is_back(membership)
        assert node.engine.made == 1


async def test_an_older_log_is_used_only_when_the_user_says_so(node: Node) -> None:
    path = node.directory / "raft.db"
    older = path.read_bytes()
    async with node.up() as membership:
        await is_back(membership)
        await membership.manager().control.create_service(service_spec("later"))
        await eventually(lambda: len(node.engine.boxes) == 2)
    path.write_bytes(older)
    async with node.up() as membership:
        await eventually(lambda: membership.info().local_node_state != "pending")
        assert "raft.db is older than the entries that this manager has acknowledged" in membership.info().error
        assert len(node.engine.boxes) == 2, "an older log does not know the later task"
        await membership.init(SwarmInit(force_new_cluster=True))
        await is_back(membership)
    async with node.up() as membership:
        await is_back(membership)
