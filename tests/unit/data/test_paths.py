"""The path decides which data a service has, wherever a volume was mounted before."""

import sys

import pytest
from msgspec.structs import replace

from api.types.dataplan import DataPlan, DataRequest, Refusal, RefusalCode
from api.types.labels import ANONYMOUS_LABEL
from api.types.objects import Service, Task, TaskState, TaskStatus
from api.types.swarm import ConfigReference, FileTarget, ReplicatedJob, ServiceMode
from cli.swarm.deploy.plan import dataplan
from manager.data import records
from tests.unit.data.stacks import Swarm, at, copy, specs_of, stack_of, texts
from worker.volumes.directories import has_files_at


def mounts(sources, **keys):
    """`sources`: by their paths. The volume `auto` is that of the image's `VOLUME`."""
    service = at("unused", **keys) | {"volumes": []}
    for target, source in sources.items():
        (mount,) = at(source, target)["volumes"]
        service["volumes"].append(
            mount | {"volume": {"labels": {ANONYMOUS_LABEL: target}}} if source == "auto" else mount
        )
    return service


def filled(*names):
    return [copy(name, "w1") for name in names]


def deployed(*files, copies=()):
    swarm = Swarm()
    for sources in files:
        swarm.deploy({"db": mounts(sources)}, *copies, allow_empty=True)
    return swarm


def refusals(swarm, sources, *copies, name="db", is_rollback=False, **options):
    stack = stack_of({name: mounts(sources)})
    stack.is_rollback = is_rollback
    return swarm.admit(stack, *copies, **options).plan.refusals


@pytest.mark.parametrize("name", ["db", "pg"])
@pytest.mark.parametrize("wrong_path", ["/pg", "/typo"])
def test_correcting_a_mount_path_does_not_leave_the_rows_in_the_volume_of_the_image(wrong_path, name):
    swarm = deployed({wrong_path: "data", "/pg/data": "auto"})
    (refusal,) = refusals(swarm, {"/pg/data": "data"}, copy("data", "w1", empty=True), copy("auto", "w1"), name=name)
    assert "is in volume auto, but it would mount volume data" in refusal.text
    assert "mount an external volume with name: auto at /pg/data" in refusal.text
    found = refusals(swarm, {"/pg/data": "data"}, *filled("data", "auto"), name=name)
    is_named = any(f"which is the data of s_db at {wrong_path}" in refusal.text for refusal in found)
    assert is_named, "files that the service has written count as prepared"
    empty = [copy(volume, "w1", empty=True) for volume in ("data", "auto")]
    assert not refusals(swarm, {"/pg/data": "data"}, *empty, name=name)


def test_a_renamed_service_does_not_leave_its_path_to_the_volume_of_the_image():
    swarm = deployed({"/pg/data": "data"})
    (refusal,) = refusals(swarm, {"/pg": "data", "/pg/data": "auto"}, *filled("data"), name="pg")
    assert "is in volume data, but it would mount volume auto" in refusal.text
    assert not refusals(swarm, {"/pg/data": "data", "/pg/data/cache": "cache"}, *filled("data"), name="pg")


def test_correcting_a_mount_path_by_a_docker_command_is_a_fault():
    swarm = deployed({"/typo": "data", "/pg/data": "auto"})
    before = swarm.view.service_named("s_db")
    (spec,) = specs_of({"db": mounts({"/pg/data": "data"})})
    after = records.admit_service(swarm.view, before, replace(before, spec=spec), "")
    assert [(old.place, new.place) for old, new in records.unaccepted_changes(after)] == [("auto", "data")]


def test_the_other_mounts_of_a_service_do_not_excuse_a_mistyped_target():
    found = refusals(deployed({"/a": "one", "/b": "two"}), {"/c": "one", "/b": "two"}, *filled("one", "two"))
    assert [refusal.place for refusal in found] == ["one"]


def test_a_volume_that_another_service_has_filled_is_not_the_choice_of_the_user():
    swarm = Swarm()
    swarm.deploy({"db": at("rows"), "web": at("uploads", "/uploads")})
    stack = stack_of({"db": at("uploads"), "web": at("uploads", "/uploads")})
    (text,) = texts(swarm.admit(stack, *filled("rows", "uploads")).plan)
    assert "which is the data of s_web at /uploads" in text


