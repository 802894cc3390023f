"""A deployment gives data no second writer, whatever the data and its services are called."""

import pytest
from msgspec.structs import replace

from api.types.dataplan import RefusalCode
from api.types.datarecords import Grant
from api.types.objects import UpdateStatus
from api.types.volumelocations import SHARE_LABEL
from api.types.volumesets import VolumeSet
from cli.swarm.deploy.plan import dataplan
from manager.data import records
from manager.migrations.datarecords import Migration
from tests.unit.data.stacks import Swarm, at, copy, mounting, plan, present, specs_of, stack_of, swarm_with, texts

LINKS = [copy("/srv/link", "m1", path="/p/dir"), copy("external", "m1", path="/p/dir")]
SAME_DATA = pytest.mark.parametrize(
    ("old", "new"),
    [
        ("v", "v"),
        ("v-1", "v-{{.Task.Slot}}"),
        ("v-{{.Task.Slot}}", "v-1"),
        ("/p/dir", "bound"),
        ("bound", "/srv/link"),
        ("/p/dir/", "external"),
    ],
)
MOVE = {"shoal.volumes": "move"}


def second_writers(found):
    return texts(found, RefusalCode.SECOND_WRITER)


@SAME_DATA
def test_a_service_that_has_left_the_file_must_not_keep_writing(old, new) -> None:
    def refusals(before):
        homes = {"s_db": ["m1"], "s_pg": ["m1"]}
        return second_writers(plan({"pg": mounting(new)}, *LINKS, before=before, homes=homes, prune=False))

    assert "s_db is not in the file, and still writes" in refusals({"db": mounting(old)})[0]
    assert refusals({"db": mounting(old), "pg": mounting(new)}), "another client has created the new service"
    assert not refusals({"db": mounting(old, replicas=0)})


def test_a_service_that_leaves_the_file_may_go_on_sharing_what_that_file_declared() -> None:
    swarm = Swarm()
    swarm.deploy({"web": mounting("v"), "worker": mounting("v")})
    assert not swarm.admit(stack_of({"web": mounting("v")}), prune=False).plan.refusals


def test_a_grant_from_a_file_with_one_of_them_stopped_starts_no_second_writer() -> None:
    swarm = Swarm()
    swarm.deploy({"db": mounting("v"), "pg": mounting("v", replicas=0)})
    assert second_writers(swarm.admit(stack_of({"pg": mounting("v")}), prune=False).plan)


def test_a_directory_inside_that_of_a_service_that_left_the_file_is_refused() -> None:
    found = plan(
        {"pg": mounting("/srv/db/pg")}, before={"db": mounting("/srv/db")}, homes={"s_db": ["m1"]}, prune=False
    )
    assert "s_db is not in the file, and still writes to directory /srv/db" in second_writers(found)[0]


@SAME_DATA
def test_a_removed_service_goes_first_and_is_awaited_if_its_data_is_taken_over(old, new) -> None:
    stack = stack_of({"db": mounting(new)})
    found = plan(stack, *LINKS, before={"pg": mounting(old), "cache": mounting("other")})
    assert list(dataplan.find_heirs(found, stack)) == ["s_pg"]
    assert old in found.gained["s_db"]
    assert found.replaces == {"s_db": "s_pg"}


def ordered(stack, before):
    """The services with those that each waits for; or the refusals."""
    refusals = dataplan.order_handovers(plan(stack, before=before), stack, present(before))
    return refusals or [(service.spec.name, service.after) for service in stack.services]


def test_a_service_gives_a_volume_up_before_another_one_gets_it() -> None:
    before = {"a": mounting("x"), "b": mounting("y")}
    assert ordered(stack_of({"a": mounting("y"), "b": mounting("z")}), before) == [("s_b", []), ("s_a", ["s_b"])]
    first, second = ordered(stack_of({"a": mounting("y"), "b": mounting("x")}), before)
    assert "cannot be updated first" in first
    assert "cannot be updated first" in second


