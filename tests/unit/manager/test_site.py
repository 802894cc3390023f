"""The decisions of the site's backup and restore."""

import argparse

import pytest
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, NotFound, NotSupported, Unavailable, Upstream
from api.rules.wording import protection
from api.server.access.fields import FIELDS
from api.types.labelstate import BackupStatus, CanaryStatus, ScheduleStatus, SlotStatus
from api.types.levels import OLDEST_LEVEL, Need
from api.types.objects import Cluster, NodeStatus, SwarmNetwork, TaskState
from api.types.site import SiteBackup, SiteRestore, SiteSettings
from api.types.stacks import StackLock
from api.types.swarm import GlobalService, Mount, NetworkSpec, RestartPolicy, ServiceMode
from api.types.volumeidentity import Member, VolumeIdentity
from api.types.volumeorders import Repository
from api.types.volumepeers import Snapshot
from api.types.volumesets import VolumeSet
from base.clock import NS, SystemClock
from cli.swarm.site.backup import back_up
from daemon.site import state
from manager.cron import runs
from manager.cron import schedule as cron
from manager.isolation import begin_trials, check_rehearsal, end_trials, is_isolated, isolate_task
from manager.labels import disposable
from manager.scheduler import restoring
from manager.site import contents, data, objects, outlook, schedule, snapshots, successors
from manager.site.report import report, site_problems
from manager.site.schedule import DAY_NS, Changes, RunResult
from manager.site.snapshots import SiteSnapshot
from manager.site.successors import Successors
from manager.store.memory import Memory
from manager.store.store import Store
from manager.store.tables import TABLE_OF
from manager.store.view import View
from manager.volumes import backups
from tests.unit.manager import make
from worker.volumes import programs
from worker.volumes.restic import Damaged, Restic

NOW = 100 * DAY_NS
SETTINGS = SiteSettings(location="/backups", credentials=b"RESTIC_PASSWORD=hunter2", repository_id="r", key=b"k" * 32)
FRESH = SiteBackup(settings=SETTINGS, since=1, taken_at=NOW, checked_at=NOW, digest="d")
DB = Member(service="db", slot=1)


def view_of(*items):
    memory = Memory()
    for item in items:
        memory.rows[TABLE_OF[type(item)].name].put(item)
    return View(memory)


def named(name, labels=None, mounts=(), home="", **template):
    task = make.template(**template)
    task = replace(task, container_spec=replace(task.container_spec, mounts=list(mounts)))
    service = make.service(task=task, slots={1: SlotStatus(home=home)} if home else {})
    return replace(service, id=name, spec=replace(service.spec, name=name, labels=labels or {}))


def database(home="a", **more):
    return named("db", {"shoal.backup": "@daily"}, [Mount(type="volume", source="data", target="/data")], home, **more)


def test_a_backup_follows_a_deployment_when_it_has_ended_and_not_later_than_five_minutes():
    changes = schedule.record_digest(Changes(), FRESH, "other", NOW)
    deploying = view_of(StackLock(id="shop", token="t", expires_at=NOW + DAY_NS))
    assert not schedule.is_due(view_of(), FRESH, changes, NOW + 5 * NS)
    assert schedule.is_due(view_of(), FRESH, changes, NOW + 10 * NS)
    assert not schedule.is_due(deploying, FRESH, changes, NOW + 200 * NS)
    assert schedule.is_due(
        deploying, FRESH, schedule.record_digest(changes, FRESH, "third", NOW + 299 * NS), NOW + 300 * NS
    )


@pytest.mark.parametrize(("now", "due"), [(NOW + DAY_NS - NS, False), (NOW + DAY_NS, True), (NOW - 2 * DAY_NS, True)])
def test_a_backup_is_daily_also_after_a_wrong_clock(now, due):
    assert schedule.is_due(view_of(), FRESH, Changes(), now) is due


def test_a_run_with_the_old_key_does_not_count_for_the_new_one():
    changed = replace(FRESH, settings=replace(SETTINGS, key=b"n" * 32), requested=1, ready_at=NOW)
    after = schedule.record_run_result(changed, FRESH, RunResult(snapshot="old", taken_at=NOW), NOW)
    assert not after.snapshot
    assert schedule.is_due(view_of(), after, Changes(), NOW)