def test_a_service_may_follow_one_with_which_it_has_shared_the_earlier_volume():
    swarm = Swarm()
    swarm.deploy({"db": at("old"), "dump": at("old")})
    swarm.deploy({"db": at("new"), "dump": at("old")}, *filled("old"), allow_empty_volumes=["new"])
    swarm.deploy({"db": at("new"), "dump": at("new")}, *filled("old", "new"))


def test_a_change_of_volume_and_path_beside_a_second_mount_needs_consent_in_both_directions():
    older, newer = {"/data": "data", "/logs": "logs"}, {"/srv/files": "files", "/logs": "logs"}
    swarm = deployed(older)
    assert [refusal.place for refusal in refusals(swarm, newer, *filled("data", "logs"))] == ["files"]
    swarm.deploy({"db": mounts(newer)}, *filled("data", "logs"), allow_empty_volumes=["files"])
    (refusal,) = refusals(swarm, older, *filled("data", "logs", "files"))
    assert refusal.code is RefusalCode.LEFT_DATA
    assert "If this file is outdated, deploy the one that mounts volume files" in refusal.text
    assert dataplan.format_advice([refusal]).endswith("To return to the older data, pass --return-to-data=data")


def test_a_dropped_mount_is_not_copied_into_the_successor_of_another():
    swarm = deployed({"/pg/data": "data", "/cache": "cache"})
    found = refusals(swarm, {"/pg": "data2"}, *filled("data", "cache"))
    steps = [step for refusal in found if refusal.copy for step in refusal.copy.steps]
    assert [(step.source, step.destination, step.destination_path) for step in steps] == [("data", "data2", "data")]
    assert [refusal.place for refusal in found] == ["data2", "cache"]


@pytest.mark.parametrize("target", ["/pg", "/pg/data", "/other"])
@pytest.mark.parametrize("copied", [[], ["data2", "data2/data"]])
def test_the_name_of_a_new_volume_does_not_give_up_the_data_of_another_mount(target, copied):
    swarm = deployed({"/pg/data": "data", "/cache": "cache"})
    copies = filled("data", "cache", *copied)
    found = refusals(swarm, {target: "data2"}, *copies, allow_empty_volumes=["data2"])
    assert "cache" in [refusal.place for refusal in found]
    assert not refusals(swarm, {target: "data2"}, *copies, allow_empty_volumes=["data2", "data", "cache"])


def test_a_new_mount_does_not_hide_files_of_the_volume_around_it():
    swarm = deployed({"/pg": "data"})
    nested = {"/pg": "data", "/pg/17/main": "main"}
    (refusal,) = refusals(swarm, nested, *filled("data", "data/17/main"))
    assert "the subdirectory 17/main of volume data, but that path would be in volume main" in refusal.text
    assert not refusals(swarm, nested, *filled("data"))


@pytest.mark.parametrize(("path", "is_refused"), [("/app/cache", False), ("/logs", True)])
def test_a_disposable_mount_may_hide_files(path, is_refused):
    stack = stack_of({"db": mounts({"/app": "app", "/app/cache": "cache"}, labels={"shoal.disposable": path})})
    plan = deployed({"/app": "app"}).admit(stack, *filled("app", "app/cache")).plan
    assert bool(plan.refusals) == is_refused


@pytest.mark.parametrize("name", ["db", "pg"])
@pytest.mark.parametrize(("paths", "is_refused"), [("true", False), ("/cache", False), ("/logs", True)])
def test_disposable_data_may_be_dropped_while_a_volume_is_added(paths, is_refused, name):
    swarm = Swarm()
    swarm.deploy({"db": mounts({"/cache": "cache"}, labels={"shoal.disposable": paths})})
    assert bool(refusals(swarm, {"/uploads": "uploads"}, *filled("cache"), name=name)) == is_refused


@pytest.mark.parametrize(("target", "is_refused"), [("/etc/app.conf", False), ("/etc/other.conf", True)])
def test_a_config_may_replace_a_mounted_file_while_a_volume_is_added(target, is_refused):
    stack = stack_of({"db": mounts({"/uploads": "uploads"})})
    (spec,) = specs_of(stack)
    config = ConfigReference(config_name="app", file=FileTarget(name=target))
    container = replace(spec.task_template.container_spec, configs=[config])
    stack.services[0].spec = replace(spec, task_template=replace(spec.task_template, container_spec=container))
    plan = deployed({"/etc/app.conf": "/srv/app.conf"}).admit(stack, *filled("/srv/app.conf")).plan
    assert bool(plan.refusals) == is_refused


