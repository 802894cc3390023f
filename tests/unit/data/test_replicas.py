"""A further replica needs the user's word, and what it leaves behind is a fault."""

import pytest
from msgspec.structs import replace

from api.types.dataplan import DataRequest, RefusalCode
from api.types.labels import ANONYMOUS_LABEL
from api.types.labelstate import SlotStatus
from api.types.volumeidentity import Inventory
from api.types.volumelocations import SHARE_LABEL
from manager.data import homes
from manager.data.plan.admit import admit
from manager.data.plan.state import Survey
from manager.problems.datarules import data_problems
from manager.volumes import leftbehind
from tests.unit.data.stacks import Swarm, at, copy, specs_of, stack_of, texts

MOVE, BACKUP = {"shoal.volumes": "move"}, {"shoal.backup": "@daily"}
SHARED, CACHE = {SHARE_LABEL: "true"}, {"shoal.disposable": "true"}
ON_W1 = "node.hostname==w1"
ROWS = copy("v", "w1", "s_db.1")


def running(service, homes=("w1",)):
    swarm = Swarm()
    swarm.deploy({"db": service}, homes=homes)
    return swarm


def deploy(swarm, service, *copies, name="db", **options):
    return swarm.admit(stack_of({name: service}), *(copies or [ROWS]), **options).plan


def scale(swarm, count, *copies, **options):
    request = DataRequest(counts={"s_db": count}, **options)
    return admit(swarm.view, Survey(copies or [ROWS]), "s", request).plan


def from_last_release(service, homes):
    """As a release has left it that needed no label for several replicas."""
    swarm = Swarm()
    swarm.run(*specs_of({"db": service}), homes)
    return swarm


@pytest.mark.parametrize("source", ["v", "/srv/v"])
@pytest.mark.parametrize("on", ["", ON_W1])
@pytest.mark.parametrize("labels", [{}, BACKUP, {"shoal.exclusive": "true"}, {"shoal.http.host": "shop.example.com"}])
def test_data_gets_no_second_writer_without_the_label(labels, on, source):
    swarm = running(at(source, on=on, labels=labels))
    two = at(source, on=on, labels=labels, replicas=2)
    for plan in (
        deploy(Swarm(), two),
        deploy(swarm, at(source, on=on, labels=labels | {"shoal.scale": "1-4"})),
        deploy(swarm, two),
        deploy(swarm, two, name="pg"),
        deploy(swarm, two, allow_empty=True),
        scale(swarm, 2),
    ):
        assert [refusal.code for refusal in plan.refusals] == [RefusalCode.SECOND_WRITER]
        assert not any(SHARE_LABEL in placement.labels for placement in plan.placements.values())
        assert plan.refusals[0].text.split(". ")[2] == "If it only reads /data, mount that with :ro"
    shared = at(source, on=on, labels=labels | SHARED, replicas=2)
    assert not deploy(swarm, shared, copy(source, "w1", "s_db.1")).refusals


def test_replicas_that_share_data_need_room_on_one_node():
    service = at("v", labels=SHARED, replicas=2)
    service["deploy"]["placement"]["max_replicas_per_node"] = 1
    assert "Remove max_replicas_per_node" in texts(deploy(Swarm(), service))[0]


@pytest.mark.parametrize("homes", [["w1", "w1"], ["w1", "w2"]], ids=["shared", "split"])
def test_the_replicas_of_an_earlier_release_keep_running_and_are_a_warning(homes):
    swarm, copies = from_last_release(at("v", replicas=2), homes), [copy("v", node, "s_db.1") for node in set(homes)]
    unchanged = deploy(swarm, at("v", replicas=2), *copies)
    assert (unchanged.refusals, unchanged.warnings) == ([], [])
    assert [(problem.key.split("/")[0], problem.severity) for problem in data_problems(swarm.view)] == [
        ("two-writers", "warning")
    ]
    assert texts(deploy(swarm, at("v", replicas=3), *copies), RefusalCode.SECOND_WRITER)
    assert texts(scale(swarm, 3, *copies), RefusalCode.SECOND_WRITER)
    assert not list(data_problems(from_last_release(at("v", replicas=2, labels=CACHE), homes).view))


@pytest.mark.parametrize("is_from_file", [True, False])
def test_a_service_without_a_file_is_told_the_command_that_sets_the_label(is_from_file):
    swarm = running(at("v", on=ON_W1))
    service = swarm.view.service_named("s_db")
    swarm.put(replace(service, data=replace(service.data, is_from_file=is_from_file)))
    text = str(texts(scale(swarm, 2), RefusalCode.SECOND_WRITER))
    assert SHARE_LABEL in text
    assert (f"docker service update --label-add {SHARE_LABEL}=true s_db" in text) != is_from_file