def test_a_service_is_scaled_to_0_before_another_one_starts_on_its_volume() -> None:
    stack = stack_of({"a": mounting("x"), "b": mounting("x", replicas=0)})
    stack.services[1].after = ["s_a"]
    assert ordered(stack, {"a": mounting("x", replicas=0), "b": mounting("x")}) == [("s_b", []), ("s_a", ["s_b"])]


def during_an_update(state):
    """Of the service `a`, from the volume `x` to `y`."""
    swarm, (earlier,), (spec,) = Swarm(), specs_of({"a": mounting("x")}), specs_of({"a": mounting("y")})
    swarm.run(spec, previous_spec=earlier, update_status=UpdateStatus(state=state))
    return swarm


def test_a_service_whose_update_is_paused_still_has_its_earlier_data() -> None:
    for state, expected in (("completed", {}), ("paused", {"s_a": {"x"}})):
        stack = stack_of({"a": mounting("y"), "b": mounting("x")})
        assert dataplan.find_givers(during_an_update(state).admit(stack).plan, stack, "s_b") == expected


def test_a_service_that_leaves_the_file_during_its_update_still_has_its_earlier_data() -> None:
    swarm, stack = during_an_update("paused"), stack_of({"b": mounting("x")})
    assert len(second_writers(swarm.admit(stack, prune=False).plan)) == 1
    assert list(dataplan.find_heirs(swarm.admit(stack).plan, stack)) == ["s_a"]


def test_a_rollback_returns_a_volume_to_a_dependency_only_if_that_runs() -> None:
    def rollback(running):
        stack = stack_of({"a": mounting("x"), "b": mounting("y")})
        stack.services[1].after, stack.is_rollback, stack.running = ["s_a"], True, running
        return ordered(stack, {"a": mounting("z"), "b": mounting("x")})

    assert rollback({"s_a"}) == [("s_b", []), ("s_a", ["s_b"])]
    assert "cannot be updated first" in rollback(set())[0]


def test_a_service_that_is_not_selected_gives_no_volume_up() -> None:
    stack = stack_of({"pg": mounting("v")})
    stack.unselected = specs_of({"db": mounting()})
    assert "Also pass --service db" in second_writers(plan(stack, before={"db": mounting("v")}))[0]


def beside_other_stack(service, *, theirs=None, node="m1"):
    """The stack `old` runs the same service."""
    swarm = Swarm()
    swarm.run(*specs_of(stack_of({"db": theirs or service}, "old")), [node])
    source = service["volumes"][0]["source"]
    return swarm, swarm.admit(stack_of({"db": service}), copy(source, "m1"))


@pytest.mark.parametrize("source", ["v", "/p/data", "outside", "/srv/db"])
def test_a_second_stack_does_not_get_the_data_of_the_first(source) -> None:
    assert second_writers(beside_other_stack(mounting(source, labels={"shoal.disposable": "true"}))[1].plan)
    (refusal,) = second_writers(beside_other_stack(mounting(source))[1].plan)
    assert refusal.split(". ")[1].endswith("mount that with :ro")
    assert "use the stack name old. To replace that service, first run docker service rm old_db" in refusal


def test_stacks_may_share_the_hosts_own_files() -> None:
    found = beside_other_stack(mounting("/var/log/apps"))[1].plan
    assert (found.refusals, found.warnings) == ([], [])


def test_stacks_that_have_shared_a_volume_before_may_do_so_again() -> None:
    swarm, admission = beside_other_stack(mounting("v"))
    record = replace(admission.records["s_db"], grants=[Grant(place="v", service="old_db")])
    swarm.run(*specs_of({"db": mounting("v")}), ["m1"], record)
    swarm.remove("s_db")
    assert not swarm.admit(stack_of({"db": mounting("v")}), copy("v", "m1")).plan.refusals


def test_declared_sharing_and_other_nodes_get_no_message() -> None:
    labelled = mounting("/p/data", labels={SHARE_LABEL: "true"})
    for _, admission in (beside_other_stack(mounting("/p/data"), node="w1"), beside_other_stack(labelled)):
        assert (admission.plan.refusals, admission.plan.warnings) == ([], [])


