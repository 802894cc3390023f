"""Which data is backed up without a label, when, and within which limits; and the checks of own repositories."""

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument
from api.rules.volumes.volumenames import bind_name
from api.types.datarecords import DataRecord, RecordedMount
from api.types.labels import DEPLOYED_BY, STACK_LABEL
from api.types.labelstate import BackupStatus, SlotStatus
from api.types.levels import LEVEL, OLDEST_LEVEL
from api.types.objects import Meta, NodeDescription, NodeState, NodeStatus, Task, TaskState, TaskStatus
from api.types.site import DATA_HINT, SiteRestore
from api.types.stacks import StackLock
from api.types.swarm import Driver, GlobalService, Mount, ServiceMode, VolumeOptions
from api.types.volumelocations import DataLocation
from api.types.volumeorders import VolumeReport
from api.types.volumepeers import QueryResult, Snapshot, VolumeInfo
from api.types.volumeviews import BackupBody
from base.clock import NS
from cli.swarm.common.compose import contains_home
from cli.swarm.deploy.plan import withdrawals
from cli.swarm.site.files import refuse_backed_up_key
from daemon.access.stack.routes import RULES
from daemon.features.volumes import inplace, listing, snapshotchoice
from daemon.features.volumes.api import VolumeApi
from manager.data.failedbackups import describe_skipped, without_failed
from manager.labels import backuppolicy
from manager.labels.volumelabels import backup_policy
from manager.site import coverage
from manager.site.report import report, site_problems
from manager.site.snapshots import SiteSnapshot, choose_snapshot
from manager.volumes import backups, defaultbackups, problems, repositorychecks, requests, siterequests
from tests.unit.manager import make
from tests.unit.manager.test_site import FRESH, SETTINGS, named, view_of

HOUR = 3600 * NS
NIGHT = int(datetime(2027, 1, 15, 3, tzinfo=UTC).timestamp()) * NS
SITE = replace(FRESH, settings=replace(SETTINGS, keep={"daily": 14}), taken_at=NIGHT)
DATA = Mount(type="volume", source="data", target="/data")
UPLOADS = Mount(type="bind", source="/home/shop/uploads", target="/uploads")
WAITING = BackupStatus(since=NIGHT - HOUR, started_at=NIGHT - HOUR)
OWN = {"shoal.backup": "@yearly", "shoal.backup.repository": "/own", "shoal.backup.secret": "backup"}


def node(level=LEVEL, state=NodeState.READY):
    return replace(make.node("a"), description=NodeDescription(level=level), status=NodeStatus(state=state))


def deployed(name="db", labels=None, mounts=(DATA,), status=WAITING):
    service = named(name, {DEPLOYED_BY: "shoal", STACK_LABEL: "shop"} | (labels or {}), mounts)
    record = DataRecord(project_paths=[UPLOADS.source])
    return replace(service, data=record, slots={1: SlotStatus(home="a", backup=status)})


def planned(service, *more, now=NIGHT, site=SITE, host=None, **options):
    view = view_of(site, host or node(), service, *more)
    return backups.plan_backups(view, service, now, lambda: "run", **options)[0]


def starts(service, *more, **options):
    status = planned(service, *more, **options).slots[1].backup
    return status is not None and bool(status.run_id)


def reported(service, node_id, result, now, host=None):
    return backups.apply_report(view_of(SITE, host or node(), service), service, node_id, result, now)


def orders(service, *more, site=SITE):
    return [order for _, order in backups.serialize_orders(view_of(site, node(), service, *more), [service], NIGHT)]


def order_of(service, *more, site=SITE):
    (order,) = orders(planned(service, *more, site=site), *more, site=site)
    return order


def test_the_default_has_all_data():
    with_options = VolumeOptions(driver_config=Driver(name="local", options={"o": "bind", "device": "/srv/x"}))
    mounts = [
        DATA,
        UPLOADS,
        Mount(type="volume", source="cache", target="/cache"),
        Mount(type="volume", source="seed", target="/seed", read_only=True),
        Mount(type="volume", source="device", target="/device", volume_options=with_options),
        Mount(type="bind", source="/srv/media", target="/media"),
        Mount(type="bind", source="/var/log/app", target="/logs"),
    ]
    order = order_of(deployed(labels={"shoal.disposable": "/cache"}, mounts=mounts))
    assert list(order.paths.values()) == ["/srv/x", "/srv/media"]
    assert (order.volumes, list(order.binds.values())) == (["data"], [UPLOADS.source])
    assert (order.is_default, order.keep, order.max_freeze_ns) == (True, {"daily": 14}, 30 * NS)