def test_a_rename_at_scale_0_does_not_make_the_data_new():
    swarm = Swarm()
    swarm.deploy({"pg": at("v", on=ON_W1, labels=MOVE)})
    swarm.deploy({"db": at("v", on=ON_W1, labels=MOVE, replicas=0)}, ROWS, homes=())
    assert texts(scale(swarm, 2), RefusalCode.SECOND_WRITER)
    assert texts(deploy(swarm, at("v", on=ON_W1, labels=MOVE, replicas=2)), RefusalCode.SECOND_WRITER)
    assert not scale(swarm, 1).refusals


def test_a_rollback_does_not_bring_back_the_label_of_an_earlier_release_as_consent():
    labelled = MOVE | {SHARE_LABEL: "true"}
    two = at("v", on=ON_W1, labels=labelled, replicas=2)
    single = running(at("v", on=ON_W1, labels=MOVE))
    assert texts(deploy(single, two, rollback_to=1), RefusalCode.SECOND_WRITER)
    assert not deploy(single, two, is_restore=True).refusals
    assert not deploy(running(at("v", on=ON_W1, labels=labelled)), two, rollback_to=1).refusals


@pytest.mark.parametrize("source", ["v", "/srv/v"])
@pytest.mark.parametrize(("labels", "is_refused"), [({}, True), (MOVE, True), ({SHARE_LABEL: "true"}, False)])
def test_scaling_beside_another_writer_needs_declared_sharing(labels, is_refused, source):
    swarm = Swarm()
    web, worker = specs_of({"web": at(source, on=ON_W1, labels=labels), "db": at(source, on=ON_W1, replicas=0)})
    swarm.run(web, ["w1"])
    swarm.run(worker)
    assert bool(texts(scale(swarm, 1), RefusalCode.SECOND_WRITER)) == is_refused


SINGLE = at("v", on=ON_W1)
FILES = {
    "a pinned database": ({"db": SINGLE}, True),
    "a directory": ({"db": at("/srv/db", on=ON_W1)}, True),
    "a web application": ({"db": at("v", on=ON_W1, labels={"shoal.http.host": "shop.example.com"})}, True),
    "the label": ({"db": at("v", on=ON_W1, labels={SHARE_LABEL: "true"})}, False),
    "shared in the file": ({"db": SINGLE, "web": SINGLE}, True),
}


@pytest.mark.parametrize(("services", "is_fault"), FILES.values(), ids=FILES)
def test_scaling_refuses_what_would_be_two_writers(services, is_fault):
    swarm = Swarm()
    swarm.deploy(services)
    assert bool(texts(scale(swarm, 3), RefusalCode.SECOND_WRITER)) == is_fault
    assert not scale(swarm, 0).refusals
    service = swarm.view.service_named("s_db")
    swarm.run(service.spec, ["w1"] * 3, service.data)
    assert bool(list(data_problems(swarm.view))) == is_fault


@pytest.mark.parametrize(
    ("service", "is_refused"),
    [(SINGLE, True), (at("v", on=ON_W1, replicas=2), True), (at("v", on=ON_W1, labels={SHARE_LABEL: "true"}), False)],
    ids=["one writer", "created with two", "the label"],
)
def test_scaling_gives_no_second_writer_to_a_service_of_a_docker_command(service, is_refused):
    swarm = Swarm()
    (spec,) = specs_of({"db": service})
    swarm.run(spec, ["w1"] * spec.mode.replicated.replicas)
    stored = swarm.view.service_named("s_db")
    swarm.put(replace(stored, data=replace(stored.data, is_from_file=False)))
    assert bool(texts(scale(swarm, 3), RefusalCode.SECOND_WRITER)) == is_refused


@pytest.mark.parametrize(("paths", "is_refused"), [("true", False), ("/data", False), ("/cache", True)])
def test_a_new_replica_may_start_without_disposable_data(paths, is_refused):
    assert bool(scale(running(at("v", labels={"shoal.disposable": paths})), 3).refusals) == is_refused


def test_a_file_that_stops_the_service_keeps_its_count():
    swarm = from_last_release(at("v", on=ON_W1, labels=MOVE, replicas=2), ["w1", "w1"])
    stopped = stack_of({"db": at("v", on=ON_W1, labels=MOVE, replicas=0)})
    assert swarm.admit(stopped, ROWS).records["s_db"].replicas == 2


