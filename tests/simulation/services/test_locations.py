"""Data has one place, whatever its service is called, and a new replica gets no other replica's volume."""

import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument
from api.rules.labels import httplabels
from api.rules.wording.descriptions import hide_quotation
from api.rules.wording.hints import hint_for_task
from api.types.labels import ANONYMOUS_LABEL
from api.types.secret import DependencySpec
from api.types.stacks import StackRevision
from api.types.swarm import BindOptions, Mount, VolumeOptions
from api.types.volumelocations import LOCATION_LABEL, DataLocation, Location, Locations
from api.types.volumeorders import TransferRequest
from api.types.volumepeers import VolumeInfo
from api.types.volumesets import TransferKind
from api.types.volumeviews import BackupBody, BackupView
from base.clock import NS
from cli.swarm import volumetext
from daemon.features.volumes import listing
from daemon.features.volumes.api import VolumeApi
from manager import operations as ops
from manager.data import locationrecords
from manager.migrations.store import migrate
from manager.updates.configrollout import ConfigRollout
from tests.simulation.services import test_volume_identity
from tests.simulation.services.scenarios import spec_of
from tests.simulation.services.specs import LOCAL, STACK, with_constraint, with_replicas
from tests.simulation.services.test_volume_identity import PINNED, STAY
from tests.simulation.services.test_volumes import BACKUP, MOVE, STANDBY, problems
from worker.exec.containerconfig import create_body

swarm = test_volume_identity.swarm
AT_DATA = STACK | {LOCATION_LABEL: "data"}
DIRECTORY = Mount(type="bind", source="/srv/app", target="/app")


def locate(swarm, node, name="data", **more):
    request = Locations(stack="app", locations=[Location(name=name, node_id=node, **more)])
    swarm.run(swarm.execute(ops.RecordLocations(request=request)))


def located(swarm):
    return [location.node_id for location in swarm.store.view().all(DataLocation)]


def reasons(swarm, name="web"):
    return " | ".join(task.status.err for task in swarm.tasks(name) if not task.node_id)


def rename(swarm, labels, **more):
    """From db, on n3, to web. Returns the set."""
    swarm.create(spec_of(labels, name="db", mount=LOCAL, constraint="node.id==n3"))
    swarm.update(with_constraint, "", name="db", wait_s=30)
    (before,) = swarm.sets()
    swarm.run(swarm.control.remove_service("db"))
    swarm.wait(5)
    swarm.create(spec_of(labels, mount=LOCAL, **more))
    return before


@PINNED
def test_a_renamed_service_keeps_its_node_and_its_set(swarm, labels):
    before = rename(swarm, labels)
    assert (swarm.nodes(), [volume_set.id for volume_set in swarm.sets()], problems(swarm)) == (["n3"], [before.id], "")


@PINNED
@pytest.mark.parametrize("mount", [None, replace(LOCAL, source="other")], ids=["no volume", "another volume"])
@pytest.mark.parametrize("replicas", [1, 0], ids=["running", "stopped"])
def test_a_rollback_returns_to_a_volume_that_the_update_had_dropped(swarm, labels, mount, replicas):
    swarm.create(spec_of(labels, mount=LOCAL, constraint="node.id==n3"))
    swarm.update(with_constraint, "", wait_s=30)
    swarm.update(with_replicas, replicas)
    swarm.deploy(spec_of(mount=mount, constraint="node.id==n1"), wait_s=60)
    assert swarm.nodes() == ["n1"]
    swarm.roll_back()
    swarm.update(with_replicas, 1)
    assert swarm.nodes() == ["n3"]
    assert [(volume_set.node_id, volume_set.volumes) for volume_set in swarm.sets()] == [("n3", ["data"])]
    assert swarm.service("web").slots[1].dropped_volumes == {}


