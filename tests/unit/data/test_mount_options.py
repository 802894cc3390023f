"""A path keeps its data when its mount becomes read-only, gets another subpath, or is replaced by a tmpfs."""

import pytest
from msgspec.structs import replace

from api.types.dataplan import DataRequest, DataService
from api.types.volumelocations import LOCATION_LABEL
from daemon.features.volumes import survey
from manager.data import records
from tests.unit.data.stacks import Swarm, at, copy, specs_of, stack_of, texts

DATA = copy("data", "w1")


def read_only(source, **keys):
    service = at(source, **keys)
    service["volumes"][0]["read_only"] = True
    return service


def within(subpath, source="data", target="/data"):
    service = at(source, target)
    service["volumes"][0]["volume"] = {"subpath": subpath}
    return service


def deployed(*services, copies=(DATA,)):
    swarm = Swarm()
    for service in services:
        swarm.deploy({"db": service}, *copies)
    return swarm


def plan_for(swarm, service, *copies, name="db", **options):
    return swarm.admit(stack_of({name: service}), *copies, **options).plan


@pytest.mark.parametrize("source", ["data", "/srv/data", "/p/data"])
@pytest.mark.parametrize("was_read_only", [False, True])
def test_a_read_only_mount_does_not_leave_the_node_with_its_data(source, was_read_only):
    rows = copy(source, "w1")
    files = [at(source, on="node.hostname==w1"), *[read_only(source, on="node.hostname==w1")] * was_read_only]
    swarm = deployed(*files, copies=[rows])
    elsewhere = read_only(source, on="node.hostname==m1")
    assert [refusal.place for refusal in plan_for(swarm, elsewhere, rows).refusals] == [source]
    assert not plan_for(swarm, elsewhere, rows, allow_empty_volumes=[source]).refusals
    assert not plan_for(swarm, read_only(source, on="node.hostname==w1"), rows).refusals


def test_a_location_keeps_a_service_with_the_volume_that_it_no_longer_writes():
    plan = plan_for(deployed(at("data")), read_only("data"), DATA, copy("data", "w2", empty=True))
    assert not plan.refusals
    assert plan.placements["s_db"].labels == {LOCATION_LABEL: "data"}
    assert [location.node_id for location in plan.locations] == ["w1"]


@pytest.mark.parametrize("name", ["db", "pg"])
@pytest.mark.parametrize("other", [at("other"), read_only("other")], ids=["writable", "read-only"])
def test_a_path_keeps_its_record_while_it_is_read_only(other, name):
    swarm = deployed(at("data"))
    for _ in range(2):
        swarm.deploy({name: read_only("data")}, DATA)
    (text,) = texts(plan_for(swarm, other, DATA, name=name))
    assert "its data is in volume data, but it would mount volume other" in text
    assert not plan_for(swarm, at("data"), DATA, name=name).refusals


def test_a_renamed_service_that_only_reads_is_created_with_the_record():
    swarm = deployed(at("data"))
    stack = stack_of({"pg": read_only("data")})
    record = swarm.admit(stack, DATA).records["s_pg"]
    assert [mount.place for mount in records.mounts_of(specs_of(stack)[0], record.mounts)] == ["data"]


@pytest.mark.parametrize(("first", "second"), [("data", "other"), ("/srv/v1", "/srv/v2")])
def test_a_mount_that_was_always_read_only_may_change_its_source(first, second):
    swarm = deployed(read_only(first), copies=[copy(first, "w1")])
    assert not plan_for(swarm, read_only(second), copy(first, "w1")).refusals


def test_a_record_from_before_a_change_of_read_only_data_causes_no_refusal_and_no_fault():
    swarm = Swarm()
    swarm.run(specs_of({"db": read_only("other")})[0], ["w1"], records.record_of_spec(specs_of({"db": at("data")})[0]))
    assert not list(records.unaccepted_changes(swarm.view.service_named("s_db")))
    assert not plan_for(swarm, read_only("other"), DATA).refusals


def test_a_volume_may_be_added_below_a_read_only_one():
    service = read_only("data")
    service["volumes"] += at("cache", "/data/cache")["volumes"]
    assert not plan_for(deployed(at("data"), read_only("data")), service, DATA).refusals


@pytest.mark.parametrize("name", ["db", "pg"])
@pytest.mark.parametrize(("old", "new"), [("", "pg"), ("pg", ""), ("pg", "pg18")])
def test_another_subpath_is_other_data(old, new, name):
    swarm = deployed(within(old))
    copies = [DATA, copy("data/pg", "w1")]
    (refusal,) = plan_for(swarm, within(new), *copies, name=name).refusals
    assert refusal.text.endswith(f"with subpath: {old}" if old else "without a subpath")
    assert not plan_for(swarm, within(new), *copies, name=name, allow_empty_volumes=[refusal.place]).refusals
    assert not plan_for(swarm, within(f"./{old}"), *copies, name=name).refusals
    assert not plan_for(swarm, within(new), copy("data", "w1", empty=True), name=name).refusals


def test_the_nodes_are_asked_about_the_subpath_that_a_service_gives_up():
    request = DataRequest(services=[DataService(spec=specs_of({"db": at("data")})[0])])
    assert survey.places_to_survey(deployed(within("pg")).view, "s", request)[1] == ["data/pg"]


def test_a_subpath_may_be_added_at_another_path():
    swarm = deployed(at("data"))
    assert plan_for(swarm, within("pg", target="/data/pg"), DATA).refusals, "/data would lose its other files"
    both = at("data")
    both["volumes"] += within("logs", target="/logs")["volumes"]
    assert not plan_for(swarm, both, DATA).refusals


def test_a_filled_volume_with_an_empty_subpath_is_not_prepared():
    swarm = deployed(at("data"))
    copies = [DATA, copy("other", "w1")]
    assert "has no files in its subpath pg" in texts(plan_for(swarm, within("pg", "other"), *copies))[0]
    assert not plan_for(swarm, within("pg", "other"), *copies, copy("other/pg", "w1")).refusals


def test_the_subpath_of_a_record_of_release_0_5_comes_from_the_spec():
    (spec,) = specs_of({"db": within("pg")})
    record = records.record_of_spec(spec)
    swarm = Swarm()
    swarm.run(spec, ["w1"], replace(record, mounts=[replace(mount, subpath=None) for mount in record.mounts]))
    copies = [DATA, copy("data/pg", "w1")]
    assert not plan_for(swarm, within("pg"), *copies).refusals
    assert plan_for(swarm, at("data"), *copies).refusals


def test_a_path_keeps_its_record_while_it_has_a_tmpfs():
    in_memory = at("data") | {"volumes": [{"type": "tmpfs", "target": "/data"}]}
    swarm = deployed(at("data"))
    swarm.deploy({"db": in_memory}, DATA, allow_empty_volumes=["data"])
    swarm.deploy({"db": in_memory}, DATA)
    (text,) = texts(plan_for(swarm, at("new"), DATA))
    assert "its data is in volume data, but it would mount volume new" in text
    assert not plan_for(swarm, at("data"), DATA).refusals


def test_a_new_mount_may_hide_files_on_a_node_that_has_not_responded():
    nested = at("data")
    nested["volumes"] += at("inner", "/data/inner")["volumes"]
    swarm = deployed(at("data"))
    assert any(
        "inner of volume data, whose node did not" in text
        for text in texts(plan_for(swarm, nested, DATA, silent=["w1"]))
    )
    assert not plan_for(swarm, nested, DATA, silent=["w2"]).refusals
