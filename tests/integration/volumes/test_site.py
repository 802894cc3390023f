"""The site's backup and restore with the real restic, between swarms in this process. Their containers are fakes."""

import asyncio
import contextlib
import json
import os
import shutil
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from api.errors import Conflict, Forbidden, InvalidArgument, NotFound, Unavailable, Upstream
from api.rules.volumes.volumenames import bind_name
from api.types.access import ClientBody
from api.types.alerts import ReceiverBody, SettingsBody
from api.types.datarecords import DataRecord
from api.types.labels import DEPLOYED_BY
from api.types.labelstate import BackupStatus
from api.types.objects import NodeState, Service, Task, TaskState
from api.types.secret import DependencySpec
from api.types.site import SiteForgetBody, SiteRestoreBody, SiteSettingsBody, SiteSource
from api.types.swarm import GlobalService, Mount, PinnedImage, ReplicatedService, RestartPolicy, ServiceMode
from api.types.volumepeers import Snapshot
from api.types.volumeviews import BackupBody
from base.supervise import run_alongside
from cli.swarm.access.context import new_key
from daemon.features.volumes.api import VolumeApi
from daemon.site import restore as restore_module
from daemon.site.api import SiteApi
from daemon.site.backups import SiteBackups, run_while_leading
from daemon.site.host import Host
from daemon.site.repository import SiteRepository
from daemon.site.volumes import SiteVolumes
from manager import operations as ops
from manager.site.report import site_problems
from manager.store.transitions import Component
from manager.volumes.backups import plan_backups, repository_of
from tests.integration.volumes.copies import node_in, volume
from tests.integration.volumes.test_backups import damage, location, lock, order, plain_restic, template
from tests.unit.manager.alerts.test_alert_delivery import alerts, break_service, hook
from tests.unit.manager.swarm import CLOCK, Swarm, service_spec
from worker.volumes.restic import Damaged, Restic

__all__ = ["hook", "location", "template"]

pytestmark = pytest.mark.root
CREDENTIALS, KEY = b"RESTIC_PASSWORD=secret", b"k" * 40


async def no_build(image):
    raise Unavailable("no node has a copy")


class Site:
    """A swarm whose managers run the site's backup. The first one has real volumes."""

    def __init__(self, swarm, node):
        self.swarm, self.node = swarm, node
        self.control, self.store = swarm.first.control(), swarm.control_store()

    def host(self, member):
        return Host(member.directory, SimpleNamespace(index=SimpleNamespace(images={})), no_build)

    def api(self, member=None):
        member = member or self.swarm.first
        volumes = VolumeApi(self.node, SimpleNamespace(identity=member.identity), lambda: member.manager)
        return SiteApi(member.manager, self.host(member), volumes, asyncio.Lock())

    async def lead(self, member):
        while True:
            await run_while_leading(member.manager, self.host(member))
            await asyncio.sleep(0.05)

    async def set(self, location, **more):
        fields = {"repository": str(location), "credentials": CREDENTIALS, "key": KEY}
        await self.api().configure(SiteSettingsBody(**fields | more))
        return await self.backed_up()

    async def back_up(self, check=False):
        await self.api().back_up(check=check)
        return await self.backed_up()

    async def backed_up(self):
        async def has_ended():
            return not (await self.api().report()).pending

        await self.swarm.until(has_ended)
        return await self.api().report()

    async def restore(self, location, **more):
        fields = {"repository": str(location), "credentials": CREDENTIALS, "key": KEY}
        return await self.api().restore(SiteRestoreBody(**fields | more))

    def service(self, name):
        return self.store.view().service_named(name)

    def slots(self, name):
        return self.service(name).slots.values()

    def problems(self):
        return [problem.what for problem in site_problems(self.store.view(), CLOCK.now_ns())]

    async def add_database(self, name="db", labels=None):
        spec = service_spec(name, mounts=[Mount(type="volume", source=f"{name}_data", target="/data")])
        await self.control.create_service(replace(spec, labels=labels or {}))
        await self.swarm.until_running(name, 1)
        await self.swarm.until(lambda: any(slot.home for slot in self.store.view().service_named(name).slots.values()))

    async def waits(self, name):
        """The reason why the service's task has no node."""

        def reasons():
            view = self.store.view()
            tasks = view.tasks_of_service(view.service_named(name).id)
            assert all(task.status.state < TaskState.ASSIGNED for task in tasks)
            return [task.status.err for task in tasks if task.status.err]

        await self.swarm.until(reasons)
        return reasons()[0]