def dropped(swarm, labels, sharer=None):
    """web has had its volume on n3, and runs on n1 without it. `sharer`: the labels of db, which keeps the volume."""
    swarm.create(spec_of(labels, mount=LOCAL, constraint="node.id==n3"))
    swarm.update(with_constraint, "", wait_s=30)
    if sharer is not None:
        swarm.create(spec_of(sharer, name="db", mount=LOCAL), wait_s=90)
    swarm.deploy(spec_of(constraint="node.id==n1"), wait_s=60)
    assert swarm.nodes() == ["n1"]


@PINNED
def test_a_dropped_volume_is_remembered_through_other_updates(swarm, labels):
    dropped(swarm, labels)
    swarm.update(with_label, "unrelated=x")
    swarm.deploy(spec_of(labels, mount=LOCAL), wait_s=60)
    assert swarm.nodes() == ["n3"]


def test_a_rollback_follows_a_dropped_volume_that_another_service_has_moved(swarm):
    dropped(swarm, MOVE, sharer=MOVE)
    swarm.update(with_constraint, "node.id==n2", name="db", wait_s=90)
    swarm.roll_back()
    assert (swarm.nodes(), swarm.nodes("db"), len(swarm.sets())) == (["n2"], ["n2"], 1)


@PINNED
def test_a_dropped_volume_that_was_removed_is_forgotten(swarm, labels):
    dropped(swarm, labels)
    swarm.disks["n3"].remove("data")
    swarm.drain("n3")
    swarm.roll_back()
    assert swarm.nodes() in (["n1"], ["n2"])


def test_a_task_without_the_volume_does_not_wait_for_its_move(swarm):
    swarm.create(spec_of(MOVE, mount=LOCAL, constraint="node.id==n3"), wait_s=30)
    swarm.deploy(spec_of(constraint="node.id==n1"), wait_s=60)
    swarm.roll_back()
    assert (swarm.nodes(), swarm.service("web").update_status.state) == (["n3"], "rollback_completed")


def test_a_rollback_follows_the_failover_of_a_dropped_volume(swarm):
    dropped(swarm, MOVE, sharer=STANDBY)
    swarm.lose_node("n3", power=True)
    swarm.wait(60)
    swarm.request("failover", "db")
    swarm.wait(60)
    swarm.roll_back()
    assert swarm.nodes() == swarm.nodes("db") != []


@pytest.mark.parametrize("found_on", ["n3", "n2"], ids=["same node", "copied by the user"])
def test_a_dropped_volume_is_used_at_its_location(swarm, found_on):
    locate(swarm, "n3")
    locate(swarm, "n1", "other")
    swarm.create(spec_of(STAY | AT_DATA, mount=LOCAL), wait_s=30)
    other = replace(LOCAL, source="other")
    at_other = STAY | STACK | {LOCATION_LABEL: "other"}
    swarm.deploy(spec_of(at_other, mount=other, constraint="node.id==n1"), wait_s=60)
    assert swarm.nodes() == ["n1"]
    locate(swarm, found_on, replaces="n3")
    swarm.roll_back()
    assert swarm.nodes() == [found_on]
    assert swarm.service("web").slots[1].dropped_volumes == {"other": "n1"}


def test_the_list_does_not_say_that_a_renamed_service_has_no_backups(swarm):
    rename(swarm, BACKUP)
    (row,) = listing.list_volumes(swarm.store.view(), {})
    assert row.owners == ["db.1", "web.1"]
    assert "none since rename" in volumetext.volume_table([replace(row, backup=BackupView())], 0)


def test_constraints_choose_another_node_than_that_of_a_removed_service(swarm):
    rename(swarm, STAY, constraint="node.id==n2")
    assert swarm.nodes() == ["n2"]


@pytest.mark.parametrize("labels", [MOVE, BACKUP, MOVE | AT_DATA], ids=["move", "backup", "with a location"])
def test_new_replicas_of_a_renamed_service_stay_off_its_volume(swarm, labels):
    locate(swarm, "n3")
    rename(swarm, labels)
    swarm.update(with_replicas, 4)
    assert sorted(swarm.nodes()) == ["n1", "n2", "n3"]
    assert "another replica has its data in volume data" in reasons(swarm)