def test_other_services_have_no_default():
    service = deployed()
    on_each_node = replace(service, spec=replace(service.spec, mode=ServiceMode(global_=GlobalService())))
    for other in (named("db", mounts=[DATA]), deployed(labels={"shoal.disposable": "true"}), on_each_node):
        assert backuppolicy.policy_of(view_of(SITE), other) is None
    assert backuppolicy.policy_of(view_of(), service) is None
    assert backuppolicy.policy_of(view_of(SITE), service).is_default


def test_a_label_has_its_own_settings_and_leaves_no_data_out():
    order = order_of(deployed(labels={"shoal.backup": "@hourly"}, mounts=[DATA, UPLOADS]))
    assert (order.is_default, order.keep, order.max_freeze_ns) == (False, {}, 30 * NS)
    assert (order.volumes, list(order.paths.values())) == (["data"], [UPLOADS.source])


def test_the_labels_that_the_hint_names_lift_the_limits_for_a_path():
    labels = {"shoal.backup": "@hourly", "shoal.backup.binds": "/uploads"}
    assert not order_of(deployed(labels=labels, mounts=[UPLOADS])).has_strict_limits
    assert all(label in DATA_HINT for label in labels)


def test_the_default_leaves_a_volume_to_the_label_of_another_service():
    labelled = deployed("main", OWN)
    assert not starts(deployed(), labelled)
    assert starts(deployed(), replace(labelled, slots={1: SlotStatus(home="b")})), "that is another volume"


def test_they_run_one_after_another_from_three_o_clock():
    assert not starts(deployed(), now=NIGHT - NS)
    assert starts(deployed())
    assert not starts(deployed(), is_busy=True)
    own_volumes = deployed(mounts=[replace(DATA, source="data-{{.Task.Slot}}")])
    both = planned(replace(own_volumes, slots=dict.fromkeys((1, 2), own_volumes.slots[1])))
    assert [slot.backup.run_id for slot in both.slots.values()] == ["run", ""]


def test_the_next_one_begins_while_a_small_one_waits_for_restic():
    def keeps_waiting(**status):
        return defaultbackups.keeps_others_waiting(deployed(status=replace(WAITING, run_id="run", **status)))

    assert keeps_waiting(total_bytes=4096)
    assert keeps_waiting(total_bytes=1 << 30, copied_at=NIGHT)
    assert not keeps_waiting(total_bytes=4096, copied_at=NIGHT)


def test_they_wait_for_a_restore_and_for_a_node_that_is_down():
    assert not starts(deployed(), SiteRestore(snapshot="s", rehearsal=False, held=["db"]))
    assert planned(deployed(), host=node(state=NodeState.DOWN)).slots[1].backup.error == ""


def test_they_give_way_to_a_deployment():
    lock = StackLock(id="shop", token="t", expires_at=NIGHT + HOUR, revision=2)
    assert not starts(deployed(), lock)
    assert starts(deployed(), replace(lock, id="other"))
    running = planned(deployed())
    assert not orders(running, lock)
    copied = replace(running.slots[1].backup, copied_at=NIGHT)
    assert orders(deployed(status=copied), lock), "the freeze is over"


def fail(service, now, **report):
    return reported(planned(service, now=now), "a", VolumeReport(id="run", error="no", **report), now)


