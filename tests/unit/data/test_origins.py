"""Standby copies and snapshots count only for the data that they were made of."""

import pytest
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument
from api.rules.volumes.volumenames import bind_name
from api.types.datarecords import RecordedMount
from api.types.labelstate import BackupStatus, SlotStatus
from api.types.objects import Cluster, Node, NodeState, NodeStatus
from api.types.volumeidentity import Inventory, KnownVolume, Member, VolumeIdentity, origin_of_directory
from api.types.volumeorders import StandbyOrder, TransferRequest, VolumeReport
from api.types.volumepeers import Snapshot, VolumeInfo
from api.types.volumesets import OtherCopy, Standby, TransferKind, VolumeSet
from api.types.volumeviews import BackupBody
from base.clock import NS
from daemon.features.volumes import listing, snapshotchoice
from manager.data import membership, origins
from manager.site import coverage
from manager.site.data import NodePlace, find_newer_other_data
from manager.volumes import backups, identity, requests, standby, transfers
from tests.unit.data.stacks import Swarm, at, specs_of
from worker.volumes import jobs
from worker.volumes.copies import Complete

LABELS = {"shoal.volumes": "move", "shoal.volumes.standby": "5m", "shoal.backup": "@daily"}
FIRST, SECOND = VolumeIdentity(created_ns=1), VolumeIdentity(created_ns=2)


def site(source="data", *, labels=LABELS, backup=None, **fields):
    """The service has the volume `data`, which was created at the time 2."""
    swarm = Swarm()
    swarm.run(specs_of({"db": at(source, labels=labels)})[0], ["w1"])
    swarm.put(replace(swarm.view.service_named("s_db"), slots={1: SlotStatus(home="w1", backup=backup)}))
    members = [Member(service="s_db", slot=1)]
    swarm.put(
        VolumeSet(id="set", node_id="w1", members=members, volumes=["data"], identities={"data": SECOND}, **fields)
    )
    return swarm


def volume_set(swarm):
    return swarm.view.get(VolumeSet, "set")


def fail_over(**contents):
    swarm = site(standby=Standby(target="w2", node_id="w2", taken_at=5, **contents))
    swarm.put(replace(swarm.view.get(Node, "w1"), status=NodeStatus(state=NodeState.DOWN)))
    request = TransferRequest(kind=TransferKind.FAILOVER, service="s_db")
    return lambda **fields: requests.with_transfer(swarm.view, replace(request, **fields), 9, lambda: "id").transfer


@pytest.mark.parametrize("name", ["earlier", "data"])
def test_a_failover_refuses_a_standby_copy_of_other_data(name):
    start = fail_over(volumes=[name], origins={name: "1"})
    with pytest.raises(Conflict, match="was made before s_db got its present volume data"):
        start()
    assert start(allow_empty=True).target == "w2"


@pytest.mark.parametrize("contents", [{"volumes": ["data"], "origins": {"data": "2"}}, {"volumes": ["data"]}, {}])
def test_a_failover_takes_a_copy_of_the_data_or_one_of_an_earlier_release(contents):
    assert fail_over(**contents)().target == "w2"


@pytest.mark.parametrize("identities", [{"earlier": FIRST}, {}], ids=["this release", "0.5.0"])
def test_a_copy_that_is_reported_again_does_not_get_the_new_volumes(identities):
    swarm = site(standby=Standby(target="w2", node_id="w2", taken_at=5, volumes=["earlier"]))
    report = VolumeReport(id="set", done=True, taken_at=5, identities=identities)
    assert origins.missing_in_standby(swarm.view, standby.apply_report(volume_set(swarm), report, str)) == ["data"]
    fresh = replace(report, taken_at=6, identities={"data": SECOND} if identities else {})
    assert origins.missing_in_standby(swarm.view, standby.apply_report(volume_set(swarm), fresh, str)) == []