def test_an_adopted_volume_stays_with_the_first_replica(swarm):
    adopted = replace(LOCAL, volume_options=VolumeOptions(labels={ANONYMOUS_LABEL: "/data"}))
    swarm.create(spec_of(STAY, mount=adopted, constraint="node.id==n1"))
    swarm.update(with_replicas, 3)
    assert swarm.nodes() == ["n1"]
    swarm.update(with_constraint, "")
    assert sorted(swarm.nodes()) == ["n1", "n2", "n3"]


def test_replicas_that_share_a_volume_may_become_more(swarm):
    swarm.create(spec_of(BACKUP, mount=LOCAL, replicas=2, constraint="node.id==n1"))
    swarm.update(with_replicas, 3)
    assert swarm.nodes() == ["n1"] * 3
    assert "replicas on one node write to the same files" in swarm.control.warnings(swarm.service("web").spec)[0]


def as_of_an_earlier_release(swarm, name="web"):
    service = swarm.service(name)
    slots = {number: replace(slot, upgraded=False, has_shared_node=False) for number, slot in service.slots.items()}
    swarm.write(lambda batch: batch.put(replace(service, slots=slots, data=None)))
    swarm.run(migrate(swarm.store))


def with_label(spec, text):
    name, _, value = text.partition("=")
    return replace(spec, labels=spec.labels | {name: value})


@pytest.mark.parametrize("labels", [BACKUP, MOVE, STAY | {"shoal.exclusive": "true"}], ids=["backup", "move", "lease"])
def test_replicas_that_must_stay_on_one_node_share_a_volume_only_as_the_hint_says(swarm, labels):
    locate(swarm, "n2", shared=True)
    swarm.create(spec_of(labels | AT_DATA, mount=LOCAL))
    swarm.update(with_replicas, 2)
    assert swarm.nodes() == ["n2"]
    label = re.search(r"docker service update --label-add (\S+) web", reasons(swarm)).group(1)
    swarm.update(with_label, label, wait_s=30)
    assert swarm.nodes() == ["n2", "n2"]


@pytest.mark.parametrize(("labels", "running"), [(BACKUP, 3), (MOVE, 1)], ids=["backup", "move"])
def test_a_service_of_an_earlier_release_shares_a_volume_that_is_only_backed_up(swarm, labels, running):
    locate(swarm, "n1", shared=True)
    swarm.create(spec_of(labels | AT_DATA, mount=LOCAL))
    as_of_an_earlier_release(swarm)
    swarm.update(with_replicas, 3)
    assert swarm.nodes() == ["n1"] * running
    expected = "or waits for one" if running == 1 else "replicas on one node write to the same files"
    assert expected in swarm.control.warnings(swarm.service("web").spec)[0]


def test_a_web_application_shares_a_volume_that_is_only_backed_up(swarm):
    swarm.create(spec_of(BACKUP, mount=LOCAL, constraint="node.id==n1"))
    service = swarm.service("web")
    # This world has no ingress network, so the route does not go through the control API.
    routed = replace(service, spec=with_replicas(with_label(service.spec, f"{httplabels.HOST}=example.com"), 3))
    swarm.write(lambda batch: batch.put(routed))
    swarm.wait(30)
    assert swarm.nodes() == ["n1"] * 3


def test_a_waiting_replica_does_not_get_the_volume_after_a_move(swarm):
    locate(swarm, "n2", shared=True)
    swarm.create(spec_of(MOVE | AT_DATA, mount=LOCAL))
    swarm.update(with_replicas, 2)
    swarm.request("move", node="n3", slot=1)
    swarm.wait(60)
    assert swarm.nodes() == ["n3"]


def test_all_tasks_that_share_a_location_run_there_or_wait(swarm):
    locate(swarm, "n2", "/srv/app", shared=True)
    swarm.create(spec_of(STACK | {LOCATION_LABEL: "/srv/app"}, mount=DIRECTORY, replicas=2))
    swarm.update(with_replicas, 3)
    assert swarm.nodes() == ["n2"] * 3
    swarm.drain("n2")
    assert swarm.nodes() == []
    assert "its data /srv/app is on node host-n2" in reasons(swarm)
    swarm.remove_node("n2")
    swarm.wait(15)
    assert "which has left the swarm" in reasons(swarm)
    locate(swarm, "n3", "/srv/app", shared=True, replaces="n2")
    swarm.wait(15)
    assert swarm.nodes() == ["n3"] * 3