def test_a_check_that_is_requested_during_another_one_stays_due():
    result = RunResult(snapshot="new", taken_at=NOW, checked=True)
    assert not schedule.is_check_due(schedule.record_run_result(FRESH, FRESH, result, NOW), NOW)
    requested = replace(FRESH, requested=FRESH.requested + 1, checked_at=0)
    assert schedule.is_check_due(schedule.record_run_result(requested, FRESH, result, NOW), NOW)


def test_a_late_backup_is_a_fault():
    assert not list(site_problems(view_of(FRESH), NOW + DAY_NS))
    (problem,) = site_problems(view_of(FRESH), NOW + DAY_NS + 3601 * NS)
    assert (problem.what, problem.severity) == ("The backup of the site is overdue", "fault")


def test_a_service_that_has_the_label_is_not_told_to_add_it():
    cache = named("cache", mounts=database().spec.task_template.container_spec.mounts)
    assert list(protection.find_warnings(report(view_of(FRESH, database(), cache)))) == [
        (
            "the data of cache has no backup (volume data)",
            "add the label shoal.backup=@daily. If it may be lost, add the label shoal.disposable=/data",
            ["cache"],
        ),
        ("the data of db has no recorded backup yet (volume data)", "shoal volume backup db makes it now", ["db"]),
    ]


@pytest.mark.parametrize(("home", "more", "unprotected"), [("a", [], []), ("b", [], ["web"]), ("a", ["own"], ["web"])])
def test_a_volume_that_another_service_backs_up_is_protected(home, more, unprotected):
    slot = SlotStatus(home="a", backup=BackupStatus(snapshot="s", volumes=["data"]))
    mounts = [Mount(type="volume", source=name, target=f"/{name}") for name in ("data", *more)]
    services = replace(database(), slots={1: slot}), named("web", mounts=mounts, home=home)
    assert report(view_of(FRESH, *services)).unprotected == unprotected


def test_scheduled_runs_cause_no_backups_and_a_new_image_does():
    service = named("report", {"shoal.schedule": "* * * * *"})
    template = service.spec.task_template
    ran = replace(service, spec=replace(service.spec, task_template=replace(template, force_update=7)))
    assert contents.compute_digest(view_of(ran)) == contents.compute_digest(view_of(service))
    assert contents.compute_digest(
        view_of(named("report", service.spec.labels, image="new"))
    ) != contents.compute_digest(view_of(ran))


def test_the_site_and_the_volumes_take_turns_at_the_repository():
    def turns(volume_ready_at, site_ready_at):
        status = BackupStatus(run_id="run", node_id="a", copied_at=volume_ready_at, repository="/backups")
        service = replace(database(), slots={1: SlotStatus(home="a", backup=status)})
        site = replace(FRESH, ready_at=site_ready_at)
        view = view_of(make.node("a"), service, site)
        ((_, order),) = backups.serialize_orders(view, [service], NOW)
        assert (order.repository.credentials, order.repository_id) == (SETTINGS.credentials, "r")
        return not order.wait, backups.is_turn_of_site(view, site)

    assert turns(1, 2) == turns(2, 2) == (True, False)
    assert turns(2, 1) == turns(0, 1) == (False, True)


@pytest.mark.parametrize("home", ["a", ""])
def test_a_volume_backup_whose_node_is_gone_does_not_hold_up_the_site(home):
    status = BackupStatus(run_id="run", node_id="a", started_at=1, copied_at=1, repository="/backups")
    service = replace(database(), slots={1: SlotStatus(home=home, backup=status)})
    site = replace(FRESH, ready_at=2)
    assert not backups.is_turn_of_site(view_of(service, site), site)
    service, _ = backups.plan_backups(view_of(service, site), backups.following_moves(service, lambda: "new"), NOW, str)
    assert backups.is_turn_of_site(view_of(service, site), site)
    assert service.slots[1].backup.error


def test_the_wait_for_a_backup_has_a_time_limit():
    class Manager:
        def request(self, *words, **query):
            pass

        def get(self, path, kind):
            return kind(repository="/backups", pending=True)

    with pytest.raises(Unavailable, match="continues in the background"):
        back_up(Manager(), argparse.Namespace(check=False, timeout=-1))


def test_repository_location_and_error_details_are_masked_for_readers():
    masks = FIELDS["site.SiteReport"].special
    assert "ann" not in masks["Repository"]("sftp:ann@host:/backups")
    for field in ("Error", "CheckError"):
        assert "AKIA" not in masks[field]("restic backup failed: Fatal: the key AKIA123 is unknown")
    assert "hunter2" not in repr(FRESH)


