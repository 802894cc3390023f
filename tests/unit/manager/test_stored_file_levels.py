"""A manager of release 0.7.0 gets no change of a stored file that it would ignore or forget."""

from __future__ import annotations

from unittest import mock

import pytest

from api.errors import NotSupported
from api.types.levels import STORED_FILES_LEVEL
from api.types.objects import ManagerStatus
from api.types.values import Move, Rename, StackValues, Value, ValuesBody
from cli.swarm.deploy.values import requests
from manager.controlapi.featurelevel import check_joiner
from manager.stacks.values.api import ValuesApi
from manager.store.transitions import Component
from tests.support.controlapi import api
from tests.support.feature_levels import Leader, at
from tests.unit.manager import make

MOVE = Move(old="a", new="b")
PLAIN = {"values": [Value(file="a", data=b"1")]}
OVERRIDE = {"values": [Value(file="a", data=b"1", overrides=True)]}
CHANGES = [{"move": MOVE}, {"removed_files": ["a"]}, OVERRIDE]


@pytest.mark.parametrize("change", CHANGES)
async def test_a_change_waits_for_all_managers(change):
    store, _, _ = await api(at(STORED_FILES_LEVEL - 1, make.node("m2", manager_status=ManagerStatus(raft_id=2))))
    values = ValuesApi(store, leader := Leader(), "m1")
    with pytest.raises(NotSupported, match="host-m2"):
        await values.write("shop", ValuesBody(**change))
    await values.write("shop", ValuesBody(**PLAIN))
    assert len(leader.asked) == 1


@pytest.mark.parametrize("change", CHANGES)
def test_a_client_sends_no_change_to_an_old_manager(change):
    client, lock = mock.Mock(), mock.Mock()
    client.get.return_value.shoal_version = "0.7.0"
    with pytest.raises(NotSupported):
        requests.write(client, "shop", lock, ValuesBody(**change))
    requests.write(client, "shop", lock, ValuesBody(**PLAIN))
    assert client.request.call_count == 1


@pytest.mark.parametrize("fields", [{"renames": [Rename(move=MOVE)]}, OVERRIDE])
async def test_an_old_manager_cannot_join_after_a_change(fields):
    store, _, _ = await api(make.node("m1"))
    await store.update(Component.CONTROL_API, lambda batch: batch.put(StackValues(id="blog", **PLAIN)))
    check_joiner(store.view(), STORED_FILES_LEVEL - 1)
    await store.update(Component.CONTROL_API, lambda batch: batch.put(StackValues(id="shop", **fields)))
    with pytest.raises(NotSupported, match="stored files"):
        check_joiner(store.view(), STORED_FILES_LEVEL - 1)
    check_joiner(store.view(), STORED_FILES_LEVEL)