@pytest.fixture
async def sites(tmp_path):
    async with contextlib.AsyncExitStack() as stack:

        async def new(name):
            (directory := tmp_path / name).mkdir()
            swarm = await stack.enter_async_context(Swarm(directory))
            await swarm.until_state(swarm.first, NodeState.READY)
            site = Site(swarm, await stack.enter_async_context(node_in(directory)))
            await stack.enter_async_context(run_alongside(site.lead(swarm.first)))
            return site

        yield new


def listed(location, *words):
    return json.loads(plain_restic(location, "snapshots", "--json", *words))


async def test_each_wrong_input_has_its_own_error_and_changes_nothing(sites, location, tmp_path):
    old, new = await sites("old"), await sites("new")
    with pytest.raises(Upstream, match="wrong password"):
        await old.set(location, credentials=b"RESTIC_PASSWORD=other")
    with pytest.raises(InvalidArgument, match="must not be a part of the credentials"):
        await old.set(location, credentials=CREDENTIALS + KEY)
    with pytest.raises(InvalidArgument, match="has a user or password") as caught:
        await old.set("s3:https://ann:hunter2@host/bucket")
    assert "hunter2" not in caught.value.message
    with pytest.raises(InvalidArgument, match="shoal site set"):
        await old.add_database(labels={"shoal.backup": "@daily"})
    assert old.store.view().site_backup() is None

    await old.set(location)
    (empty := tmp_path / "empty").mkdir()
    with pytest.raises(InvalidArgument, match="there is no repository"):
        await new.restore(empty)
    with pytest.raises(Upstream, match="wrong password"):
        await new.restore(location, credentials=b"RESTIC_PASSWORD=other")
    with pytest.raises(InvalidArgument, match="the key fits none"):
        await new.restore(location, key=b"x" * 40)
    with pytest.raises(Conflict, match="already has services or a site backup"):
        await old.restore(location)
    assert (await new.restore(location, dry_run=True)).snapshot.swarm == old.store.view().cluster().id
    assert new.store.view().site_restore() is None
    assert not list(empty.iterdir())


async def test_a_repository_that_has_gone_is_a_fault_and_is_not_created_again(sites, location):
    site = await sites("site")
    await site.set(location)
    shutil.rmtree(location)
    location.mkdir()
    assert "the site's repository is missing" in (await site.back_up()).error
    assert site.problems() == ["The backup of the site failed"]
    with pytest.raises(Conflict, match="--new-repository"):
        await site.set(location)
    assert not list(location.iterdir())
    assert not (await site.set(location, new_repository=True)).error
    assert site.problems() == []


async def test_retention_spares_volumes_and_other_swarms(sites, location):
    site, other = await sites("site"), await sites("other")
    ((await volume(site.node)) / "file").write_text("rows")
    owner = site.store.view().cluster().id
    await site.node.backups.run(order(location, name="site", owner=owner))
    foreign = (await other.set(location, key=b"o" * 40)).snapshot
    await site.set(location, keep="last=1")
    last = (await site.back_up(check=True)).snapshot
    await site.node.backups.run(order(location, name="site", owner=owner, keep={"last": 1}))
    assert {snapshot["short_id"] for snapshot in listed(location, "--tag=shoal-site")} == {foreign, last}
    assert len(listed(location, "--tag=shoal")) == 1
    assert len(await site.api().snapshots(SiteSource())) == 2


async def test_a_check_that_cannot_read_the_state_is_a_fault_and_removes_nothing(sites, location, monkeypatch):
    site = await sites("site")
    await site.set(location, keep="last=1")
    save = SiteRepository.save

    async def save_damaged(repository, directory, *facts):
        (directory / "state").write_bytes((directory / "state").read_bytes()[:-1])
        return await save(repository, directory, *facts)

    monkeypatch.setattr(SiteRepository, "save", save_damaged)
    assert "does not open" in (await site.back_up(check=True)).check_error
    assert site.problems() == ["The site's backup cannot be read"]
    assert len(listed(location)) == 2