def test_a_standby_that_lacks_a_volume_is_refreshed_at_once():
    order = StandbyOrder(set_id="set", interval_ns=300 * NS, identities={"data": SECOND})

    def delay_s(created_ns):
        volumes = [VolumeInfo(name="data", created_ns=created_ns)]
        last = Complete(side="a", volumes=volumes, taken_at=1 << 62, checked=True)
        return jobs._refresh_delay_s(order, last, is_fresh=False)

    assert delay_s(1) == 0
    assert delay_s(2) == 300


def after_transfer(before, kind, installed, **fields):
    begun = transfers.update_transfer(transfers.begin_transfer(before, kind, "w2", 9, "id"), **fields)
    return transfers.finish_transfer(site().view, begun, {"data": installed}, 10)


def test_a_restore_and_a_move_keep_the_origin_and_a_new_volume_has_another():
    installed = VolumeIdentity(created_ns=9)
    fields = {"restored": {"data": "data.restored"}, "origins": {"data": "1"}}
    restored = after_transfer(volume_set(site()), TransferKind.RESTORE, installed, **fields)
    assert origins.origins_of_set(restored) == {"data": "1"}
    moved = after_transfer(restored, TransferKind.MOVE, replace(installed, generation=20))
    assert origins.origins_of_set(moved) == {"data": "1"}
    view = site().view
    inventory = Inventory(
        volumes={"data": KnownVolume(identity=VolumeIdentity(created_ns=30))},
        removed={"data": [moved.identities["data"]]},
        seen={"set": identity.claim_order(view, moved).version},
    )
    assert origins.origins_of_set(identity.verify_identities(view, moved, {"w2": inventory}, 31)) == {"data": "30"}


@pytest.mark.parametrize("keeps_set", [True, False])
@pytest.mark.parametrize(("returned", "origin"), [(SECOND, "1"), (VolumeIdentity(created_ns=30), "30")])
def test_a_restored_volume_keeps_its_origin_while_the_service_has_left_it(returned, origin, keeps_set):
    swarm = site("data2", origins={"data": "1"})
    service = swarm.view.service_named("s_db")
    mounts = [RecordedMount(target="/data", place="data2", left=["data"])]
    swarm.put(replace(service, data=replace(service.data, mounts=mounts)))
    swarm.put(replace(volume_set(swarm), volumes=["data", "data2"] if keeps_set else ["data"]))
    for changed in membership.reconcile_sets(swarm.view, [swarm.view.service_named("s_db")], 5, lambda: "new"):
        swarm.put(changed)
    present = swarm.view.get(VolumeSet, "set" if keeps_set else "new")
    assert present.volumes == ["data2"]
    present = replace(present, volumes=["data"])
    seen = {present.id: identity.claim_order(swarm.view, present).version}
    inventory = Inventory(volumes={"data": KnownVolume(identity=returned)}, seen=seen)
    assert origins.origins_of_set(identity.verify_identities(swarm.view, present, {"w1": inventory}, 31)) == {
        "data": origin
    }


@pytest.mark.parametrize(
    ("name", "kind"), [("data.standby-20260131T120000Z", "earlier standby copy"), ("data", "other data")]
)
def test_the_list_tells_an_earlier_standby_copy_from_other_data(name, kind):
    swarm = site(other_copies=[OtherCopy(node_id="w2", name=name)])
    (row,) = [row for row in listing.list_volumes(swarm.view, {"w2": [VolumeInfo(name=name)]}) if row.node_id == "w2"]
    assert row.status == f"{kind} of s_db.1, not in use"


def snapshot(name, origin, time=0, volume="data", owner="ours"):
    return Snapshot(
        id=name, name="s_db.1", time=time, volumes=[volume], owner=owner, origins={volume: origin} if origin else {}
    )


def chosen(*snapshots, **fields):
    swarm = site()
    swarm.put(Cluster(id="ours"))
    return snapshotchoice.choose(swarm.view, snapshots, BackupBody(name="s_db", **{"replace": True} | fields), "w1").id


def test_a_restore_defaults_to_a_snapshot_of_the_present_data():
    assert chosen(snapshot("own", "2"), snapshot("other", "1"), snapshot("left", "3", volume="data18")) == "own"
    with pytest.raises(Conflict, match="pass --snapshot other"):
        chosen(snapshot("other", "1"))