def test_undoing_a_failed_deployment_returns_to_the_earlier_count():
    assert not deploy(running(at("v", labels=MOVE)), at("v", labels=MOVE, replicas=2), is_restore=True).refusals


def test_scaling_is_free_for_a_volume_per_replica():
    assert not scale(running(at("v{{.Task.Slot}}", labels=MOVE)), 3, copy("v1", "w1")).refusals


def test_an_anonymous_volume_with_a_label_gets_no_empty_twin():
    def refusals(labels):
        service = at("auto-{{.Task.Slot}}", labels=labels)
        service["volumes"][0]["volume"] = {"labels": {ANONYMOUS_LABEL: "/data"}}
        return texts(scale(running(service), 2, copy("auto-1", "w1")))

    assert "new replicas start empty" in refusals(MOVE)[0]
    assert not refusals({})


def stopped(service, stack="s"):
    """A swarm in which the service has run on w1, and is at scale 0."""
    swarm = Swarm()
    (spec,) = specs_of(stack_of({"db": service | {"deploy": service["deploy"] | {"replicas": 0}}}, stack))
    swarm.run(spec)
    swarm.put(replace(swarm.view.service_named(spec.name), slots={1: SlotStatus(home="w1", removed_at=1)}))
    return swarm


def test_another_stack_does_not_get_the_volume_of_a_service_at_scale_0():
    swarm = stopped(at("v", labels=MOVE), "shop")
    (text,) = texts(deploy(swarm, at("v"), copy("v", "w1")), RefusalCode.SECOND_WRITER)
    assert "which shop_db uses too" in text
    assert not deploy(swarm, at("v", labels={SHARE_LABEL: "true"}), copy("v", "w1")).refusals
    swarm.remove("shop_db")
    assert not deploy(swarm, at("v"), copy("v", "w1")).refusals, "the stack was renamed"


def test_stacks_that_both_have_had_a_volume_may_take_turns_but_not_run_together():
    swarm = stopped(at("v", labels=MOVE))
    swarm.run(specs_of(stack_of({"db": at("v", labels=MOVE)}, "green"))[0], ["w1"])
    assert texts(scale(swarm, 1), RefusalCode.SECOND_WRITER)
    request = DataRequest(counts={"s_db": 1, "green_db": 0})
    assert not admit(swarm.view, Survey([ROWS]), "s", request).plan.refusals


def after_scaling_back(service, *, node="w2", created_at=2):
    swarm = from_last_release(service, ["w1"])
    stored = swarm.view.service_named("s_db")
    slots = {1: SlotStatus(home="w1", created_at=1), 2: SlotStatus(home=node, created_at=created_at)}
    swarm.put(homes.record_homes(replace(stored, slots=slots), swarm.view.tasks_of_service(stored.id), now=3))
    return swarm


def faults(swarm):
    return [problem.what for problem in data_problems(swarm.view)]


def test_the_volume_of_an_added_replica_is_a_fault_until_it_is_gone():
    swarm = after_scaling_back(at("v"))
    assert faults(swarm) == ["Replica 2 of s_db has left data in volume v on w2"]
    swarm.put(leftbehind.record_left_volumes(swarm.view, swarm.view.service_named("s_db"), {}))
    assert faults(swarm), "its node may only be down"
    swarm.put(
        leftbehind.record_left_volumes(swarm.view, swarm.view.service_named("s_db"), {"w2": Inventory(absent=["v"])})
    )
    assert not faults(swarm)


def test_other_replicas_leave_no_fault():
    assert not faults(after_scaling_back(at("v"), node="w1"))
    assert not faults(after_scaling_back(at("v"), created_at=1))
    assert not faults(after_scaling_back(at("v", replicas=2)))
    assert not faults(after_scaling_back(at("v{{.Task.Slot}}")))
    assert not faults(after_scaling_back(at("v", labels={"shoal.disposable": "/data"})))


def test_replicas_without_the_label_keep_their_count_when_the_project_is_checked_out_elsewhere():
    swarm = from_last_release(at("/p/r1/html", on=ON_W1, replicas=2), ["w1", "w1"])
    copies = [copy(f"/p/{release}/html", "w1") for release in ("r1", "r2")]
    for count, is_refused in ((2, False), (3, True)):
        plan = deploy(swarm, at("/p/r2/html", on=ON_W1, replicas=count), *copies)
        assert bool(texts(plan, RefusalCode.SECOND_WRITER)) == is_refused