def test_a_location_follows_a_move_and_a_failover_with_all_its_services(swarm):
    locate(swarm, "n3", shared=True)
    swarm.create(spec_of(STANDBY | AT_DATA, mount=LOCAL))
    swarm.request("move", node="n2")
    swarm.wait(60)
    assert swarm.nodes() == located(swarm) == ["n2"]
    swarm.create(spec_of(AT_DATA, name="reader", mount=replace(LOCAL, read_only=True)))
    assert swarm.nodes("reader") == ["n2"]
    swarm.request("failover", force=True)
    swarm.wait(30)
    assert swarm.nodes() == swarm.nodes("reader") == located(swarm) != ["n2"]
    locate(swarm, "n2", shared=True, replaces="n2")
    assert located(swarm) == swarm.nodes(), "a deployment that began before the failover does not undo it"


def test_a_directory_keeps_the_volumes_of_its_service(swarm):
    locate(swarm, "n3", "/srv/app", shared=True)
    swarm.create(spec_of(MOVE | STACK | {LOCATION_LABEL: "/srv/app"}, mount=LOCAL))
    with pytest.raises(Conflict, match="would start there without its files in /srv/app"):
        swarm.request("move")


@pytest.mark.parametrize(("mount", "name"), [(LOCAL, "data"), (DIRECTORY, "/srv/app")], ids=["volume", "directory"])
def test_a_location_does_not_tie_a_service_without_mounts_and_volume_policy(swarm, mount, name):
    locate(swarm, "n3", name)
    labels = STACK | {LOCATION_LABEL: name}
    swarm.create(spec_of(STAY | labels, mount=mount), wait_s=30)
    swarm.deploy(spec_of(labels, constraint="node.id==n1"), wait_s=60)
    assert swarm.nodes() == ["n1"]
    swarm.roll_back()
    swarm.wait(60)
    assert (swarm.nodes(), located(swarm)) == (["n3"], ["n3"])


def test_a_location_takes_the_place_of_a_constraint_without_a_restart(swarm):
    swarm.create(spec_of(STAY | STACK, mount=LOCAL, constraint="node.id==n3"))
    before = swarm.ids()
    locate(swarm, "n3")
    swarm.deploy(spec_of(STAY | AT_DATA, mount=LOCAL))
    assert (swarm.ids(), swarm.nodes()) == (before, ["n3"])


def deployed_by_an_earlier_release(swarm, labels, name="web"):
    if not swarm.store.view().all(StackRevision):
        swarm.write(lambda batch: batch.put(StackRevision(id="app.1", stack="app", number=1)))
    swarm.create(spec_of(labels | STACK, name=name, mount=LOCAL, constraint="node.id==n3"), wait_s=0)
    swarm.wait(1)
    as_of_an_earlier_release(swarm, name)
    swarm.wait(30)


def test_a_failover_does_not_rewrite_a_constraint_from_the_compose_file(swarm):
    swarm.write(lambda batch: batch.put(StackRevision(id="app.1", stack="app", number=1)))
    swarm.create(spec_of(STANDBY | STACK, mount=LOCAL), wait_s=30)
    (home,) = swarm.nodes()
    swarm.update(with_constraint, f"node.id=={home}")
    swarm.lose_node(home, power=True)
    with pytest.raises(Conflict, match=f"--constraint-rm node.id=={home} web"):
        swarm.request("failover")


def test_the_constraint_of_an_earlier_release_prevents_neither_a_standby_copy_nor_a_failover(swarm):
    deployed_by_an_earlier_release(swarm, STANDBY)
    target = swarm.sets()[0].standby.node_id
    swarm.lose_node("n3", power=True)
    swarm.request("failover")
    warning = listing.transfer_view(swarm.store.view(), swarm.sets()[0]).warning
    assert f"the constraint node.id==n3 of web becomes node.id=={target}" in warning
    swarm.wait(30)
    assert swarm.nodes() == [target]


