"""No step of a membership syncs a file on the event loop, where a slow disk would stop heartbeats and the API."""

import asyncio
import os
import threading
import traceback
from unittest import mock

import pytest
from msgspec.structs import replace

from api.types.cluster import SwarmInit
from ca.autolock import MARK
from daemon.swarm.state import read_state
from manager.cluster import raftkeys
from tests.support.waiting import DEADLINE_S, eventually
from tests.unit.daemon.nodes import Node, join_as_manager
from tests.unit.manager.swarm import Swarm, free_addr


@pytest.fixture
def syncs(monkeypatch):
    """For each fsync of the daemon's code: where the main thread has called it, or None for another thread."""
    calls, fsync = [], os.fsync

    def record(descriptor):
        stack = [f"{frame.filename}:{frame.name}" for frame in traceback.extract_stack()]
        if threading.current_thread() is not threading.main_thread():
            calls.append(None)
        elif own := [frame for frame in stack if "/daemon/swarm/" in frame]:
            calls.append(own[-1])
        fsync(descriptor)

    monkeypatch.setattr(os, "fsync", record)
    monkeypatch.setattr(raftkeys, "ROTATE_AGE_NS", 0)
    return calls


async def test_joining_changing_roles_and_leaving(tmp_path, syncs):
    (tmp_path / "own").mkdir()
    node = Node(tmp_path / "own")
    async with Swarm(tmp_path) as swarm, node.up() as membership:
        control = swarm.first.control()
        await join_as_manager(membership, swarm)
        await swarm.add_manager("m3")
        await eventually(lambda: len(read_state(node.directory).remote_managers) == 2)
        for role in ("worker", "manager"):
            stored = await control.get_node(membership.info().node_id)
            await control.update_node(stored.id, replace(stored.spec, role=role), stored.meta.version)
            await eventually(lambda role=role: membership.member.identity.role == role)
            await eventually(lambda role=role: (membership.member.manager is not None) == (role == "manager"))
        await membership.leave(force=True)
    assert set(syncs) == {None}


async def test_founding_locking_and_unlocking(tmp_path, syncs):
    node, addr = Node(tmp_path), free_addr()
    async with node.up() as membership:
        await membership.init(SwarmInit(listen_addr=addr, advertise_addr=addr))
        control = membership.manager().control
        cluster = await control.get_cluster()
        locked = replace(cluster.spec.encryption_config, auto_lock_managers=True)
        await control.update_cluster(replace(cluster.spec, encryption_config=locked), cluster.meta.version)
        await membership.member.store_lock()
        assert (node.directory / "certificates/swarm-node.key").read_bytes().startswith(MARK)
        key = (await control.get_cluster()).unlock_key
    (node.directory / "state.json").unlink()  # it is repaired from its copy
    async with node.up() as membership:
        await membership.unlock(key)
        await membership.init(SwarmInit(listen_addr=addr, advertise_addr=addr, force_new_cluster=True))
    assert set(syncs) == {None}


async def test_a_follower_stores_the_lock_that_the_leader_has_committed(tmp_path):
    (tmp_path / "own").mkdir()
    node = Node(tmp_path / "own")
    async with Swarm(tmp_path) as swarm, node.up() as membership:
        await join_as_manager(membership, swarm)
        await swarm.add_manager("m3")
        control, raft = swarm.first.control(), membership.manager().raft
        cluster = await control.get_cluster()
        locked = replace(cluster.spec.encryption_config, auto_lock_managers=True)
        with mock.patch.object(raft._core, "step"):  # this manager hears of the change later
            await control.update_cluster(replace(cluster.spec, encryption_config=locked), cluster.meta.version)
        await membership.member.store_lock()
        assert (node.directory / "certificates/swarm-node.key").read_bytes().startswith(MARK)


async def test_no_write_of_the_lock_follows_the_removal_of_the_files(tmp_path):
    node, addr = Node(tmp_path), free_addr()
    async with node.up() as membership:
        await membership.init(SwarmInit(listen_addr=addr, advertise_addr=addr))
        member, released, found = membership.member, threading.Event(), []

        def slow_write(*_):
            found.append(None)
            released.wait(DEADLINE_S)
            found.append(node.directory.exists())

        member._autolock._apply_unlock_key = slow_write
        async with asyncio.TaskGroup() as group:
            group.create_task(member.store_lock())
            await eventually(lambda: found)
            leaving = group.create_task(membership.leave(force=True))
            await eventually(lambda: membership.member is None)
            await asyncio.wait([leaving], timeout=0.5)  # it must not end
            released.set()
    assert found == [None, True]