async def test_a_backup_to_a_repository_that_has_lost_a_data_file_fails_and_removes_nothing(sites, location):
    site = await sites("site")
    await site.set(location, keep="last=1")
    min(location.glob("data/*/*")).unlink()
    assert "is marked as failed: the repository is damaged" in (await site.back_up()).error
    assert [snapshot.failed for snapshot in await site.api().snapshots(SiteSource())] == [False, True]
    assert len(listed(location, "--tag=shoal-site")) == 1, "retention must not count the failed one"


async def test_a_build_that_no_node_has_is_a_fault_of_the_backup_and_of_the_restore(sites, location):
    old, new = await sites("old"), await sites("new")
    spec = service_spec()
    template = replace(spec.task_template, pinned_image=PinnedImage(id=f"sha256:{'a' * 64}"))
    await old.swarm.first.manager.execute(ops.CreateService(spec=replace(spec, task_template=template)))
    assert (await old.set(location)).missing_builds == ["web"]
    assert old.problems() == ["The backup of the site lacks the build of web"]
    assert "lacks its build" in (await new.restore(location)).blocked["web"]


async def test_the_next_leader_repeats_a_backup_and_includes_a_change_made_meanwhile(sites, location, monkeypatch):
    site, began, save = await sites("site"), asyncio.Event(), SiteRepository.save
    second = await site.swarm.add_manager("m2")

    async def hang_once(repository, *arguments):
        if not began.is_set():
            began.set()
            await asyncio.Event().wait()
        return await save(repository, *arguments)

    monkeypatch.setattr(SiteRepository, "save", hang_once)
    async with run_alongside(site.lead(second)), run_alongside(site.set(location)) as setting:
        await began.wait()
        await site.control.create_service(service_spec())
        await site.swarm.first.manager.resign()
        report = await setting
    assert second.manager.raft.status().is_leader
    assert (report.error, site.store.view().site_backup().ready_at) == ("", 0)
    assert (await (await sites("new")).restore(location, dry_run=True)).services == ["web"]


async def test_an_interrupted_import_starts_nothing_and_is_finished_by_a_repetition(sites, location, monkeypatch):
    old, new = await sites("old"), await sites("new")
    await old.control.create_dependency("secret", DependencySpec(name="token", data=b"hunter2"))
    for name in ("a", "b", "c"):
        await old.control.create_service(service_spec(name))
    await old.swarm.first.manager.access.add(
        "ci", ClientBody(role="stack", stack="s", request=new_key()[1], address="m")
    )
    await old.set(location)
    manager = new.swarm.first.manager
    execute = manager.execute

    async def lose_the_connection(operation):
        if manager.store.view().service_named("a") is not None:
            raise Unavailable("the leader has changed")
        return await execute(operation)

    with monkeypatch.context() as patch:
        patch.setattr(restore_module, "ACTIONS_MAX", 1)
        patch.setattr(manager, "execute", lose_the_connection)
        with pytest.raises(Unavailable):
            await new.restore(location)
    assert "shoal site restore" in await new.waits("a")
    with pytest.raises(Conflict, match="interrupted"):
        await new.api().take_over()

    await old.control.create_service(service_spec("later"))
    await old.back_up()
    assert (await new.restore(location)).starting == ["a", "b", "c"], "a repetition keeps to its snapshot"
    for name in ("a", "b", "c"):
        await new.swarm.until_running(name, 1)
    view, before = new.store.view(), old.store.view()
    assert view.dependency_named("secret", "token").spec.data == b"hunter2"
    assert view.cluster().version_key == before.cluster().version_key
    assert view.confining_patterns("s") == {"s"}
    assert view.cluster().root_ca != before.cluster().root_ca
    await new.control.remove_service("b")
    await new.restore(location)
    assert [service.spec.name for service in new.store.view().all(Service)] == ["a", "c"]