def test_after_a_host_is_replaced_the_hint_restores_all_services_of_a_volume(swarm):
    deployed_by_an_earlier_release(swarm, BACKUP | STAY)
    deployed_by_an_earlier_release(swarm, STAY, "worker")
    swarm.lose_node("n3", power=True)
    swarm.remove_node("n3")
    swarm.wait(30)
    assert "shoal volume restore --replace web " in reasons(swarm, "worker")
    swarm.disks["n2"].volumes["data"] = swarm.disks["n3"].volumes["data"].copy(0)
    swarm.request("restore", slot=1, node="n2", adopts=True)
    swarm.wait(30)
    assert swarm.nodes() == swarm.nodes("worker") == ["n2"]


def test_a_failover_that_no_node_can_serve_is_refused(swarm):
    swarm.create(spec_of(STANDBY, mount=LOCAL), wait_s=30)
    (home,), target = swarm.nodes(), swarm.sets()[0].standby.node_id
    swarm.update(with_constraint, f"node.id=={home}")
    swarm.lose_node(home, power=True)
    with pytest.raises(Conflict, match=f"--constraint-rm node.id=={home} web"):
        swarm.request("failover")
    swarm.update(with_constraint, "")
    swarm.update_node(target, availability="pause")
    with pytest.raises(Conflict, match=f"--availability active {target}"):
        swarm.request("failover")
    swarm.update_node(target, availability="active")
    swarm.request("failover")
    swarm.wait(30)
    assert swarm.nodes() == [target]


def test_locations_are_checked_and_expire(swarm):
    for node, name in (("nowhere", "data"), ("n1", "")):
        with pytest.raises(InvalidArgument):
            locate(swarm, node, name)
    locate(swarm, "n1")
    locate(swarm, "n1", "unused")
    swarm.create(spec_of(STAY | AT_DATA, mount=LOCAL))
    view, now = swarm.store.view(), swarm.clock.now_ns()
    assert locationrecords.find_expired(view, now) == []
    assert [location.name for location in locationrecords.find_expired(view, now + locationrecords.UNUSED_NS + NS)] == [
        "unused"
    ]


def test_the_list_shows_the_backup_of_the_replica_that_is_left(swarm):
    swarm.create(spec_of(BACKUP, mount=LOCAL, replicas=2, constraint="node.id==n1"))
    swarm.run(swarm.execute(ops.BackUpVolumes(ref="web")))
    swarm.update(with_replicas, 1)
    swarm.disks["n1"].full = True
    swarm.run(swarm.execute(ops.BackUpVolumes(ref="web")))
    swarm.wait(5)
    (row,) = listing.list_volumes(swarm.store.view(), {})
    assert (row.backup.error, list(row.backups)) == ("full", ["web.1"])


def test_a_new_volume_does_not_show_the_backup_of_the_one_before(swarm):
    swarm.create(spec_of(BACKUP, mount=LOCAL))
    swarm.run(swarm.execute(ops.BackUpVolumes(ref="web")))
    swarm.wait(5)
    swarm.deploy(spec_of(BACKUP, mount=replace(LOCAL, source="new")))
    assert [row.backup.snapshot for row in listing.list_volumes(swarm.store.view(), {}) if row.name == "new"] == [""]


def test_the_secret_of_backups_follows_its_new_version_without_a_restart(swarm):
    swarm.create(spec_of(BACKUP, mount=LOCAL))
    before, rollout = swarm.ids(), swarm._spawn(ConfigRollout(swarm.store).run())
    new = DependencySpec(name="restic.2", data=b"RESTIC_PASSWORD=x", labels={"shoal.follow": "true"})
    swarm.run(swarm.control.create_dependency("secret", new))
    swarm.wait(15)
    swarm._cancel([rollout])
    assert (swarm.service("web").spec.labels["shoal.backup.secret"], swarm.ids()) == ("restic.2", before)
    swarm.run(swarm.control.remove_dependency("secret", "restic"))