def test_the_key_chooses_among_the_sites_of_a_repository():
    old, other = SiteSnapshot("1", 1, "old", "key"), SiteSnapshot("2", 5, "other", "foreign")
    successor = SiteSnapshot("3", 3, "new", "key", ("old",))
    assert snapshots.choose_snapshot([old, successor, other], "key") == successor
    assert snapshots.choose_snapshot([old, successor, other], "key", "1") == old
    with pytest.raises(NotFound):
        snapshots.choose_snapshot([], "key")
    with pytest.raises(InvalidArgument, match="another key"):
        snapshots.choose_snapshot([old, other], "key", "2")
    with pytest.raises(InvalidArgument, match="newer backups with another key"):
        snapshots.choose_snapshot([old, SiteSnapshot("4", 2, "old", "rotated")], "key")
    # The old swarm went on after a copy had taken over, or another swarm has the same key.
    for rival in (SiteSnapshot("5", 4, "old", "key"), SiteSnapshot("6", 4, "stranger", "key")):
        with pytest.raises(InvalidArgument, match="several swarms"):
            snapshots.choose_snapshot([old, successor, rival, successor._replace(id="7", time=6)], "key")


def test_a_failed_backup_of_the_site_is_chosen_only_by_its_id_or_if_its_swarm_has_no_other():
    good, failed = SiteSnapshot("1", 1, "old", "key"), SiteSnapshot("2", 2, "old", "key", failed=True)
    assert snapshots.choose_snapshot([good, failed], "key") == good
    assert snapshots.choose_snapshot([good, failed], "key", "2") == failed
    assert "--snapshot 2" in snapshots.describe_skipped([good, failed], good)[0]
    assert snapshots.describe_skipped([good, failed], failed) == []
    successor = SiteSnapshot("3", 3, "new", "key", ("old",), failed=True)
    assert snapshots.choose_snapshot([good, successor], "key") == successor


def test_a_failed_backup_is_no_reason_to_forget_a_good_one():
    good = Snapshot(id="good", name="db.1", time=1, volumes=["data"], owner="old")
    failed, own = replace(good, id="failed", failed=True), replace(good, id="own", owner="new", failed=True)
    assert "good" in snapshots.find_irreplaceable([good, failed, own], "old", "new", {"good": ["data"]})


def test_a_volume_comes_from_this_site_also_if_another_has_a_newer_snapshot_of_that_name():
    def snapshot(owner, time, name="db.1"):
        return Snapshot(id=f"{owner}{time}", name=name, time=time, volumes=["data"], owner=owner)

    renamed = VolumeSet(id="s", members=[Member(service="pg", slot=1), DB], volumes=["data"], node_id="a")
    old = view_of(database(), renamed)
    ((place, members),) = data.list_places(old).items()

    def source(*found):
        chosen = data.source_of(old, place, members, {"db": found}, ["own", "ancestor"])
        return chosen and chosen.snapshot.id

    assert source(snapshot("staging", 9)) is None
    assert source(snapshot("staging", 9), snapshot("ancestor", 1)) == "ancestor1"
    assert (
        source(snapshot("own", 2), snapshot("own", 3, "pg.1"), snapshot("ancestor", 8), snapshot("own", 9, "db.2"))
        == "own3"
    )


def test_a_surviving_volume_is_used_and_that_of_a_rehearsal_is_refused():
    identities = {"data": VolumeIdentity(created_ns=1)}
    original = VolumeSet(id="s", members=[DB], volumes=["data"], node_id="a", identities=identities)
    old, survivor = view_of(database(), original), replace(original, node_id="x")
    new = view_of(Cluster(id="new"), make.node("x"), survivor)
    data.check_survivors(old, new)
    assert [len(group) for group in objects.iter_restore_groups(old, new, Successors(old, new, {"a": "x"}), NOW)] == [1]
    rehearsed = replace(survivor, identities={"data": VolumeIdentity(created_ns=2)})
    with pytest.raises(Conflict, match="from a rehearsal"):
        data.check_survivors(old, view_of(make.node("x"), rehearsed))