async def test_no_service_starts_empty_while_its_repository_cannot_be_read(sites, location, tmp_path):
    old, new = await sites("old"), await sites("new")
    await old.control.create_dependency("secret", DependencySpec(name="backup", data=CREDENTIALS))
    own = {"shoal.backup.repository": str(tmp_path / "unmounted"), "shoal.backup.secret": "backup"}
    await old.add_database("db", {"shoal.backup": "@yearly", **own})
    await old.add_database("cache")
    assert (await old.set(location)).unprotected == ["cache", "db"]

    result = await new.restore(location)
    assert "--allow-empty-volumes" in result.blocked["cache"]
    for name in ("db", "cache"):
        assert "shoal site restore" in await new.waits(name)
    result = await new.restore(location, allow_empty_volumes=True)
    assert list(result.blocked) == ["db"]
    assert "unmounted does not exist" in result.blocked["db"]
    await new.swarm.until_running("cache", 1)
    assert "shoal site restore" in await new.waits("db")
    assert (await new.api().report()).held == ["db"]


async def test_a_rehearsal_sends_and_writes_nothing_until_it_takes_over(sites, location, hook):
    old, new = await sites("old"), await sites("new")
    await old.set(location)
    await old.add_database(labels={"shoal.backup": "@yearly"})
    with pytest.raises(Conflict, match="the backups of db use the site's repository"):
        await old.api().turn_off()
    await alerts(old.swarm.first).add("chat", ReceiverBody(url=hook.url("chat")))
    await alerts(old.swarm.first).update(SettingsBody(delay_seconds=1, heartbeat_url=hook.url("beat")))
    await old.back_up()
    await old.swarm.owner.close()
    hook.requests.clear()
    snapshots = listed(location)

    await new.restore(location, allow_empty_volumes=True)
    await break_service(new.swarm.first)
    # A receiver of the old swarm would have had this fault within its delay.
    await new.swarm.until(lambda: any(problem.name == "web" for problem in new.swarm.first.manager.problems()))
    await asyncio.sleep(3)
    view = new.store.view()
    restic = Restic(repository_of(view, view.service_named("db")), location.with_name("cache"))
    like = Snapshot(id="", name="db.1", time=0, volumes=[])
    for writing in (restic.check(), restic.create(), restic.forget(like, {"last": 1})):
        with pytest.raises(Forbidden, match="read-only"):
            await writing
    with pytest.raises(Conflict, match="is a rehearsal"):
        await new.set(location)
    with pytest.raises(Conflict, match="is a rehearsal"):
        await alerts(new.swarm.first).test("")
    assert (hook.requests, listed(location)) == ([], snapshots)

    await new.api().take_over()
    await new.swarm.until(lambda: {name for name, _, _ in hook.requests} == {"chat", "beat"})
    report = await new.backed_up()
    assert (await (await sites("third")).restore(location, dry_run=True)).snapshot.id == report.snapshot


async def test_a_copy_does_not_take_over_from_a_site_with_newer_backups(sites, location):
    old, new = await sites("old"), await sites("new")
    await old.set(location)
    await new.restore(location)
    ((await volume(old.node)) / "file").write_text("later rows")
    await old.node.backups.run(order(location, name="db.1", owner=old.store.view().cluster().id))
    with pytest.raises(Conflict, match="has made backups since"):
        await new.api().take_over()
    assert (await new.api().report()).rehearsal
    await new.api().take_over(force=True)
    assert not (await new.api().report()).rehearsal


async def test_a_global_service_and_one_at_scale_0_wait_for_their_data(sites, location):
    old, new = await sites("old"), await sites("new")
    database = service_spec("pg", mounts=[Mount(type="volume", source="pgdata", target="/data")])
    await old.control.create_service(replace(database, mode=ServiceMode(global_=GlobalService())))
    await old.swarm.until_running("pg", 1)
    uploads = Mount(type="bind", source="/srv/no-such-uploads", target="/uploads")
    await old.control.create_service(service_spec("files", 0, mounts=[uploads]))
    await old.set(location)
    blocked = (await new.restore(location)).blocked
    assert "pgdata" in blocked["pg"]
    assert uploads.source in blocked["files"]
    assert "shoal site restore" in await new.waits("pg")


async def test_a_rehearsal_does_not_run_a_new_scheduled_service(sites, location):
    old, new = await sites("old"), await sites("new")
    await old.set(location)
    await new.restore(location)
    spec = service_spec("mailing")
    once = replace(spec.task_template, restart_policy=RestartPolicy(condition="none"))
    await new.control.create_service(replace(spec, labels={"shoal.schedule": "0 3 * * *"}, task_template=once))
    await new.control.create_service(service_spec("later"))
    await new.swarm.until_running("later", 1)
    assert await new.control.list_tasks({"service": ["mailing"]}) == []