def hostnames(swarm, name="web"):
    return [create_body(task).hostname for task in swarm.running(name)]


def test_a_task_keeps_its_host_name_through_a_rename_and_a_move(swarm):
    rename(swarm, MOVE)
    assert hostnames(swarm) == ["data-1"]
    swarm.drain("n3", wait_s=30)
    assert hostnames(swarm) == ["data-1"]


def test_a_service_keeps_its_host_name_when_its_volume_begins_to_move(swarm):
    swarm.create(spec_of(STAY, mount=LOCAL))
    before = swarm.ids()
    swarm.deploy(spec_of(MOVE, mount=LOCAL))
    assert swarm.ids() == before
    swarm.drain(*swarm.nodes(), wait_s=30)
    assert hostnames(swarm) == ["web-1"]


class Nodes(VolumeApi):
    """The API of a manager of this world, whose nodes have files in the directories `filled`."""

    def __init__(self, swarm, filled):
        async def current_view():
            return swarm.store.view()

        manager = SimpleNamespace(
            control=swarm.control, store=swarm.store, execute=swarm.execute, current_view=current_view
        )
        super().__init__(None, None, lambda: manager)
        self.filled = filled

    async def _fetch_inventories(self, view, node_ids, query):
        found = {node: [path for path in query.paths if (node, path) in self.filled] for node in node_ids}
        return {node: [VolumeInfo(name=path, driver="bind") for path in paths] for node, paths in found.items()}, []


@pytest.mark.parametrize("removed", [False, True], ids=["down", "removed"])
@pytest.mark.parametrize("way_out", ["copy", "option"])
def test_a_recovery_does_not_start_a_service_on_an_empty_directory(swarm, removed, way_out):
    locate(swarm, "n3", "/srv/app", shared=True)
    spec = spec_of(BACKUP | STACK | {LOCATION_LABEL: "/srv/app"}, mount=LOCAL)
    container = replace(spec.task_template.container_spec, mounts=[LOCAL, DIRECTORY])
    swarm.create(replace(spec, task_template=replace(spec.task_template, container_spec=container)))
    swarm.lose_node("n3", power=True)
    if removed:
        swarm.remove_node("n3")
    swarm.wait(30)
    swarm.disks["n2"].volumes["data"] = swarm.disks["n3"].volumes["data"].copy(0)
    request = TransferRequest(kind=TransferKind.RESTORE, service="web", slot=1, node="n2", adopts=True)
    api = Nodes(swarm, {("n1", "/srv/app")})
    with pytest.raises(Conflict, match=r"directory /srv/app .* on host-n2 \(it has files on host-n1\)"):
        swarm.run(api._start(request, dry_run=False))
    assert located(swarm) == ["n3"]
    assert swarm.run(api._node_with_directories(swarm.store.view(), BackupBody(name="web"), "n2")) == "n1"
    if way_out == "copy":
        api.filled.add(("n2", "/srv/app"))
    started = swarm.run(api._start(request, dry_run=False, allow_empty=way_out == "option"))
    swarm.wait(30)
    assert (swarm.nodes(), located(swarm), started.source_has_left) == (["n2"], ["n2"], removed)


def test_the_hints_for_lost_data_name_the_way_back(swarm):
    locate(swarm, "n3", "/srv/app", shared=True)
    swarm.create(spec_of(STACK | {LOCATION_LABEL: "/srv/app"}, name="files", mount=DIRECTORY))
    swarm.create(spec_of(BACKUP, mount=LOCAL, constraint="node.id==n3"))
    swarm.lose_node("n3", power=True)
    swarm.wait(60)
    task = swarm.tasks("web")[-1]
    task = replace(task, status=replace(task.status, err="no suitable node (1 node not available for new tasks)"))
    assert "shoal volume restore --replace web" in hint_for_task(task)
    swarm.remove_node("n3")
    swarm.wait(15)
    assert "Copy the directory to another node" in hide_quotation(reasons(swarm, "files"))