def test_a_service_of_a_profile_that_is_not_enabled_counts_as_another_writer() -> None:
    swarm = swarm_with({"db": mounting("v")}, {"s_db": ["m1"]})
    found = swarm.admit(stack_of({"pg": mounting("v")}), copy("v", "m1"), leaving=[], removed=[]).plan
    assert "docker service rm s_db" in second_writers(found)[0]


def test_one_file_grants_its_sharing_without_a_warning() -> None:
    admission = Swarm().admit(stack_of({"web": mounting("v"), "worker": mounting("v")}))
    assert (admission.plan.refusals, admission.plan.warnings) == ([], [])
    assert admission.records["s_web"].grants == [Grant(place="v", service="s_worker")]


def on_one_volume(key, before, labels):
    after = {key: at("d1", replicas=2, labels=labels, on="node.id==w1")}
    homes = {"s_db": ["w1"] * before["deploy"]["replicas"]}
    return texts(plan(after, copy("d1", "w1"), copy("d2", "w1"), before={"db": before}, homes=homes))


@pytest.mark.parametrize("key", ["db", "pg"])
def test_replicas_of_a_protected_service_do_not_get_the_volume_of_one_slot(key) -> None:
    assert 'name: "d{{.Task.Slot}}" in the file' in on_one_volume(key, at("d{{.Task.Slot}}", replicas=2), MOVE)[0]
    assert not on_one_volume(key, at("d1", replicas=2), MOVE)
    assert "several replicas would write" in on_one_volume(key, at("d1"), MOVE)[0]
    assert not on_one_volume(key, at("d1"), MOVE | {SHARE_LABEL: "true"})


def test_a_renamed_service_keeps_its_grant_to_share_with_another_stack() -> None:
    swarm, logs = Swarm(), copy("/p/logs", "m1")
    swarm.run(specs_of(stack_of({"app": at("/p/logs")}, "t"))[0], ["m1"])
    (web,) = specs_of({"web": at("/p/logs")})
    swarm.run(web, ["m1"], replace(records.record_of_spec(web), grants=[Grant(place="/p/logs", service="t_app")]))
    assert not texts(swarm.admit(stack_of({"proxy": at("/p/logs")}), logs).plan)


def test_the_migration_grants_a_volume_that_one_service_names_by_its_slot() -> None:
    swarm = Swarm()
    for spec in specs_of({"db": at("d-{{.Task.Slot}}"), "backup": at("d-1", "/b", image="other")}):
        swarm.run(spec, ["w1"])
        swarm.put(replace(swarm.view.service_named(spec.name), data=None))
    record = Migration(swarm.view).record(swarm.view.service_named("s_db"))
    assert record.grants == [Grant(place="d-{{.Task.Slot}}", service="s_backup")]


def test_a_return_is_harmless_only_if_all_later_volumes_are_known_to_be_empty():
    swarm, filled, empty = Swarm(), (copy("v1", "w1"), copy("v2", "w1")), copy("typo", "w1", empty=True)
    for volume in ("v1", "v2", "typo"):
        swarm.deploy({"db": at(volume)}, *filled, empty, allow_empty_volumes=["typo"])

    def return_to(volume, *copies):
        return swarm.admit(stack_of({"db": at(volume)}), *copies).plan

    corrected, older = return_to("v2", *filled, empty), return_to("v1", *filled, empty)
    assert (corrected.harmless, corrected.refusals, older.harmless) == (["v2"], [], [])
    assert "its data is in volume v2, but it would mount volume v1" in older.refusals[0].text
    assert return_to("v2", *filled).harmless == []
    assert return_to("v1", *filled).refusals
    swarm.put(VolumeSet(id="set", node_id="w1", members=[], volumes=["typo"], missing={"typo": "is another one"}))
    assert return_to("v2", *filled, empty).harmless == []