async def test_volumes_are_backed_up_again_when_the_repository_is_replaced(sites, location):
    site = await sites("site")
    await site.set(location)
    await site.add_database(labels={"shoal.backup": "@yearly"})
    view, now = site.store.view(), CLOCK.now_ns()
    service, repository_id = view.service_named("db"), view.site_backup().settings.repository_id

    def planned_with(known_id):
        status = BackupStatus(started_at=now, snapshot="1234", repository=str(location), repository_id=known_id)
        slots = {1: replace(service.slots[1], backup=status)}
        return plan_backups(view, replace(service, slots=slots), now, lambda: "run")[0].slots[1].backup

    assert (planned_with(repository_id).snapshot, planned_with(repository_id).started_at) == ("1234", now)
    lost = planned_with("of the lost repository")
    assert (lost.snapshot, lost.run_id) == ("", "run")


async def test_replicas_with_their_own_copies_need_their_nodes_or_are_scaled_away(sites, location):
    old, new = await sites("old"), await sites("new")
    await old.set(location)
    await old.swarm.add_worker("w1")
    spec = service_spec("files", 2, mounts=[Mount(type="volume", source="data", target="/data")])
    await old.control.create_service(replace(spec, labels={"shoal.backup": "@yearly"}))
    await old.swarm.until(lambda: len({slot.home for slot in old.slots("files")} - {""}) == 2)
    ((await volume(old.node)) / "file").write_text("rows")
    for slot in (1, 2):
        await old.node.backups.run(order(location, name=f"files.{slot}", owner=old.store.view().cluster().id))
    await old.back_up()

    async def planned_data():
        plan = await new.restore(location, dry_run=True)
        return sorted((row.services, row.state, "need 2 nodes" in row.message) for row in plan.data)

    assert await planned_data() == [(["files.1"], "restore", False), (["files.2"], "failed", True)]
    with pytest.MonkeyPatch.context() as patch:
        # These nodes run no transfers.
        patch.setattr(SiteVolumes, "restore", lambda volumes, allow_empty: asyncio.sleep(0))
        assert "shoal scale files=1" in (await new.restore(location)).blocked["files"]
    await new.swarm.until(lambda: len(new.store.view().tasks_of_service(new.service("files").id)) == 2)
    service = new.service("files")
    one = replace(service.spec, mode=service_spec(replicas=1).mode)
    await new.control.update_service(service.id, one, service.meta.version)
    await new.swarm.until(lambda: any(slot.removed_at for slot in new.slots("files")))
    assert [state for _, state, _ in await planned_data()] == ["restore"]


async def back_up_volume(site, location, content):
    """As the node does for the service `db`."""
    ((await volume(site.node, "db_data")) / "file").write_bytes(content)
    owner = site.store.view().cluster().id
    return (await site.node.backups.run(order(location, volumes=["db_data"], owner=owner))).snapshot


async def test_a_damaged_volume_is_a_fault_and_the_hint_leads_to_a_good_backup(sites, location, tmp_path):
    site, content = await sites("site"), os.urandom(300_000)
    await site.set(location)
    await back_up_volume(site, location, content)
    damage(location)
    await back_up_volume(site, location, content)
    assert not (await site.set(location)).check_error, "new settings must not hold up backups with a share"

    def make_check_due(batch):
        batch.put(replace(batch.view.site_backup(), checked_at=1, requested=batch.view.site_backup().requested + 1))

    for _ in range(4):
        await site.store.update(Component.MANAGER, make_check_due)
        if (report := await site.backed_up()).check_error:
            break
    assert "the repository is damaged" in report.check_error
    assert "the repository is damaged" in (await site.back_up(check=True)).check_error
    (problem,) = site_problems(site.store.view(), CLOCK.now_ns())
    assert (problem.what, problem.severity) == ("The site's repository is damaged", "fault")

    assert "shoal site set --repository NEW" in problem.hint
    (fresh := tmp_path / "fresh").mkdir()
    await site.set(fresh)
    assert plain_restic(fresh, "dump", await back_up_volume(site, fresh, content), "/db_data/file") == content
    assert site.problems() == []