AT_DIRECTORY = STAY | STACK | {LOCATION_LABEL: "/srv/app"}


def test_the_managers_store_the_node_on_which_a_directory_is_first_used(swarm):
    swarm.create(spec_of(AT_DIRECTORY, mount=DIRECTORY, constraint="node.id!=n1"))
    (home,) = swarm.nodes()
    assert located(swarm) == [home]
    swarm.drain(home)
    swarm.remove_node(home)
    swarm.wait(15)
    assert swarm.nodes() == []
    assert "its data /srv/app is on node" in reasons(swarm)


@pytest.mark.parametrize("mount", [DIRECTORY, LOCAL], ids=["directory", "volume"])
def test_a_task_leaves_its_home_only_if_both_its_constraints_and_its_location_say_so(swarm, mount):
    locate(swarm, "n3", "/srv/app")
    swarm.create(spec_of(AT_DIRECTORY, mount=mount, constraint="node.id==n3"))
    swarm.update(with_constraint, "node.id==n2", wait_s=30)
    assert swarm.nodes() == []
    swarm.update(with_constraint, "node.id==n3", wait_s=30)
    locate(swarm, "n2", "/srv/app", replaces="n3")
    swarm.wait(15)
    assert swarm.nodes() == ["n3"]
    swarm.update(with_constraint, "node.id==n2", wait_s=30)
    assert swarm.nodes() == [swarm.service("web").slots[1].home] == ["n2"]
    assert {volume_set.node_id for volume_set in swarm.sets() if volume_set.members} <= {"n2"}


def test_a_directory_does_not_prevent_the_failover_of_a_service_without_a_location(swarm):
    cache = replace(DIRECTORY, bind_options=BindOptions(create_mountpoint=True))
    spec = spec_of(STANDBY, mount=LOCAL)
    container = replace(spec.task_template.container_spec, mounts=[LOCAL, cache])
    swarm.create(replace(spec, task_template=replace(spec.task_template, container_spec=container)), wait_s=30)
    (home,), standby = swarm.nodes(), swarm.sets()[0].standby.node_id
    swarm.lose_node(home, power=True)
    swarm.wait(60)
    swarm.run(Nodes(swarm, set())._start(TransferRequest(kind=TransferKind.FAILOVER, service="web"), dry_run=False))
    swarm.wait(30)
    assert swarm.nodes() == [standby]


def scale_onto_the_standby_node(swarm):
    """Leaves the first replica on n1, and the volume of a second one beside its standby copy on n2."""
    swarm.create(spec_of(STANDBY, mount=LOCAL, constraint="node.id==n1"))
    swarm.update(with_constraint, "node.id!=n3", wait_s=60)
    swarm.update(with_replicas, 2, wait_s=30)
    assert sorted(swarm.nodes()) == ["n1", "n2"]
    swarm.update(with_replicas, 1, wait_s=30)


def test_a_standby_copy_leaves_a_node_on_which_another_replica_has_left_its_volume(swarm):
    scale_onto_the_standby_node(swarm)
    swarm.update(with_constraint, "", wait_s=60)
    swarm.lose_node("n1", power=True)
    swarm.wait(60)
    swarm.request("failover")
    swarm.wait(30)
    assert swarm.nodes() == ["n3"]


def test_a_failover_names_the_unused_volume_that_is_in_its_way(swarm):
    scale_onto_the_standby_node(swarm)
    swarm.lose_node("n1", power=True)
    swarm.wait(60)
    with pytest.raises(Conflict, match="sock volume rm data on host-n2, and try again") as refused:
        swarm.request("failover")
    assert "another node" not in refused.value.message
    swarm.disks["n2"].remove("data")
    swarm.wait(60)
    swarm.request("failover")
    swarm.wait(30)
    assert swarm.nodes() == ["n2"]
    swarm.update(with_replicas, 2, wait_s=30)
    assert swarm.nodes() == ["n2"], "the second replica does not return to a node that now has the first one's volume"
