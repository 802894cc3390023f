"""Which snapshot a restore takes if the user names none."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from api.errors import InvalidArgument
from api.types.labelstate import SlotStatus
from api.types.objects import Service
from api.types.swarm import ServiceSpec
from api.types.volumepeers import Snapshot
from api.types.volumeviews import BackupBody
from daemon.features.volumes.snapshotchoice import MANUAL, choose

SLOTS = {1: SlotStatus(created_at=1), 2: SlotStatus(created_at=2, removed_at=3)}


def chosen(*taken: tuple[str, str]) -> int:
    """`taken`: the name and the owner of each snapshot, the oldest first. Returns the position of the chosen one."""
    service = Service(id="db", spec=ServiceSpec(name="db"), slots=SLOTS)
    view = SimpleNamespace(service_named={"db": service}.get, all=lambda _: [], site_backup=lambda: None)
    view.cluster = lambda: SimpleNamespace(id="ours")
    snapshots = [
        Snapshot(id=str(position), name=name, time=position, volumes=["data"], owner=owner)
        for position, (name, owner) in enumerate(taken)
    ]
    return choose(view, snapshots, BackupBody(name="db"), "w1").time


def test_a_replica_that_was_scaled_away_does_not_count() -> None:
    assert chosen(("db.1", "ours"), ("db.2", "ours")) == 0


def test_a_manual_snapshot_is_not_skipped_for_an_older_scheduled_one() -> None:
    with pytest.raises(InvalidArgument, match="choose one with --slot"):
        chosen(("db.1", "ours"), ("db", MANUAL))


def test_snapshots_of_this_swarm_come_before_those_of_another() -> None:
    assert chosen(("db.2", "ours"), ("db.1", "theirs")) == 0
    assert chosen(("db", MANUAL), ("db.1", "theirs")) == 0