def test_a_snapshot_from_before_an_upgrade_does_not_pass_for_a_volume_that_was_created_again():
    snapshots = [snapshot("legacy", "", time=-3), snapshot("yesterday", "1", time=-2)]
    with pytest.raises(Conflict, match="pass --snapshot yesterday"):
        chosen(*snapshots)
    assert chosen(*snapshots, replace=False) == "yesterday"
    assert chosen(*snapshots, snapshot="legacy") == "legacy"
    (piece,) = coverage.assess_data(site().view, {"s_db": snapshots}, ["ours"])
    assert piece.source is None


def test_a_snapshot_without_an_origin_counts_beside_older_ones_and_those_of_other_volumes():
    snapshots = [snapshot("older", "1", -3), snapshot("legacy", "", -2), snapshot("left", "3", -1, volume="data18")]
    assert chosen(*snapshots) == "legacy"
    (piece,) = coverage.assess_data(site().view, {"s_db": snapshots}, ["ours"])
    assert piece.source.snapshot.id == "legacy"


def test_other_snapshots_can_still_be_restored():
    assert chosen(snapshot("other", "1"), snapshot="other") == "other"
    assert chosen(snapshot("other", "1"), replace=False) == "other"
    assert chosen(snapshot("earlier-release", "")) == "earlier-release"
    assert chosen(snapshot("lost-swarm", "1", owner="theirs")) == "lost-swarm"


@pytest.mark.parametrize(("origin", "counts"), [("2", True), ("", True), ("1", False)])
def test_the_site_and_the_list_count_only_a_snapshot_of_the_present_data(origin, counts):
    status = BackupStatus(snapshot="id", taken_at=5, volumes=["data"], origins=snapshot("id", origin).origins)
    view = site(backup=status).view
    (piece,) = coverage.assess_from_store(view)
    (row,) = listing.list_volumes(view, {})
    assert (piece.source is not None) == counts
    assert bool(row.backup.snapshot) == counts


@pytest.mark.parametrize("time", [-8, 8], ids=["clock behind", "clock ahead"])
def test_the_restore_of_a_site_chooses_by_identity_whatever_the_clock_of_the_node_says(time):
    def source(*snapshots):
        (piece,) = coverage.assess_data(site().view, {"s_db": snapshots}, ["ours"])
        return piece.source and piece.source.snapshot.id

    assert source(snapshot("deleted", "1", time)) is None
    assert source(snapshot("own", "2"), snapshot("other", "7", time)) == "own"
    assert source(snapshot("own", "2", time)) == "own"


@pytest.mark.parametrize(("time", "expected"), [(8, "other"), (-8, None)])
def test_the_restore_of_a_site_names_a_newer_snapshot_of_other_data(time, expected):
    swarm = site()
    snapshots = {"s_db": [snapshot("own", "2"), snapshot("other", "7", time)]}
    newer = find_newer_other_data(swarm.view, NodePlace("w1", "data"), volume_set(swarm).members, snapshots, ["ours"])
    assert (newer and newer.snapshot.id) == expected


@pytest.mark.parametrize(("path", "counts"), [("/srv/new", True), ("/srv/old", False)])
def test_a_snapshot_of_another_directory_at_the_same_path_is_no_backup(path, counts):
    view = site("/srv/new", labels={"shoal.backup": "@daily", "shoal.backup.binds": "/data"}).view
    taken = snapshot("id", origin_of_directory(path), volume=bind_name("/data"))
    (piece,) = coverage.assess_data(view, {"s_db": [taken]}, ["ours"])
    assert (piece.source is not None) == counts


def test_snapshots_are_found_after_a_rollback_has_dropped_the_labels():
    labels = {"shoal.backup": "@daily", "shoal.backup.repository": "/mnt/backups", "shoal.backup.secret": "keys"}
    swarm = site(labels={})
    swarm.record_deployment(specs_of({"db": at("data", labels=labels)}))
    with pytest.raises(InvalidArgument, match="secret keys with the backup credentials does not exist"):
        backups.last_repository_of(swarm.view, swarm.view.service_named("s_db"))