async def test_a_replaced_swarm_stops_and_a_restore_does_not_hide_its_newer_data(sites, location, hook):
    old, new, third = await sites("old"), await sites("new"), await sites("third")
    await old.set(location)
    await old.add_database(labels={"shoal.backup": "@yearly"})
    state = (await old.back_up()).snapshot
    await new.restore(location, allow_empty_volumes=True)
    await alerts(old.swarm.first).add("chat", ReceiverBody(url=hook.url("chat")))
    await alerts(old.swarm.first).update(SettingsBody(delay_seconds=1))
    await new.api().take_over(force=True)
    taken = (await new.backed_up()).snapshot
    await back_up_volume(new, location, b"row 1")
    newest = await back_up_volume(old, location, b"row 1, row 2")

    assert (await old.back_up()).replaced_by == new.store.view().cluster().id
    await alerts(old.swarm.first).update(SettingsBody(heartbeat_url=hook.url("beat")))
    await old.swarm.until(lambda: hook.requests)
    assert "has taken the site over" in str(hook.requests[0])
    with pytest.raises(Conflict, match="claims the site back"):
        await old.back_up()

    with pytest.raises(InvalidArgument, match=f"newer data of volume db_data, in snapshot {newest}"):
        await third.restore(location, dry_run=True)
    assert newest in (await third.restore(location, dry_run=True, snapshot=taken)).notes[0]
    assert (await third.restore(location, dry_run=True, snapshot=state)).data[0].snapshot == newest
    assert [name for name, _, _ in hook.requests] == ["chat"]

    await old.api().take_over()
    claimed = await old.backed_up()
    await old.swarm.until(lambda: any(name == "beat" for name, _, _ in hook.requests))
    assert (await new.back_up()).replaced_by == old.store.view().cluster().id
    plan = await third.restore(location, dry_run=True)
    assert (plan.snapshot.id, plan.data[0].snapshot) == (claimed.snapshot, newest)
    assert "." not in plan.data[0].time, "the API has whole seconds"


async def test_an_old_swarm_is_forgotten_only_when_no_restore_needs_it(sites, location):
    old, new, other = await sites("old"), await sites("new"), await sites("other")
    old_id, new_id, other_id = (site.store.view().cluster().id for site in (old, new, other))
    await other.set(location, key=b"o" * 40)
    await old.set(location)
    await old.add_database(labels={"shoal.backup": "@yearly"})
    await old.back_up()
    await new.restore(location, allow_empty_volumes=True)
    await back_up_volume(old, location, b"row")
    only = await back_up_volume(old, location, b"rows")
    await new.api().take_over(force=True)
    await new.backed_up()
    await new.swarm.until_running("db", 1)
    for swarm in (new_id, other_id, ""):
        with pytest.raises(NotFound, match="no other swarm of this site"):
            await new.api().forget(SiteForgetBody(swarm=swarm))
    with pytest.raises(Conflict, match=r"needs a good backup|taken the site over"):
        await old.api().forget(SiteForgetBody(swarm=new_id))
    empty = await back_up_volume(new, location, b"")
    forgotten = await new.api().forget(SiteForgetBody(swarm=old_id))
    assert (forgotten.volumes, forgotten.kept) == (1, {only: ["db_data of db.1"]}), "db has started empty"

    def record(batch):
        service = batch.view.service_named("db")
        status = BackupStatus(started_at=batch.now, snapshot=empty, volumes=["db_data"])
        batch.put_state(replace(service, slots={1: replace(service.slots[1], backup=status)}))
        batch.put(replace(batch.view.site_restore(), restored={only: ["db_data"]}))

    await new.store.update(Component.MANAGER, record)
    assert (await new.api().forget(SiteForgetBody(swarm=old_id))).volumes == 1
    assert (await new.back_up()).unprotected == []
    plain_restic(location, "forget", empty)
    assert (await new.back_up()).unprotected == ["db"]
    owners = {tag for snapshot in listed(location) for tag in snapshot["tags"] if tag.startswith("owner=")}
    assert owners == {f"owner={new_id}", f"owner={other_id}"}
    source = SiteSource(repository=str(location), credentials=CREDENTIALS, key=KEY)
    rows = await (await sites("empty")).api().snapshots(source)
    assert {(row.swarm, row.restored_from, row.term, row.services) for row in rows} == {(new_id, old_id, 1, 1)}