def test_constraints_and_labels_follow_the_nodes():
    def at(node, address):
        return replace(node, status=NodeStatus(state=node.status.state, addr=address))

    labels = {"disk": "ssd", "shoal.ssh": "root@old", "public": "10.0.0.1"}
    old = view_of(at(make.node("a", labels=labels), "10.0.0.1"), make.node("m", role="manager"), database())
    new = view_of(make.node("x", role="manager"), at(make.node("y"), "10.1.0.1"))
    assert successors.choose_successors(old, new, {}) == {"a": "y", "m": "x"}
    assert successors.choose_successors(old, new, {"host-a": "host-x"})["a"] == "x"
    with pytest.raises(InvalidArgument, match="it has host-a, host-m"):
        successors.choose_successors(old, new, {"w9": "host-x"})
    pairs = Successors(old, new, {"a": "y", "m": "x"})
    assert pairs.labels() == {"y": {"disk": "ssd", "public": "10.1.0.1"}}
    texts = ["node.id==a", "node.hostname != HOST-M", "node.ip == 10.0.0.1", "node.labels.disk == ssd"]
    assert pairs.rewrite_constraints(texts) == ["node.id==y", "node.hostname!=host-x", "node.ip==10.1.0.1", texts[3]]
    assert Successors(old, new, {"a": "x", "m": "x"}).rewrite_constraints(["node.id!=a"]) == ["node.id!=a"]


def test_a_service_that_no_node_suits_blocks_those_that_wait_for_it():
    old = view_of(named("db", constraints=["node.role==manager"]), named("web", {"shoal.after": "db"}), named("cache"))
    new = view_of(make.node("x"))
    blocked, starting, _ = outlook.predict_restore(old, new, Successors(old, new, {}), {})
    assert blocked == {"db": "no node meets its constraints node.role==manager", "web": "it waits for db"}
    assert starting == ["cache"]


def test_a_rehearsal_starts_no_writer_on_shared_storage_and_no_swarm_cronjob():
    def hindrance(rehearsal, **template):
        view = view_of(SiteRestore(snapshot="s", rehearsal=rehearsal))
        return restoring.why_blocked(view, make.task(named("web", **template)))

    assert "shared storage" in hindrance(True, mounts=make.template(driver="nfs").container_spec.mounts)
    assert "no schedules" in hindrance(True, image="crazymax/swarm-cronjob")
    assert not hindrance(True, mounts=database().spec.task_template.container_spec.mounts)
    assert not hindrance(False, mounts=make.template(driver="nfs").container_spec.mounts)


def test_a_rehearsal_writes_only_to_the_directories_that_it_has_restored():
    paths = ["/mnt/nfs", "/srv/restored", "/run/docker.sock"]
    service = named("web", mounts=[Mount(type="bind", source=path, target=path) for path in paths])
    task = make.task(service)
    restore = SiteRestore(snapshot="s", isolated=[service.id], restored={"1": ["/srv/restored"]})
    container = isolate_task(view_of(restore), task).spec.container_spec
    assert [mount.source for mount in container.mounts if mount.read_only] == ["/mnt/nfs"]
    for ended in (replace(restore, rehearsal=False), replace(restore, isolated=[])):
        assert isolate_task(view_of(ended), task) == task


def test_a_directory_that_an_earlier_attempt_has_restored_is_writable():
    service = named("db", mounts=[Mount(type="bind", source="/srv/data", target="/data")])
    restore = SiteRestore(snapshot="s", isolated=["db"], own_directories=["/srv/data"])
    assert not isolate_task(view_of(restore), make.task(service)).spec.container_spec.mounts[0].read_only


def test_only_the_deployed_version_leaves_the_isolation_before_its_deployment_succeeds():
    site, own = (named("web", mounts=[Mount(type="bind", source=path, target="/data")]) for path in ("/nfs", "/own"))
    begun = begin_trials(view_of(site), SiteRestore(snapshot="s", isolated=["web"]), [own.spec])
    assert [is_isolated(view_of(begun), make.task(service)) for service in (site, own)] == [True, False]
    assert end_trials(begun, [own], has_succeeded=False) == SiteRestore(snapshot="s", isolated=["web"])
    assert end_trials(begun, [site], has_succeeded=True).isolated == ["web"]
    assert end_trials(begun, [own], has_succeeded=True) == SiteRestore(snapshot="s")


def test_a_rehearsal_that_would_not_be_isolated_is_refused():
    node, begun = make.node("a"), SiteRestore(snapshot="s", takes_over=True)
    with pytest.raises(Conflict, match="has begun with --take-over"):
        check_rehearsal(view_of(node, begun))
    check_rehearsal(view_of(node, replace(begun, takes_over=False)))


