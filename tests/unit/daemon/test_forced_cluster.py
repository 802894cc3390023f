"""`--force-new-cluster` and `shoal restore` beside managers that still run, and the logs that a node sets aside."""

import asyncio
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, Unauthorized, Unavailable
from api.types.cluster import SwarmInit
from api.types.dispatch import ManagerPeer, SessionMessage
from api.types.swarm import CAConfig, EncryptionConfig, OrchestrationConfig, RaftConfig, SwarmSpec
from base.clock import NS
from ca.autolock import FILE as LOCK_FILE
from ca.autolock import KeySealer, new_unlock_key
from ca.certificates import create_root
from ca.tls import open_channel
from cli.host.backup import restore, take_backup
from daemon.swarm import splitbrain
from daemon.swarm.splitbrain import OVERRIDE_FILE, SessionGuard
from manager.cluster import logarchive, raftkeys
from manager.cluster.logfiles import logs_set_aside
from manager.cluster.recovery import check_log
from tests.support.waiting import eventually
from tests.unit.daemon.nodes import Node, join_as_manager
from tests.unit.manager.swarm import CLOCK, Swarm, free_addr, service_spec

pytestmark = pytest.mark.virtual_time

SECRET = b"correct horse battery"


@pytest.fixture(autouse=True)
def short_second_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(splitbrain, "STEP_DOWN_S", 0.1)


def open_log(aside: Path, scratch: Path, unlock_key: str = "") -> int:
    """The last index of a log that was set aside, read with nothing but its own files."""
    shutil.rmtree(scratch, ignore_errors=True)
    (scratch / "certificates").mkdir(parents=True)
    names = {".keys": f"certificates/{raftkeys.FILE}", ".lock": f"certificates/{LOCK_FILE}"}
    for path in aside.parent.glob(f"{aside.name}*"):
        suffix = path.name.removeprefix(aside.name)
        shutil.copy(path, scratch / names.get(suffix, f"raft.db{suffix}"))
    sealer = KeySealer(scratch / "certificates")
    if unlock_key:
        sealer.open(unlock_key)
    return check_log(scratch, CLOCK, sealer)


async def test_a_new_cluster_is_refused_beside_a_leader_and_harmless_when_overridden(tmp_path: Path) -> None:
    node = Node(tmp_path / "m3")
    async with Swarm(tmp_path, heartbeat_ns=5 * NS) as swarm, node.up() as membership:
        second = await swarm.add_manager("m2")
        force = SwarmInit(force_new_cluster=True, listen_addr=await join_as_manager(membership, swarm))
        with pytest.raises(Conflict, match=f"still has a leader.*touch {node.directory / OVERRIDE_FILE}"):
            await membership.init(force)
        assert len(membership.manager().raft.status().members) == 3
        (node.directory / OVERRIDE_FILE).touch()
        await membership.init(force)
        assert not (node.directory / OVERRIDE_FILE).exists()
        await eventually(lambda: bool(membership.manager().rival_addr()))
        assert "old swarm was still running" in membership.manager().problems()[0].what
        await second.control().create_service(service_spec("after"))
        assert [service.spec.name for service in await swarm.first.control().list_services({})] == ["after"]
        assert await membership.manager().control.list_services({}) == []


@pytest.mark.real_time
async def test_a_restore_is_refused_beside_a_leader_unless_forced(tmp_path: Path) -> None:
    node, backup, root = Node(tmp_path / "m1"), tmp_path / "backup", tmp_path / "new"
    async with node.up() as membership:
        addr = free_addr()
        await membership.init(SwarmInit(listen_addr=addr, advertise_addr=addr))
        take_backup(node.root, backup, SECRET)
        with pytest.raises(Conflict, match=f"still has a leader, at {addr}.*--force"):
            await asyncio.to_thread(restore, root, backup, SECRET, free_addr())
        assert [path.name for path in root.iterdir()] == ["lock"]
        restore(root, backup, SECRET, free_addr(), force=True)
        assert (root / "swarm" / "raft.db").exists()