def test_a_rename_does_not_hide_a_change_of_volume_and_path():
    swarm = deployed({"/d": "data"})
    (refusal,) = refusals(swarm, {"/e": "new"}, *filled("data"), name="pg")
    assert "its data at /d is in volume data, but that path would have no mount" in refusal.text
    other_program = stack_of({"pg": mounts({"/e": "new"}, image="other")})
    assert not swarm.admit(other_program, *filled("data")).plan.refusals


@pytest.mark.parametrize(
    ("source", "name", "volumes", "is_allowed"),
    [
        ("old", "old", ["old", "new"], True),
        ("old", "old", ["new"], False),
        ("old", "new", ["old", "new"], False),
        ("typo", "new", ["old", "new"], False),
        ("typo", "typo", ["old", "new"], False),
    ],
)
def test_the_flag_for_a_return_allows_no_empty_start(source, name, volumes, is_allowed):
    swarm = deployed({"/data": "old"}, {"/data": "new"})
    plan = DataPlan(refusals=refusals(swarm, {"/data": source}, *filled(*volumes)))
    allowed = dataplan.with_returns(DataRequest(), plan, [name]).allow_empty_volumes
    assert bool(refusals(swarm, {"/data": source}, *filled(*volumes), allow_empty_volumes=allowed)) != is_allowed


def test_the_advice_names_the_flag_that_allows_all_changes_of_a_place():
    both = [Refusal(code=code, text="", place="old") for code in (RefusalCode.LEFT_DATA, RefusalCode.MISSING_DATA)]
    assert dataplan.format_advice(both) == "To go on without that data, pass --allow-empty-volumes=old"


def test_a_name_for_the_anonymous_volume_of_an_earlier_release_hides_nothing_new():
    unnamed = mounts({"/app": "/srv/app"})
    unnamed["volumes"].append({"type": "volume", "target": "/app/modules"})
    swarm = Swarm()
    swarm.deploy({"db": unnamed})
    assert not refusals(swarm, {"/app": "/srv/app", "/app/modules": "auto"}, *filled("/srv/app", "/srv/app/modules"))


def test_a_dropped_mount_does_not_uncover_an_empty_directory_of_the_volume_around_it():
    swarm = deployed({"/pg": "data", "/pg/data": "auto"})
    (refusal,) = refusals(swarm, {"/pg": "data"}, *filled("data", "auto"))
    assert "that path would be in the subdirectory data of volume data" in refusal.text
    copies = filled("data", "auto", "data/data")
    assert refusals(swarm, {"/pg": "data"}, *copies), "the files there may be older than the volume"
    assert not refusals(swarm, {"/pg": "data"}, *copies, allow_empty_volumes=["auto"])


@pytest.mark.parametrize(
    ("peer", "is_refused"),
    [(at("data", "/x", image="backup"), True), (at("data", "/x"), False), (at("data", image="backup"), False)],
    ids=["another image and path", "the same image", "the same path"],
)
def test_a_service_gives_up_its_mount_only_to_one_that_serves_the_data(peer, is_refused):
    swarm = Swarm()
    swarm.deploy({"db": at("data"), "peer": peer}, allow_empty=True)
    stack = stack_of({"db": mounts({}), "peer": peer})
    found = swarm.admit(stack, copy("s_data", "w1"), copy("data", "w1")).plan.refusals
    assert bool(found) == is_refused


def test_a_tmpfs_does_not_hide_files():
    swarm, service = deployed({"/app": "data"}), mounts({"/app": "data"})
    service["volumes"].append({"type": "tmpfs", "target": "/app/up"})
    stack = stack_of({"db": service})
    assert swarm.admit(stack, *filled("data", "data/up")).plan.refusals
    assert not swarm.admit(stack, *filled("data")).plan.refusals


def test_the_directory_of_a_volume_of_docker_is_data():
    path = "/var/lib/docker/volumes/shop_db/_data"
    assert refusals(deployed({"/data": path}), {}, *filled(path))
    assert not refusals(deployed({"/data": "/var/lib/docker/volumes"}), {}, *filled("/var/lib/docker/volumes"))