def test_a_failure_before_the_copy_is_repeated_after_ten_minutes():
    assert starts(fail(deployed(), NIGHT), now=NIGHT + HOUR // 6)


def test_a_refused_backup_is_tried_twice_more_an_hour_apart_each_night():
    service = deployed()
    for night in (NIGHT, NIGHT + 24 * HOUR):
        for now in (night, night + HOUR, night + 2 * HOUR):
            assert not starts(service, now=now - NS)
            assert starts(service, now=now)
            service = fail(service, now, has_copied=True)


def back_up(service, now, lacking):
    result = VolumeReport(id="run", done=True, snapshot="s", taken_at=now, left_out=list(lacking), lacking=lacking)
    return reported(planned(service, now=now), "a", result, now)


LACKING = {bind_name(UPLOADS.target): "its file server does not respond"}


@pytest.mark.parametrize("labels", [{}, {"shoal.backup": "0 3 * * *"}], ids=["default", "label"])
def test_a_backup_that_lacks_data_is_tried_twice_more_each_night(labels):
    service = deployed(labels=labels, mounts=[DATA, UPLOADS])
    for night in (NIGHT, NIGHT + 24 * HOUR):
        for now in (night, night + HOUR, night + 2 * HOUR):
            assert not starts(service, now=now - NS)
            assert starts(service, now=now)
            service = back_up(service, now, LACKING)


def test_a_backup_is_not_repeated_once_it_has_all_data_or_if_that_would_displace_snapshots():
    service = back_up(deployed(mounts=[DATA, UPLOADS]), NIGHT, LACKING)
    assert not starts(back_up(service, NIGHT + HOUR, {}), now=NIGHT + 23 * HOUR)
    counting = replace(SITE, settings=replace(SETTINGS, keep={"last": 3}))
    assert not starts(service, now=NIGHT + 23 * HOUR, site=counting)


def test_a_freeze_that_has_timed_out_waits_for_the_next_night():
    failed = fail(deployed(), NIGHT, has_copied=True, freeze_timed_out=True)
    assert not starts(failed, now=NIGHT + 24 * HOUR - NS)
    assert starts(failed, now=NIGHT + 24 * HOUR)


RECENT = BackupStatus(started_at=NIGHT, snapshot="s", taken_at=NIGHT, volumes=["data"])
REQUESTED = replace(SITE, requested_at=NIGHT + NS, includes_labels=True)
YEARLY = {"shoal.backup": "@yearly"}


@pytest.mark.parametrize("removed_at", [0, 1], ids=["running", "at scale 0"])
@pytest.mark.parametrize("labels", [{}, YEARLY], ids=["default", "label"])
def test_a_request_gets_a_new_snapshot_of_all_data(labels, removed_at):
    def state(service):
        found = report(view_of(REQUESTED, node(), service), NIGHT + HOUR)
        return found.pending_data, [*found.earlier_data]

    service = replace(deployed(labels=labels), slots={1: SlotStatus(home="a", backup=RECENT, removed_at=removed_at)})
    assert state(service) == (["db.1"], ["db"])
    service = planned(service, now=NIGHT + 2 * NS, site=REQUESTED)
    assert state(service) == (["db.1"], []), "no backup has begun"
    service = reported(service, "a", VolumeReport(id="run", done=True, snapshot="new"), NIGHT + 3 * NS)
    assert state(service) == ([], [])
    assert not starts(service, now=NIGHT + HOUR, site=REQUESTED)


def test_a_run_that_began_before_the_request_does_not_answer_it():
    service = planned(planned(deployed()), now=NIGHT + 2 * NS, site=REQUESTED)
    service = reported(service, "a", VolumeReport(id="run", done=True, snapshot="s"), NIGHT + 3 * NS)
    assert siterequests.list_pending(view_of(REQUESTED, node(), service), REQUESTED) == ["db.1"], "it counts as done"
    assert starts(service, now=NIGHT + 4 * NS, site=REQUESTED)


def test_a_request_from_before_the_upgrade_freezes_no_service_with_the_label():
    site = replace(REQUESTED, includes_labels=False)
    assert not starts(deployed(labels=YEARLY, status=RECENT), now=NIGHT + HOUR, site=site)


@pytest.mark.parametrize("labels", [{}, YEARLY], ids=["default", "label"])
@pytest.mark.parametrize("result", [{"snapshot": "last", "done": True}, {"error": "no space"}], ids=["made", "failed"])
def test_the_report_has_the_backup_of_a_stop(labels, result):
    def state(service):
        (backup,) = report(view_of(SITE, node(), service, deployed("other", mounts=[UPLOADS]))).stop_backups
        assert (backup.slot, backup.stopped) == ("db.1", ["db"])
        return backup.pending, backup.error or backup.snapshot

    service = replace(deployed(labels=labels, status=RECENT), stopped_at=NIGHT + NS)
    assert state(service) == (True, ""), "an earlier snapshot counts"
    service = planned(service, now=NIGHT + 2 * NS)
    assert state(service) == (True, "")
    ended = reported(service, "a", VolumeReport(id="run", **result), NIGHT + 3 * NS)
    assert state(ended) == (False, result.get("error") or "last")


def test_the_start_of_one_user_repeats_the_backup_for_another_that_stays_stopped():
    running = replace(RECENT, run_id="first", node_id="a", served_stop=NIGHT + 2 * NS, owes_snapshot=True)
    service = planned(replace(deployed(status=running), stopped_at=NIGHT + NS), now=NIGHT + 3 * NS)
    (backup,) = report(view_of(SITE, node(), service)).stop_backups
    assert (backup.pending, service.slots[1].backup.run_id) == (True, "run")


def test_a_request_ends_with_its_snapshot_whatever_the_retention_and_later_runs_do():
    service = planned(deployed(labels=YEARLY, status=RECENT), now=NIGHT + 2 * NS, site=REQUESTED)
    result = VolumeReport(id="run", snapshot="new", error="old snapshots were not removed")
    service = reported(service, "a", result, NIGHT + 3 * NS)
    later = planned(service, now=NIGHT + HOUR, site=REQUESTED)
    assert later.slots[1].backup.run_id
    for found in (report(view_of(REQUESTED, node(), state), NIGHT + HOUR) for state in (service, later)):
        assert (found.pending_data, found.data_error) == ([], "")


def test_a_replicated_service_without_a_serving_member_fails_the_sites_backup():
    service = planned(deployed(labels=YEARLY | {"shoal.volumes": "replicated"}, status=None), site=REQUESTED)
    assert "db.1: no member serves" in report(view_of(REQUESTED, node(), service), NIGHT + HOUR).data_error


def test_a_backup_whose_node_goes_down_during_the_copy_is_tried_again():
    copying = replace(RECENT, run_id="first", node_id="a", total_bytes=1)
    failed = planned(deployed(status=copying), host=node(state=NodeState.DOWN))
    assert starts(failed, now=NIGHT + HOUR)


def test_failed_and_overdue_data_is_one_fault():
    failed = deployed(status=replace(WAITING, error="no space"))
    view = view_of(SITE, node(), failed, deployed("queue", mounts=[replace(DATA, source="jobs")]))
    (fault,) = site_problems(view, NIGHT + 13 * HOUR)
    assert fault.why == "db.1: no space; queue.1: its backup is overdue"
    assert not list(site_problems(view_of(SITE, node(), deployed()), NIGHT + HOUR))


@pytest.mark.parametrize("labels", [{}, {"shoal.backup": "@hourly", "shoal.backup.keep": "last=1"}])
def test_no_snapshot_is_removed_after_a_failed_check_of_the_site(labels):
    assert order_of(deployed(labels=labels)).keep
    assert order_of(deployed(labels=labels), site=replace(SITE, check_error="damaged")).keep == {}


def test_a_stacks_certificate_reaches_no_repository():
    reaching = ("/swarm/site", "/swarm/volumes/backup", "/swarm/volumes/snapshots", "/swarm/volumes/restore")
    assert [route for route in RULES if route.split()[1].startswith(reaching)] == [
        "GET /swarm/site",
        "POST /swarm/volumes/backup",
    ]


def requested(service, *, host=None, **options):
    view = view_of(SITE, host or node(), service)
    return requests.with_backup(view, "db", 0, NIGHT + HOUR, lambda: "run", **options)


def test_what_a_certificate_can_cause_is_no_scheduled_snapshot():
    def is_extra(service, now=NIGHT + HOUR):
        (order,) = orders(planned(service, now=now))
        return order.is_extra

    by_certificate = requested(deployed(status=RECENT), by_certificate=True)
    assert is_extra(by_certificate), "the certificate's backup"
    assert is_extra(replace(deployed(status=RECENT), stopped_at=NIGHT + NS)), "the backup of a stop"
    failed = reported(by_certificate, "a", VolumeReport(id="run", error="a task has ended"), NIGHT + HOUR)
    assert is_extra(failed, NIGHT + 2 * HOUR), "its retry"

    assert not is_extra(failed, NIGHT + 24 * HOUR)
    assert not is_extra(requested(failed))
    made = reported(by_certificate, "a", VolumeReport(id="run", snapshot="s", done=True), NIGHT + HOUR)
    assert not is_extra(made, NIGHT + 24 * HOUR)


def test_a_node_of_the_last_release_makes_no_backup_for_a_certificate():
    assert requested(deployed(status=RECENT), host=node(OLDEST_LEVEL)).slots[1].backup.run_id
    with pytest.raises(Conflict, match="runs an older release"):
        requested(deployed(status=RECENT), host=node(OLDEST_LEVEL), by_certificate=True)


def with_own_repository(name, **status):
    status = {"since": NIGHT, "snapshot": "s", "repository": "/own", "repository_id": "own"} | status
    return deployed(name, OWN, status=BackupStatus(**status))


def check_time(service, *more):
    view = view_of(node(), service, *more)
    return repositorychecks.check_time(view, service, 1, service.slots[1].backup, backup_policy(OWN))


def test_one_user_of_an_own_repository_checks_it_weekly():
    first, second = with_own_repository("a"), with_own_repository("b")
    assert check_time(first, second) == NIGHT + 7 * 24 * HOUR
    assert check_time(second, first) is None
    assert check_time(with_own_repository("b", repository_id="other"), first)


def test_damage_lasts_until_a_check_of_the_same_share_passes():
    service, other = with_own_repository("a"), with_own_repository("b")
    results = [{"error": "rot", "damaged": True}, {"error": "timeout"}, {"done": True}]
    seen = []
    for result in results:
        status = replace(service.slots[1].backup, run_id="run", node_id="a", checking=True)
        service = reported(deployed("a", OWN, status=status), "a", VolumeReport(id="run", **result), NIGHT)
        damage = repositorychecks.describe_damage(view_of(service, other), other.slots[1].backup)
        seen.append(("restic repair index" in damage, service.slots[1].backup.checked_shares))
    assert seen == [(True, 0), (True, 0), (False, 1)]


def test_no_restore_chooses_a_damaged_snapshot():
    good = Snapshot(id="good", name="db.1", time=1, volumes=["data"])
    damaged, body = replace(good, id="damaged", time=2, failed=True, damaged=True), BackupBody(name="db")
    assert snapshotchoice.choose(None, [good, damaged], body, "a") == good
    assert without_failed([damaged]) == []
    with pytest.raises(Conflict, match="shoal volume backups lists"):
        snapshotchoice.choose(None, [damaged], body, "a")
    with pytest.raises(Conflict, match="pass --snapshot good"):
        snapshotchoice.choose(None, [replace(good, owner="earlier"), damaged], body, "a")
    assert describe_skipped([good, damaged], good) == "db.1 has a newer snapshot, but a check has found it damaged"
    assert snapshotchoice.choose(None, [damaged], replace(body, snapshot="damaged"), "a") == damaged


def test_a_damaged_replica_does_not_give_way_to_another():
    other = Snapshot(id="other", name="db.2", time=1, volumes=["data"])
    damaged = replace(other, id="damaged", name="db.1", failed=True, damaged=True)
    with pytest.raises(InvalidArgument, match="choose one with --slot"):
        snapshotchoice.choose(None, [other, damaged], BackupBody(name="db"), "a")


def test_no_restore_chooses_a_damaged_state():
    failed = SiteSnapshot(id="failed", time=1, owner="o", key="k", failed=True)
    damaged = failed._replace(id="damaged", time=2, damaged=True)
    assert choose_snapshot([failed, damaged], "k") == failed
    assert choose_snapshot([damaged], "k", "damaged") == damaged
    with pytest.raises(InvalidArgument, match="damage in all backups"):
        choose_snapshot([damaged], "k")


@pytest.mark.parametrize("newest", ["a", "b"])
def test_a_shared_directory_comes_from_its_newest_snapshot(newest):
    made = Snapshot(id="", name="", time=0, volumes=[bind_name("/uploads")], owner="o")
    listed = {name: [replace(made, id=name, name=f"{name}.1", time=1 + (name == newest))] for name in "ab"}
    (piece,) = coverage.assess_data(view_of(*(deployed(name, mounts=[UPLOADS]) for name in "ab")), listed, ["o"])
    assert piece.source.snapshot.id == newest


@pytest.mark.parametrize(
    ("home", "path", "is_restored"), [("a", UPLOADS.source, True), ("b", UPLOADS.source, False), ("a", "/srv", False)]
)
def test_a_directory_comes_from_the_snapshot_of_a_removed_service_that_had_it(home, path, is_restored):
    record = DataRecord(mounts=[RecordedMount(target=UPLOADS.target, place=path)])
    removed = DataLocation(id="r", stack="shop", name="web", node_id=home, removed=record)
    made = Snapshot(id="s", name="web.1", time=1, volumes=[bind_name(UPLOADS.target)], owner="o")
    (piece,) = coverage.assess_data(view_of(deployed("site", mounts=[UPLOADS]), removed), {"site": [made]}, ["o"])
    assert (piece.source is not None) == is_restored


def test_a_dropped_labels_repository_counts_until_the_site_has_a_snapshot():
    def find(**status):
        service = replace(deployed(status=BackupStatus(**status)), previous_spec=deployed(labels=OWN).spec)
        return backups.last_repository_of(view_of(SITE, service), service).location

    with pytest.raises(InvalidArgument, match="secret backup"):  # that of the own repository
        find()
    assert find(snapshot="s", repository_id=SETTINGS.repository_id) == SETTINGS.location


def test_data_at_scale_zero_is_still_backed_up():
    status = replace(WAITING, snapshot="s", taken_at=NIGHT - HOUR)
    assert starts(replace(deployed(), slots={1: SlotStatus(home="a", backup=status, removed_at=1)}))


def test_shared_data_belongs_to_its_oldest_service():
    first = deployed("web")
    second = replace(deployed("jobs", mounts=[DATA, UPLOADS]), meta=Meta(created_at=first.meta.created_at + 1))
    assert order_of(first, second).volumes == ["data"]
    order = order_of(second, first)
    assert (order.volumes, list(order.binds.values())) == ([], [UPLOADS.source])


def test_a_freeze_that_timed_out_is_remembered_until_a_snapshot_or_a_request():
    def after(service, **result):
        ended = reported(service, "a", VolumeReport(id="run", has_copied=True, **result), NIGHT)
        return ended, planned(ended, now=NIGHT + 48 * HOUR)

    failed, running = after(planned(deployed()), error="timeout", freeze_timed_out=True)
    assert orders(running)[0].freeze_timed_out
    assert after(running, error="not frozen")[0].slots[1].backup.freeze_timed_out
    assert not after(running, snapshot="s", done=True)[0].slots[1].backup.freeze_timed_out
    assert not order_of(failed, site=replace(SITE, requested_at=NIGHT)).freeze_timed_out
    asked = requests.with_backup(view_of(SITE, node(), failed), "db", 0, NIGHT, lambda: "run")
    assert not orders(asked)[0].freeze_timed_out


def test_a_directory_is_not_restored_below_a_running_task():
    service, paths = deployed(mounts=[UPLOADS]), {"up": UPLOADS.source}
    task = Task(id="t", service_id="db", node_id="a", spec=make.template(), status=TaskStatus(state=TaskState.RUNNING))
    inplace.check(view_of(service, task), "db", "b", paths, [], [])
    with pytest.raises(Conflict, match="Scale it to 0"):
        inplace.check(view_of(service, task), "db", "a", paths, [], [])


class ApiWithFilledPaths(VolumeApi):
    """Of a manager whose node has files at every path, and a snapshot of the service's paths."""

    def __init__(self, service):
        super().__init__(None, None, None)
        self._view, self._paths = view_of(SITE, node(), service), backuppolicy.bind_sources(service, 1)

    async def _store_view(self):
        return self._view

    async def _query_node(self, view, node_id, query):
        snapshot = Snapshot(id="s", name="db.1", time=NIGHT, volumes=list(self._paths))
        return QueryResult(snapshots=[snapshot], volumes=[VolumeInfo(name=path, driver="bind") for path in query.paths])


async def test_a_label_does_not_change_where_a_path_is_restored_unless_it_lists_the_path():
    body, labels = BackupBody(name="db", replace=True, snapshot="s"), {"shoal.backup": "@daily"}
    for service in (deployed(mounts=[UPLOADS]), deployed(labels=labels, mounts=[UPLOADS])):
        with pytest.raises(Conflict, match="has files, which a restore never replaces"):
            await ApiWithFilledPaths(service).plan_restore(body)
    listed = deployed(labels=labels | {"shoal.backup.binds": "/uploads"}, mounts=[UPLOADS])
    plan = await ApiWithFilledPaths(listed).plan_restore(body)
    assert (plan.replaced, len(plan.created)) == ([], 1)


def test_the_key_stays_out_of_the_backups(tmp_path, monkeypatch):
    directories = report(view_of(deployed(mounts=[UPLOADS]))).directories
    refuse_backed_up_key(tmp_path / "site.key", directories)
    (tmp_path / "link").symlink_to(UPLOADS.source)
    with pytest.raises(InvalidArgument, match="would enter the repository"):
        refuse_backed_up_key(tmp_path / "link/site.key", directories)
    monkeypatch.setenv("HOME", "/home/ann")
    assert [contains_home(path) for path in ("/home", "/home/ann", "/home/ann/shop")] == [True, True, False]


def test_a_new_disposable_label_takes_backups_away():
    def lost(before, after):
        specs = [deployed(labels=labels, mounts=[DATA, UPLOADS]).spec for labels in (before, after)]
        return [gone.subject for gone in withdrawals.find_disposed({"db": specs[0]}, specs[1:], [])]

    assert lost({"shoal.disposable": "/data"}, {"shoal.disposable": "true"}) == ["/uploads of db"]
    assert lost({}, {"shoal.disposable": "/data"}) == ["/data of db"]
    assert lost(OWN, OWN | {"shoal.disposable": "true"}) == ["/uploads of db"], "the label keeps its volumes"
    assert lost({}, {}) == []


def test_a_label_that_has_failed_fails_the_sites_backup():
    def error(**status):
        service = deployed(labels={"shoal.backup": "@daily"}, status=replace(WAITING, **status))
        return report(view_of(SITE, node(), service), NIGHT).data_error

    assert error(error="no space") == error(error="no space", snapshot="s", owes_snapshot=True) == "db.1: no space"
    assert error() == ""


def test_one_snapshot_in_the_sites_repository_outranks_a_dropped_label():
    status = BackupStatus(snapshot="s", repository_id=SETTINGS.repository_id)
    slots = {1: SlotStatus(home="a", backup=status), 2: SlotStatus(home="b", backup=WAITING)}
    service = replace(deployed(), slots=slots, previous_spec=deployed(labels=OWN).spec)
    assert backups.last_repository_of(view_of(SITE, service), service).location == SETTINGS.location


def test_a_backup_and_a_restore_name_the_owner_of_shared_data():
    first = deployed("web")
    second, third = (
        replace(deployed(name, mounts=mounts), meta=Meta(created_at=first.meta.created_at + age))
        for name, mounts, age in (("jobs", [DATA, UPLOADS], 1), ("mail", [DATA], 2))
    )
    view, body = view_of(SITE, node(), first, second, third), BackupBody(name="jobs", replace=True)
    with pytest.raises(Conflict, match="data is in the backups of web"):
        requests.with_backup(view, "mail", 0, NIGHT, lambda: "run")
    with pytest.raises(Conflict, match="data is in the backups of web"):
        snapshotchoice.refuse_shared(view, second, body)
    snapshotchoice.refuse_shared(view, second, replace(body, snapshot="s"))
    snapshotchoice.refuse_shared(view, second, replace(body, volumes=[bind_name("/uploads")]))
    snapshotchoice.refuse_shared(view, first, replace(body, name="web"))
    rows = listing.list_volumes(view, {})
    shared = {slot: backup.shared for row in rows for slot, backup in row.backups.items()}
    assert (shared["web.1"], shared["jobs.1"]) == ("", "data is in the backups of web")


@pytest.mark.parametrize(("error", "hint"), [("not enough disk space on node a", "free disk"), ("403", "shoal volume")])
def test_the_hint_for_a_full_disk_says_to_free_space(error, hint):
    service = deployed(labels={"shoal.backup": "@daily"}, status=replace(WAITING, error=error))
    (fault,) = problems.find_volume_problems(view_of(SITE, node(), service), service, NIGHT)
    assert fault.hint.startswith(hint)