def test_a_restore_repeats_no_finished_job_and_promotes_no_canary():
    once = RestartPolicy(condition="none")
    jobs = [named(name, restart=once) for name in ("mailing", "migrate")]
    promoted = named("web", {"shoal.after": "migrate:completed", "shoal.canary": "1"}, image="good")
    web = replace(named("web", promoted.spec.labels, image="bad"), canary=CanaryStatus(promoted_spec=promoted.spec))
    network = SwarmNetwork(id="n", spec=NetworkSpec(name="back"), vni=4100)
    old = view_of(*jobs, *(make.task(job, state=TaskState.COMPLETE) for job in jobs), web, network)
    new = view_of(Cluster(id="new"), make.node("x"))
    found = {
        item.id: item
        for group in objects.iter_restore_groups(old, new, Successors(old, new, {}), NOW)
        for item in group
    }
    assert set(found) == {"n", "migrate", "web"}
    assert found["web"].spec.task_template.container_spec.image == "good"
    assert not found["n"].vni, "the new swarm's ingress network may have that ID"


def test_a_failed_job_is_left_out_and_a_crashed_server_is_not():
    once, limited = RestartPolicy(condition="none"), RestartPolicy(condition="on-failure", max_attempts=3)
    failed = [named("migrate", restart=once), named("api", restart=limited), database(restart=once)]
    failed.append(named("cache", mounts=[Mount(type="volume", source="cache", target="/data")], restart=once))
    retried, web = named("retried", restart=limited), named("web", {"shoal.after": "migrate:completed"})
    tasks = [make.task(service, state=TaskState.FAILED) for service in (*failed, retried)]
    services = *failed, retried, web
    old, new = view_of(*services, *tasks, make.task(retried, state=TaskState.COMPLETE)), view_of(make.node("x"))
    assert {service.id for service in contents.restored_services(old)} == {"api", "cache", "db", "web"}
    notes = " ".join(objects.describe_differences(old, new, Successors(old, new, {})))
    assert "migrate had failed, and is not restored" in notes
    assert "api had failed, and runs again" in notes
    assert "migrate, which had failed" in outlook.predict_restore(old, new, Successors(old, new, {}), {}).blocked["web"]
    assert contents.compute_digest(old) != contents.compute_digest(view_of(*services)), (
        "the end of a job causes a backup"
    )


def test_a_backup_has_the_level_that_its_data_needs(monkeypatch):
    def open_in_the_last_release():
        store = Store(SystemClock())
        saved = state.SiteState(level=state.level_of(view_of(database())), taken_at=NOW, store=store.snapshot())
        return state.decrypt_state(state.encrypt_state(saved, SETTINGS.key), SETTINGS.key, store.clock)[0]

    monkeypatch.setattr(state, "LEVEL", OLDEST_LEVEL)
    assert open_in_the_last_release().level == OLDEST_LEVEL
    monkeypatch.setattr(state, "highest_need", lambda view: Need(OLDEST_LEVEL + 1, "a new feature"))
    with pytest.raises(NotSupported, match="later release"):
        open_in_the_last_release()


def made(owner, time, term=None, *ancestors):
    return SiteSnapshot(f"{owner}{time}", time, owner, "key", ancestors, term)


def test_the_swarm_with_the_latest_term_is_the_site_whatever_the_clocks_say():
    listed = [made("b", 1, 1, "a"), made("a", 5, 0), made("stranger", 6, 9)]
    assert (snapshots.find_replacing_swarm(listed, "a", []), snapshots.find_replacing_swarm(listed, "b", ["a"])) == (
        "b",
        "",
    )
    assert snapshots.term_of(listed, "a", [], 0) == 0
    listed.append(made("a", 7, snapshots.next_term(listed, "a", [])))
    assert (snapshots.find_replacing_swarm(listed, "a", []), snapshots.find_replacing_swarm(listed, "b", ["a"])) == (
        "",
        "a",
    )
    assert snapshots.choose_snapshot([found for found in listed if found.owner != "stranger"], "key").id == "a7"


def test_of_two_copies_of_one_swarm_the_later_take_over_counts():
    listed = [made("a", 1, 0), made("b", 2, 1, "a"), made("c", 3, 1, "a"), made("b", 4, 1, "a")]
    assert [snapshots.find_replacing_swarm(listed, swarm, ["a"]) for swarm in "abc"] == ["c", "c", ""]