def test_a_node_looks_for_files_only_within_the_volume(tmp_path):
    for path in ("volume/full/below", "volume/empty/below", "outside"):
        (tmp_path / path).mkdir(parents=True)
    for path in ("volume/full/below/file", "outside/file"):
        (tmp_path / path).touch()
    (tmp_path / "volume/link").symlink_to(tmp_path / "outside")
    paths = ["full", "empty", "missing", "link", "../outside"]
    assert [path for path in paths if has_files_at(tmp_path / "volume", path)] == ["full"]


def test_a_rollback_does_not_return_from_a_volume_to_the_directory_that_it_has_replaced():
    copies = filled("/srv/db", "data")
    swarm = deployed({"/data": "/srv/db"}, {"/data": "data"}, copies=copies)
    (refusal,) = refusals(swarm, {"/data": "/srv/db"}, *copies, is_rollback=True)
    assert (refusal.code, refusal.place) == (RefusalCode.LEFT_DATA, "/srv/db")
    assert not refusals(swarm, {"/data": "/srv/db"}, *copies, is_rollback=True, allow_empty_volumes=["/srv/db"])


def test_a_renamed_stack_knows_the_volumes_that_its_data_has_left():
    swarm = deployed({"/data": "old"}, {"/data": "new"})
    swarm.remove("s_db")
    record = swarm.admit(stack_of({"db": at("new")}, "store"), *filled("old", "new")).records["store_db"]
    assert [(mount.place, mount.left) for mount in record.mounts] == [("new", ["old"])]


@pytest.mark.parametrize(("state", "is_refused"), [(TaskState.RUNNING, True), (TaskState.COMPLETE, False)])
def test_a_volume_does_not_count_as_empty_while_a_job_can_fill_it(state, is_refused):
    swarm = deployed({"/data": "old"}, {"/data": "new"})
    (spec,) = specs_of({"load": at("new")})
    swarm.put(Service(id="load", spec=replace(spec, mode=ServiceMode(replicated_job=ReplicatedJob()))))
    swarm.put(Task(id="task", service_id="load", desired_state=TaskState.COMPLETE, status=TaskStatus(state=state)))
    result = refusals(swarm, {"/data": "old"}, copy("old", "w1"), copy("new", "w1", empty=True))
    assert bool(result) == is_refused


def test_undoing_a_failed_deployment_says_where_its_writes_stay():
    swarm = deployed({"/data": "old"})
    newer = stack_of({"db": at("new")})
    swarm.run(specs_of(newer)[0], ["w1"], swarm.admit(newer, *filled("old"), allow_empty=True).records["s_db"])
    plan = swarm.admit(stack_of({"db": at("old")}), *filled("old", "new"), is_restore=True).plan
    assert not plan.refusals
    assert "s_db: what the failed version has written stays in volume new" in plan.warnings


@pytest.mark.parametrize("has_run", [False, True])
def test_a_mount_that_only_a_failed_version_had_is_forgotten(has_run):
    swarm, newer = deployed({"/data": "data"}), stack_of({"db": mounts({"/data": "data", "/new": "first"})})
    before = replace(swarm.view.service_named("s_db"), data=swarm.admit(newer, *filled("data")).records["s_db"])
    updated = records.admit_service(swarm.view, before, replace(before, spec=specs_of(newer)[0]), "")
    swarm.run(updated.spec if has_run else before.spec, ["w1"], updated.data)
    swarm.put(records.settle_after_update(swarm.view, swarm.view.service_named("s_db"), has_run=has_run))
    assert bool(refusals(swarm, {"/data": "data", "/new": "second"}, *filled("data", "first"))) == has_run


def calls_for(count):
    """The number of function calls with which a service with so many volumes is deployed, and then changed twice."""
    files = [{f"/{path}{number}": f"{name}{number}" for number in range(count)} for path, name in ("av", "aw", "bx")]
    stacks = [stack_of({"db": mounts(sources)}) for sources in files]
    copies = filled(*files[0].values())
    calls = 0

    def count_call(*_):
        nonlocal calls
        calls += 1

    swarm = Swarm()
    sys.setprofile(count_call)
    try:
        for stack in stacks:
            if (before := swarm.view.service_named("s_db")) is not None:
                after = records.admit_service(swarm.view, before, replace(before, spec=specs_of(stack)[0]), "")
                list(records.unaccepted_changes(after))
            swarm.deploy(stack, *copies, allow_empty=True)
        swarm.remove("s_db")
        records.admit_service(swarm.view, None, Service(id="db", spec=specs_of(stacks[0])[0]), "")
    finally:
        sys.setprofile(None)
    return calls