@pytest.mark.parametrize("leaves_by", ["off", "set"])
async def test_a_replaced_swarm_may_leave_the_repository(sites, location, tmp_path, leaves_by):
    old, new = await sites("old"), await sites("new")
    await old.set(location)
    await new.restore(location)
    await new.api().take_over()
    await new.backed_up()
    assert (await old.back_up()).replaced_by
    if leaves_by == "off":
        await old.api().turn_off()
    else:
        assert (await old.set(location)).replaced_by, "new credentials do not claim the site back"
        (other := tmp_path / "other").mkdir()
        assert (await old.set(other)).snapshot
    assert old.store.view().is_site


async def test_the_only_backup_of_a_directory_is_neither_hidden_nor_forgotten(sites, location, tmp_path):
    old, new, third = await sites("old"), await sites("new"), await sites("third")
    old_id, name = old.store.view().cluster().id, bind_name("/uploads")
    await old.set(location)
    spec = service_spec("db", mounts=[Mount(type="bind", source=str(tmp_path / "uploads"), target="/uploads")])
    await old.control.create_service(
        replace(spec, labels={"shoal.backup": "@yearly", "shoal.backup.binds": "/uploads"})
    )
    await old.swarm.until_running("db", 1)
    await old.swarm.until(lambda: any(slot.home for slot in old.slots("db")))
    ((await volume(old.node, name)) / "file").write_text("the only copy")
    await old.node.backups.run(order(location, volumes=[name], owner=old_id))
    state = (await old.back_up()).snapshot
    await new.restore(location)
    await new.api().take_over(force=True)
    await new.backed_up()
    with pytest.raises(Conflict, match="the restore of db is not complete"):
        await new.api().forget(SiteForgetBody(swarm=old_id))
    await new.swarm.first.manager.execute(ops.ReleaseRestoredService(service_id=new.service("db").id, nodes={}))
    plan = await new.api().forget(SiteForgetBody(swarm=old_id, dry_run=True))
    assert (plan.volumes, list(plan.kept.values())) == (0, [[f"{name} of db.1"]])

    assert not (await third.restore(location, dry_run=True, snapshot=state)).notes
    await old.node.backups.run(order(location, volumes=[name], owner=new.store.view().cluster().id))
    assert "newer data of directory" in (await third.restore(location, dry_run=True, snapshot=state)).notes[0]


async def test_a_backup_that_waits_for_a_lock_says_so(sites, location, template):
    site = await sites("site")
    await site.set(location)
    lock(location, template[1], exclusive=True)
    await site.api().back_up(check=False)
    await site.swarm.until(lambda: site.problems() == ["The backup of the site waits"])
    assert "PID 4711 on dead-host" in (await site.api().report()).waiting


async def add_writer(site, name, path):
    """A deployed service with a directory of its project."""
    spec = service_spec(name, mounts=[Mount(type="bind", source=str(path), target="/files")])
    await site.control.create_service(replace(spec, labels={DEPLOYED_BY: "shoal"}))
    await site.swarm.until_running(name, 1)

    def record(batch):
        service = batch.view.service_named(name)
        data = replace(service.data or DataRecord(), project_paths=[str(path)])
        batch.put_state(replace(service, data=data))

    await site.swarm.first.manager.store.update(Component.MANAGER, record)
    await site.swarm.until(lambda: any(slot.home for slot in site.slots(name)))


async def back_up_directory(site, location, name, path):
    owner, binds = site.store.view().cluster().id, {bind_name("/files"): str(path)}
    return (
        await site.node.backups.run(order(location, name=f"{name}.1", volumes=[], binds=binds, owner=owner))
    ).snapshot


async def test_a_checkout_holds_its_service_and_an_inner_directory_gets_its_own_snapshot(sites, location, tmp_path):
    old, new, outer = await sites("old"), await sites("new"), tmp_path / "shop/data"
    (inner := outer / "db").mkdir(parents=True)
    await old.set(location)
    for name, path in (("web", outer), ("db", inner)):
        await add_writer(old, name, path)
        (inner / "rows").write_text(f"at the backup of {name}")
        await back_up_directory(old, location, name, path)
    await old.back_up()
    shutil.rmtree(outer)
    outer.mkdir()
    (outer / "tracked").write_text("of a checkout")

    rows = (await new.restore(location)).data
    assert [row.state for row in rows] == ["failed", "failed"]
    assert "Move the directory aside" in rows[0].message
    assert len(new.store.view().site_restore().held) == 2
    shutil.rmtree(outer)
    await new.restore(location)
    assert (inner / "rows").read_text() == "at the backup of db"
    assert not new.store.view().site_restore().held