def test_a_copy_that_took_over_under_0_4_0_stops_the_site_only_if_it_still_makes_backups():
    listed = [made("a", 1), made("drill", 2, None, "a"), made("a", 3 * DAY_NS)]
    assert snapshots.find_replacing_swarm(listed, "a", []) == ""
    assert snapshots.find_replacing_swarm([*listed, made("drill", 3 * DAY_NS + 1, None, "a")], "a", []) == "drill"


@pytest.mark.parametrize("newest", [made("a", 4), made("a", 50 * DAY_NS, 0)], ids=["of 0.4.0", "in the future"])
def test_a_newer_snapshot_with_a_lower_term_does_not_lose_the_site(newest):
    listed = [made("a", 1, 0), made("b", 2, 1, "a"), made("a", 3, 2), newest]
    assert (snapshots.find_replacing_swarm(listed, "a", []), snapshots.find_replacing_swarm(listed, "b", ["a"])) == (
        "",
        "a",
    )
    assert snapshots.choose_snapshot(listed, "key") == newest


@pytest.mark.parametrize("own", [[], [made("b", 2, 1, "a")]], ids=["before its snapshot", "after it"])
def test_a_swarm_that_lost_power_during_its_take_over_yields_to_a_later_one(own):
    listed = [made("a", 1, 0), *own]
    assert snapshots.find_replacing_swarm(listed, "b", ["a"], claimed=1) == ""
    listed.append(made("c", 3, snapshots.next_term(listed, "c", ["a"]), "a"))
    assert snapshots.find_replacing_swarm(listed, "b", ["a"], claimed=1) == "c"
    assert snapshots.find_replacing_swarm(listed, "b", ["a"], claimed=snapshots.next_term(listed, "b", ["a"])) == ""


def test_the_checks_read_each_share_in_turn_and_repeat_one_that_has_failed():
    backup, read = FRESH, []
    for error in ("", "damaged", "", "", "", ""):
        number, shares = schedule.share_to_check(backup, packs=10)
        read.append(number)
        backup = schedule.record_run_result(
            backup, backup, RunResult(checked=True, shares=shares, check_error=error), NOW
        )
    assert read == [1, 2, 2, 3, 4, 1]