def test_the_work_for_a_service_grows_only_with_the_number_of_its_volumes():
    assert calls_for(120) < 4.5 * calls_for(30)


@pytest.mark.parametrize("name", ["db", "pg"])
@pytest.mark.parametrize("target", ["/pg", "/pg/data/17", "/postgres/data"])
def test_a_volume_with_files_does_not_move_to_another_path(target, name):
    swarm, moved, rows = deployed({"/pg/data": "data"}), {target: "data"}, copy("data", "w1")
    assert [refusal.place for refusal in refusals(swarm, moved, rows, name=name)] == ["data"], "the files shift"
    assert not refusals(swarm, moved, rows, name=name, allow_empty_volumes=["data"])
    assert not refusals(swarm, moved, rows, name=name, is_rollback=True)
    assert not refusals(swarm, moved, copy("data", "w1", empty=True), name=name)
    swarm.deploy({name: mounts(moved)}, rows, allow_empty_volumes=["data"])
    assert not refusals(swarm, moved, rows, name=name), "the file is unchanged"


@pytest.mark.parametrize("others", [{}, {"/etc/pg": "/srv/config"}], ids=["alone", "for a directory"])
def test_a_mount_with_files_is_not_dropped(others):
    swarm, copies = deployed({"/pg/data": "data"}), filled("data", "/srv/config")
    assert [refusal.place for refusal in refusals(swarm, others, *copies)] == ["data"], "the mount is dropped"
    assert not refusals(swarm, others, *copies, allow_empty_volumes=["data"])
    assert bool(refusals(swarm, others, *copies, is_rollback=True)) == bool(others), "it may take them for its data"
    assert not refusals(swarm, others, copy("data", "w1", empty=True), copies[1])
    swarm.deploy({"db": mounts(others)}, *copies, allow_empty_volumes=["data"])
    assert not refusals(swarm, others, *copies), "the file is unchanged"


@pytest.mark.parametrize("sources", [{}, {"/pg": "data"}], ids=["dropped", "shifted"])
def test_disposable_data_may_leave_its_path(sources):
    swarm = Swarm()
    swarm.deploy({"db": mounts({"/pg/data": "data"}, labels={"shoal.disposable": "/pg/data"})})
    assert not refusals(swarm, sources, *filled("data"))


def test_a_mount_may_go_with_its_service_or_while_another_one_writes_to_it():
    swarm, writer = Swarm(), mounts({"/files": "data"})
    swarm.deploy({"db": mounts({"/pg/data": "data"}), "web": writer})
    for services in ({"db": mounts({}), "web": writer}, {"proxy": mounts({}, image="proxy")}):
        assert not swarm.admit(stack_of(services), *filled("data")).plan.refusals


@pytest.mark.parametrize("name", ["db", "pg"])
@pytest.mark.parametrize("others", [{}, {"/cache": "other"}, {"/pg/data/conf": "/srv/config"}], ids=str)
def test_only_a_copy_at_or_above_its_path_replaces_a_mount(others, name):
    swarm, copies = deployed({"/pg/data": "data"}), filled("data", "other", "/srv/config")
    (refusal,) = refusals(swarm, others, *copies, name=name)
    assert "volume data" in refusal.text
    assert not refusals(swarm, others, *copies, name=name, allow_empty_volumes=["data"])
    assert not refusals(swarm, {"/pg": "other"}, *copies, name=name)


def test_data_does_not_leave_one_of_its_two_paths():
    both, rows = {"/pg/data": "data", "/backup": "data"}, copy("data", "w1")
    swarm = deployed(both)
    assert [refusal.place for refusal in refusals(swarm, {"/backup": "data"}, rows)] == ["data"]
    assert not refusals(swarm, both, rows)
    swarm.deploy({"db": mounts({"/backup": "data"})}, rows, allow_empty_volumes=["data"])
    assert not refusals(swarm, {"/backup": "data"}, rows), "the file is unchanged"


@pytest.mark.parametrize(
    ("source", "is_refused"), [("/p/tracked.conf", False), ("/var/log/app", False), ("/p/users.yaml", True)]
)
def test_what_is_no_data_may_be_dropped(source, is_refused):
    swarm = deployed({"/mounted": source})
    service = swarm.view.service_named("s_db")
    swarm.put(replace(service, data=replace(service.data, ignored_paths=["/p/tracked.conf"])))
    assert bool(refusals(swarm, {}, *filled(source))) == is_refused