async def test_a_worker_follows_a_forced_manager_only_when_its_own_managers_are_gone(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        identity = (await swarm.add_worker("w1")).identity
        guard = SessionGuard("w1", lambda: None, lambda addr: open_channel(addr, identity, identity.root_pem), CLOCK)
        forced = ManagerPeer(node_id="m3", addr=free_addr())
        known = [ManagerPeer(node_id="m1", addr=swarm.first.addr), ManagerPeer(node_id="m2", addr=free_addr()), forced]
        message = SessionMessage(session_id="s", managers=[forced])
        with pytest.raises(Unavailable, match="forced a new cluster"):
            await guard.check(forced.addr, message, known)
        await swarm.first.kill()
        await guard.check(forced.addr, message, known)


async def test_a_manager_with_a_quorum_takes_no_demotion_from_another_dispatcher(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        host = swarm.first
        await host.control().get_cluster()
        guard = SessionGuard(
            host.identity.node_id, lambda: host.manager, lambda addr: open_channel(addr, host.identity, b""), CLOCK
        )
        with pytest.raises(Unavailable, match="without the agreement"):
            await guard.check(free_addr(), SessionMessage(session_id="s", role="worker"), [])


async def test_a_manager_demoted_while_offline_becomes_a_worker_and_keeps_its_log(tmp_path: Path) -> None:
    node = Node(tmp_path / "m3")
    async with Swarm(tmp_path) as swarm:
        await swarm.add_manager("m2")
        control = swarm.first.control()
        async with node.up() as membership:
            await join_as_manager(membership, swarm)
            node_id = membership.info().node_id
        record = await control.get_node(node_id)
        await control.update_node(node_id, replace(record.spec, role="worker"), record.meta.version)
        await eventually(lambda: len(swarm.first.control_raft().status().members) == 2)
        async with node.up() as membership:
            await eventually(lambda: bool(logs_set_aside(node.directory)))
            assert not membership.info().control_available
        (aside,) = logs_set_aside(node.directory)
        assert open_log(aside, tmp_path / "scratch") > 1
        assert not (node.directory / "raft.db").exists()


async def test_leaving_keeps_the_log_outside_the_swarm_directory(tmp_path: Path) -> None:
    node = Node(tmp_path / "m1")
    async with node.up() as membership:
        for _ in range(2):
            addr = free_addr()
            await membership.init(SwarmInit(listen_addr=addr, advertise_addr=addr))
            await membership.leave(force=True)
    assert not node.directory.exists()
    assert [open_log(aside, tmp_path / "scratch") > 1 for aside in logs_set_aside(node.root)] == [True, True]
    assert {path.stat().st_mode & 0o777 for path in node.root.glob("raft.db*")} == {0o600}


async def test_autolock_covers_a_log_that_was_set_aside(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        await swarm.first.kill()
    directory, scratch = swarm.first.directory, tmp_path / "scratch"
    logarchive.set_aside(directory)
    (aside,) = logs_set_aside(directory)
    sealer, first, second = KeySealer(directory / "certificates"), new_unlock_key(), new_unlock_key()
    for unlock_key in (first, second):
        sealer.lock(unlock_key)
        logarchive.reseal(directory, sealer)
    sealer.remove()  # as after a demotion
    for wrong in ("", first):
        with pytest.raises(Unauthorized):
            open_log(aside, scratch, wrong)
    assert open_log(aside, scratch, second) > 1


async def test_a_new_cluster_gets_the_settings_of_its_request_and_keeps_the_others(tmp_path: Path) -> None:
    node, addr = Node(tmp_path / "m1"), free_addr()
    first = SwarmSpec(labels={"a": "1"}, raft=RaftConfig(snapshot_interval=77))
    changes = SwarmSpec(
        labels={"b": "2"},
        orchestration=OrchestrationConfig(task_history_retention_limit=0),
        raft=RaftConfig(heartbeat_tick=3),
        encryption_config=EncryptionConfig(auto_lock_managers=True),
    )
    async with node.up() as membership:
        await membership.init(SwarmInit(listen_addr=addr, spec=first))
        await membership.init(SwarmInit(listen_addr=addr, force_new_cluster=True, spec=changes))
        cluster = await membership.manager().control.get_cluster()
        assert cluster.spec.labels == {"a": "1", "b": "2"}
        assert cluster.spec.orchestration.task_history_retention_limit == 0
        assert (cluster.spec.raft.snapshot_interval, cluster.spec.raft.heartbeat_tick) == (77, 3)
        await eventually((node.directory / "certificates" / LOCK_FILE).exists)
        # The docker CLI sends `AutoLockManagers: false` without `--autolock`.
        await membership.init(SwarmInit(listen_addr=addr, force_new_cluster=True, spec=first))
        again = await membership.manager().control.get_cluster()
        assert (again.spec, again.unlock_key) == (cluster.spec, cluster.unlock_key)
    async with node.up() as membership:
        assert membership.info().local_node_state == "locked"
        await membership.unlock(cluster.unlock_key)
        assert (await membership.manager().control.get_cluster()).spec == cluster.spec


async def test_a_wrong_request_for_a_new_cluster_leaves_the_old_one_whole(tmp_path: Path) -> None:
    node = Node(tmp_path / "m2")
    async with Swarm(tmp_path, heartbeat_ns=5 * NS) as swarm, node.up() as membership:
        force = SwarmInit(force_new_cluster=True, listen_addr=await join_as_manager(membership, swarm))
        for wrong, words in (
            ({"data_path_addr": "nosuch0"}, "DataPathAddr"),
            ({"spec": SwarmSpec(ca_config=CAConfig(node_cert_expiry=5))}, "minimum certificate expiry"),
        ):
            (node.directory / OVERRIDE_FILE).touch()
            with pytest.raises(InvalidArgument, match=words):
                await membership.init(replace(force, **wrong))
        await eventually(lambda: membership.member.manager is not None)
        await membership.manager().control.create_service(service_spec("after"))
        assert [service.spec.name for service in await swarm.first.control().list_services({})] == ["after"]


@pytest.mark.parametrize("listen", ["tcp://{}", ":{port}"])
async def test_a_new_swarm_takes_the_root_and_the_spellings_that_dockerd_takes(tmp_path: Path, listen: str) -> None:
    root, addr = create_root(CLOCK.now_ns()), free_addr()
    config = CAConfig(signing_ca_cert=root.certificate_pem.decode(), signing_ca_key=root.key_pem.decode())
    request = SwarmInit(
        listen_addr=listen.format(addr, port=addr.rpartition(":")[2]),
        advertise_addr=addr,
        availability="Drain",
        spec=SwarmSpec(ca_config=config),
    )
    async with Node(tmp_path / "m1").up() as membership:
        with pytest.raises(InvalidArgument, match="needs its key"):
            await membership.init(replace(request, spec=SwarmSpec(ca_config=replace(config, signing_ca_key=""))))
        node_id = await membership.init(request)
        control = membership.manager().control
        cluster = await control.get_cluster()
        assert (cluster.root_ca, cluster.spec.ca_config.signing_ca_key) == (root, "")
        assert (await control.get_node(node_id)).spec.availability == "drain"
