"""Which snapshot a restore takes if the user names none."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument, NotFound
from api.types.labelstate import SlotStatus
from api.types.objects import Service
from api.types.swarm import ServiceSpec
from api.types.volumepeers import Snapshot
from api.types.volumeviews import BackupBody
from daemon.features.volumes.snapshotchoice import MANUAL, choose, list_newer
from manager.data.failedbackups import describe_skipped
from worker.volumes.restores import describe_previous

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


@pytest.mark.parametrize(("policy", "newer"), [("move", ["db.1"]), ("replicated", ["db.2", "db.1"])])
def test_a_newer_snapshot_of_another_replica_is_passed_over_only_if_that_is_a_member(policy, newer) -> None:
    service = Service(id="db", spec=ServiceSpec(name="db", labels={"shoal.volumes": policy}))
    view = SimpleNamespace(service_named={"db": service}.get, all=lambda _: [])
    names = ["db.1", "db.1", "db.2", "db.1"]
    snapshots = [Snapshot(id=str(time), name=name, time=time, volumes=["data"]) for time, name in enumerate(names)]
    assert [snapshot.name for snapshot in list_newer(view, snapshots, snapshots[1], "db")] == newer


def test_a_replica_without_snapshots_is_named_because_others_may_have_some() -> None:
    with pytest.raises(NotFound, match="no snapshot of replica 3 of db"):
        choose(None, [], BackupBody(name="db", slot=3), "w1")


def test_a_failed_backup_is_restored_only_by_its_id_or_if_the_data_has_no_other() -> None:
    good = Snapshot(id="good", name="db", time=1, volumes=["data"], owner=MANUAL, data="a")
    failed = replace(good, id="bad", time=2, failed=True)
    assert choose(None, [good, failed], BackupBody(name="db"), "w1") == good
    assert "--snapshot bad" in describe_skipped([good, failed], good)
    assert choose(None, [good, failed], BackupBody(name="db", snapshot="bad"), "w1") == failed
    assert choose(None, [replace(good, data="earlier"), failed], BackupBody(name="db"), "w1") == failed

    later = replace(good, id="later", time=3)
    assert not describe_skipped([good, failed, later], later)
    assert describe_previous([good, failed, later], later).endswith("--snapshot good")


def test_a_failed_restore_names_the_previous_snapshot_of_the_same_data_only() -> None:
    def snapshot(name: str, **others: str) -> Snapshot:
        return Snapshot(id=name, time=0, volumes=[], **{"name": "db.1", "owner": "ours", "data": "a"} | others)

    others = [snapshot("x", data="b"), snapshot("y", owner="theirs"), replace(snapshot("z"), name="db.2")]
    first, second, failed = map(snapshot, ("first", "second", "failed"))
    assert describe_previous([first, second, *others, failed, snapshot("later")], failed).endswith("--snapshot second")
    assert "no earlier snapshot" in describe_previous([*others, failed], failed)


def test_a_failed_restore_of_a_member_names_the_previous_snapshot_of_any_member() -> None:
    failed = Snapshot(id="failed", name="db.3", time=0, volumes=[], owner="ours", data="a")
    member = replace(failed, id="member", name="db.2", data="b")
    snapshots = [member, replace(member, id="x", name="web.2"), replace(member, id="y", owner="theirs"), failed]
    assert describe_previous(snapshots, failed, is_replicated=True).endswith("--snapshot member")
