"""The code of operations knows only today's form of what is stored, so none runs before the migrations."""

import asyncio

import pytest

from base.clock import NS
from manager import manager
from tests.unit.manager.swarm import Swarm, service_spec

pytestmark = pytest.mark.virtual_time


async def test_an_operation_waits_for_the_migrations_of_a_new_leader(tmp_path, monkeypatch):
    migrate, found = manager.migrate, []

    async def migrate_slowly(store):
        await asyncio.sleep(3)
        found.append(store.view().service_named("web"))
        await migrate(store)

    async with Swarm(tmp_path, 5 * NS) as swarm:
        await swarm.first.stop_manager()
        monkeypatch.setattr(manager, "migrate", migrate_slowly)
        await swarm.first.start_manager()
        await swarm.first.control().create_service(service_spec())
        assert found == [None]
        await swarm.until_running("web", 1)