async def test_at_scale_zero_a_restore_releases_a_service_without_starting_it(sites, location, tmp_path):
    old, new, path = await sites("old"), await sites("new"), tmp_path / "uploads"
    path.mkdir()
    (path / "photo").write_text("older")
    await old.set(location)
    await add_writer(old, "web", path)
    await back_up_directory(old, location, "web", path)
    await old.back_up()
    path.rename(tmp_path / "lost")
    path.mkdir()
    (path / "photo").write_text("newer")
    assert "shoal scale SERVICE=0" in (await new.restore(location)).data[0].message

    service = new.service("web")
    stopped = replace(service.spec, mode=replace(service.spec.mode, replicated=ReplicatedService(replicas=0)))
    await new.control.update_service(service.id, stopped, service.meta.version)
    path.rename(tmp_path / "mine")
    await new.restore(location)
    assert not new.store.view().site_restore().held
    assert new.service("web").spec.mode.replicated.replicas == 0
    assert not any(task.status.container_id for task in new.store.view().all(Task))


async def test_replace_restores_a_projects_directory_only_to_a_path_without_data(sites, location, tmp_path):
    site = await sites("site")
    (path := tmp_path / "uploads").mkdir()
    (path / "photo").write_text("data")
    await site.set(location)
    await add_writer(site, "web", path)
    await back_up_directory(site, location, "web", path)
    volumes, body = site.api()._volumes, BackupBody(name="web", replace=True)
    with pytest.raises(Conflict, match="copy them from there"):
        await volumes.restore(body)
    shutil.rmtree(path)
    service = site.service("web")
    stopped = replace(service.spec, mode=replace(service.spec.mode, replicated=ReplicatedService(replicas=0)))
    await site.control.update_service(service.id, stopped, service.meta.version)
    await site.swarm.until(lambda: all(task.status.state > TaskState.RUNNING for task in site.store.view().all(Task)))
    path.mkdir()
    (path / ".gitkeep").touch()
    restored = await volumes.restore(body)
    assert (restored.volumes, restored.set_aside) == ([str(path)], [str(*tmp_path.glob("uploads.old-*"))])
    assert (path / "photo").read_text() == "data"


async def test_damage_marks_states_and_makes_no_backup_of_a_volume_due(sites, location):
    site = await sites("site")
    await site.set(location)
    await add_writer(site, "web", path := location.parent / "uploads")
    path.mkdir()
    (path / "photo").write_text("data")
    made = await back_up_directory(site, location, "web", path)

    def record(batch):
        service = batch.view.service_named("web")
        status = BackupStatus(snapshot=made, started_at=batch.now, served_request=batch.view.site_backup().requested_at)
        batch.put_state(replace(service, slots={1: replace(service.slots[1], backup=status)}))

    await site.swarm.first.manager.store.update(Component.MANAGER, record)
    repository = SiteRepository(order(location).repository, location.parent / "cache")
    for index in (location / "index").iterdir():
        for pack in json.loads(plain_restic(location, "cat", "index", index.name))["packs"]:
            if pack["blobs"][0]["type"] == "data":
                file = location / "data" / pack["id"][:2] / pack["id"]
                content = file.read_bytes()
                file.write_bytes(bytes([content[0] ^ 1]) + content[1:])
    with pytest.raises(Damaged):
        await repository.check((1, 1))
    assert (await repository.site_snapshots())[0].damaged
    assert [snapshot.damaged for snapshot in await repository.snapshots()] == [True]
    backups = SiteBackups(site.swarm.first.manager.store, site.host(site.swarm.first), asyncio.Event())
    await backups._list_and_drop_lost(repository, site.store.view().site_backup())
    assert site.service("web").slots[1].backup.snapshot == made
    await backups._list_and_drop_lost(repository, site.store.view().site_backup(), is_repaired=True)
    assert site.service("web").slots[1].backup.snapshot != made