def test_a_large_repository_is_read_in_small_shares_within_the_same_four_weeks():
    _, shares = schedule.share_to_check(FRESH, packs=65536)
    assert shares == 65536 // schedule.SHARE_PACKS
    after = schedule.record_run_result(FRESH, FRESH, RunResult(checked=True, shares=shares), NOW)
    assert [schedule.is_check_due(after, NOW + 28 * DAY_NS // shares + more) for more in (-1, 0)] == [False, True]
    assert schedule.share_to_check(replace(FRESH, damaged=True), packs=65536) == (1, 4)


def test_no_share_is_read_after_a_restore_and_an_outage_does_not_repeat_a_whole_check():
    assert not schedule.reads_share(SiteBackup(settings=SETTINGS))
    assert schedule.reads_share(FRESH)
    asked, failed = replace(FRESH, check_all=True), RunResult(checked=True, shares=1, check_error="failed")
    assert schedule.share_to_check(schedule.record_run_result(asked, asked, failed, NOW), packs=10) == (1, 4)
    assert schedule.share_to_check(
        schedule.record_run_result(asked, asked, failed._replace(damaged=True), NOW), packs=10
    ) == (1, 1)


@pytest.mark.parametrize(
    ("reason", "error"),
    [
        ("pack 2ecb45d5 failed to download: StreamPack: unexpected HTTP response (503)", Upstream),
        ("Pack ID does not match, want 2ecb45d5, got 158f2393", Damaged),
        ("pack 2ecb45d5: does not exist", Damaged),
        ("pack 2ecb45d5: unexpected file size: got 1000, expected 300127", Damaged),
        ("error: load <snapshot/eedb3bb211>: invalid data returned", Damaged),
    ],
)
async def test_a_file_that_cannot_be_downloaded_is_no_damage(reason, error, tmp_path, monkeypatch):
    async def output(*words, **options):
        return 1, b"", f"{reason}\nFatal: repository contains errors"

    monkeypatch.setattr(programs, "require", lambda name: name)
    monkeypatch.setattr(programs, "output", output)
    with pytest.raises(Upstream) as caught:
        await Restic(Repository(location="/backups", credentials=SETTINGS.credentials), tmp_path).check((1, 4))
    assert caught.type is error


@pytest.mark.parametrize(("read_only", "unprotected"), [(True, []), (False, ["logs"])])
def test_a_read_only_bind_of_a_global_service_needs_no_backup(read_only, unprotected):
    service = named("logs", mounts=[Mount(type="bind", source="/srv/logs", target="/logs", read_only=read_only)])
    service = replace(service, spec=replace(service.spec, mode=ServiceMode(global_=GlobalService())))
    assert report(view_of(FRESH, service)).unprotected == unprotected


def test_data_is_disposable_only_if_all_its_services_say_so():
    def states(*values):
        mounts = database().spec.task_template.container_spec.mounts
        services = [named(f"s{n}", {"shoal.disposable": value}, mounts, "a") for n, value in enumerate(values)]
        return [row.state for row in report(view_of(FRESH, *services)).missing_data]

    assert states("true", "/logs, /data/") == ["disposable"]
    assert states("true", "/logs") == states("false") == ["no backup"]
    for value in ("yes", "", "data", "/data,"):
        with pytest.raises(InvalidArgument, match="paths in the container"):
            disposable.check({"shoal.disposable": value})


def test_a_hint_for_a_second_directory_keeps_the_first():
    mounts = [Mount(type="bind", source=f"/srv{path}", target=path) for path in ("/d", "/e")]
    service = named("files", {"shoal.backup": "@hourly", "shoal.backup.binds": "/d"}, mounts, "a")
    (_, hint, _), _ = protection.find_warnings(report(view_of(FRESH, service)))
    assert hint.startswith("set the label shoal.backup.binds=/d,/e.")


def test_a_forgotten_swarm_keeps_its_last_snapshot_of_all_that_was_not_restored_and_backed_up():
    def snapshot(id, name, volume, data=""):
        return Snapshot(id=id, name=name, time=0, volumes=[volume], owner=id[:3], data=data)

    listed = [
        snapshot("old-replaced", "db.1", "data", "earlier"),
        snapshot("old-older", "db.1", "data"),
        snapshot("old-restored", "db.1", "data"),
        snapshot("old-scaled-away", "db.2", "data"),
        snapshot("old-started-empty", "files.1", "files"),
        snapshot("old-not-backed-up", "mail.1", "mail"),
        snapshot("new-1", "db.1", "data"),
        snapshot("new-2", "files.1", "files"),
    ]
    assert snapshots.find_irreplaceable(
        listed, "old", "new", {"old-restored": ["data"], "old-not-backed-up": ["mail"]}
    ) == {
        "old-replaced": ["data of db.1"],
        "old-scaled-away": ["data of db.2"],
        "old-started-empty": ["files of files.1"],
        "old-not-backed-up": ["mail of mail.1"],
    }
    emptied = replace(snapshot("new-3", "db.1", "data"), files=0)
    assert "old-restored" in snapshots.find_irreplaceable([*listed, emptied], "old", "new", {"old-restored": ["data"]})


@pytest.mark.parametrize("removed_at", [0, 1], ids=["running", "at scale 0"])
def test_a_volume_whose_snapshot_is_lost_is_listed_and_backed_up_at_once(removed_at):
    status = BackupStatus(started_at=NOW, snapshot="s", volumes=["data"], repository="/backups", repository_id="r")
    service = replace(database(), slots={1: SlotStatus(home="a", removed_at=removed_at, backup=status)})

    def after_losing(snapshot):
        after = backups.without_snapshots(service, {snapshot})
        view = view_of(FRESH, make.node("a"), after)
        return report(view).unprotected, backups.plan_backups(view, after, NOW, lambda: "run")[0].slots[1].backup.run_id

    assert after_losing("earlier") == ([], "")
    assert after_losing("s") == (["db"], "run")


@pytest.mark.parametrize(("taken_over_s", "runs_now"), [(-10, True), (50, False)])
def test_a_take_over_makes_up_no_run_of_the_other_swarm(taken_over_s, runs_now):
    service = named("report", {"shoal.schedule": "* * * * *"}, restart=RestartPolicy(condition="none"))
    service = replace(service, schedule=ScheduleStatus(handled_until=NOW - 600 * NS))
    view = view_of(replace(FRESH, taken_over_at=NOW + taken_over_s * NS), service)
    after = runs.advance_schedule(view, service, cron.schedule_or_none(service.spec.labels), NOW + 52 * NS)
    assert (after.schedule.run is not None) is runs_now
