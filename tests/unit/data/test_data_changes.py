"""A deployment or rollback that leaves data behind is refused, or says so."""

from typing import NamedTuple

import pytest
from msgspec.structs import replace

from api.types.dataplan import RefusalCode
from api.types.labels import ANONYMOUS_LABEL, STACK_LABEL
from api.types.labelstate import SlotStatus
from api.types.volumelocations import DataLocation, location_id
from cli.swarm.deploy.model import IMAGE_ID
from manager.data import records
from tests.unit.data.stacks import Swarm, at, copy, mounting, plan, specs_of, stack_of, swarm_with, texts

OLD, NEW = copy("old", "w1", "s_db.1"), copy("new", "w1")


class Findings(NamedTuple):
    risks: list[str]
    warnings: list[str]


def check(services, *volumes, before=None, rollback=False, **facts):
    stack, before = stack_of(services), before or {"db": at("old")}
    stack.is_rollback = rollback
    found = plan(stack, OLD, *volumes, before=before, **facts)
    # The placement has its own tests.
    risks = [text for text in texts(found) if "would mount" in text]
    return Findings(risks, found.warnings)


@pytest.mark.parametrize("key", ["db", "pg"])
@pytest.mark.parametrize("target", ["/data", "/data/18"])
def test_a_renamed_volume_is_refused_whatever_else_changes(key, target) -> None:
    (risk,) = check({key: at("new", target)}).risks
    assert "is in volume old, but it would mount volume new, which is empty" in risk
    assert "give the volume name: old" in risk
    assert check({key: at("old", target)}).risks == []


def test_a_path_is_not_dropped_for_an_empty_volume_at_another_one() -> None:
    (risk,) = texts(plan({"db": at("new", "/var/cache")}, OLD, before={"db": at("old")}))
    assert "its data at /data is in volume old, but that path would have no mount" in risk
    (filled,) = texts(plan({"db": at("new", "/var/cache")}, OLD, NEW, before={"db": at("old")}))
    assert "that path would have no mount" in filled, "the files of a cache are no copy"
    for services in ({"pg": at("new", "/var/cache", image="other")}, {"db": at("new", "/var/cache"), "pg": at("old")}):
        assert not texts(plan(services, OLD, before={"db": at("old")})), "no program looks for the data in vain"


@pytest.mark.parametrize("is_rollback", [False, True])
def test_a_service_does_not_return_to_the_only_volume_that_it_had_at_another_path(is_rollback) -> None:
    first, second = stack_of({"db": at("old")}), {"db": at("new", "/vendor/pg", image="vendor-pg")}
    swarm = Swarm()
    swarm.deploy(first)
    swarm.deploy(second, OLD, NEW, allow_empty_volumes=["old"])
    first.is_rollback = is_rollback
    assert texts(swarm.admit(first, OLD, NEW).plan, RefusalCode.LEFT_DATA)
    assert not texts(swarm.admit(first, OLD, replace(NEW, empty=True)).plan), "nothing was written since"
    assert not texts(swarm.admit(stack_of(second), OLD, NEW).plan)


def test_a_service_with_several_volumes_may_drop_one_and_mount_it_again() -> None:
    swarm = Swarm()
    for extras in (["old"], ["old", "new"], ["new"]):
        swarm.deploy({"db": mounting("rows", *extras)}, OLD, NEW, allow_empty_volumes=["old"])
    assert not swarm.admit(stack_of({"db": mounting("rows", "new", "old")}), OLD, NEW).plan.refusals


def test_the_name_of_a_build_says_nothing_about_its_program() -> None:
    def built(name, source):
        return {name: at(source, image=name) | {"labels": {IMAGE_ID: f"sha256:{name}"}}}

    assert check(built("pg", "new"), before=built("db", "old")).risks


def test_a_renamed_volume_is_also_refused_after_the_stack_was_removed() -> None:
    def refusals(last_deployed):
        swarm = swarm_with({"db": at("old")})
        swarm.record_deployment(specs_of(last_deployed))
        swarm.remove("s_db")
        return texts(swarm.admit(stack_of({"pg": at("new")}), OLD).plan)

    assert "the data of s_db is in volume old" in refusals({"db": at("old")})[0]
    assert not refusals({"web": mounting()}), "an earlier deployment has removed it"


def test_a_renamed_volume_is_also_refused_if_another_program_keeps_the_old_service_name() -> None:
    (risk,) = check({"pg": at("new"), "db": mounting(image="redis")}).risks
    assert risk.startswith("s_pg: the data of s_db is in volume old, but it would mount volume new, which is empty")
    assert check({"pg": at("old"), "db": mounting(image="redis")}) == ([], [])
    assert check({"pg": at("new"), "db": at("old")}) == ([], []), "a second database"
    other_program = {"pg": at("new"), "db": at("cache", image="redis")}
    assert check(other_program, copy("cache", "w1")).risks == [risk]
    reader = at("old")
    reader["volumes"][0]["read_only"] = True
    assert not check({"pg": at("new"), "db": reader}).risks


def test_another_program_gets_its_own_volume() -> None:
    risks, (warning,) = check({"cache": at("new", image="redis")})
    assert not risks
    assert "the data of s_db is in volume old" in warning
    assert check({"cache": at("new", "/cache", image="redis")}) == ([], [])


def test_another_program_in_the_place_of_data_needs_confirmation_unless_a_flag_names_it() -> None:
    services, before = {"maria": at("new", image="mariadb")}, {"db": at("old")}
    found = plan(services, OLD, before=before)
    assert found.losses == ["s_maria: the data of s_db is in volume old, but it would mount volume new"]
    assert plan(services, OLD, before=before, allow_empty_volumes=["new"]).losses == []
    assert plan(services, replace(OLD, empty=True), before=before).losses == []


def test_a_volume_that_the_user_has_prepared_is_shown_in_the_plan() -> None:
    found = plan({"db": at("new")}, OLD, NEW, before={"db": at("old")})
    assert (found.refusals, found.warnings) == ([], [])
    assert "change the data of s_db at /data: old -> new" in found.lines
    (risk,) = check({"db": at("new")}, replace(NEW, empty=True)).risks
    assert "but it would mount volume new, which is empty" in risk


def after_an_upgrade(name="db"):
    """The database has changed from the volume `old` to `new`."""
    swarm = Swarm()
    swarm.deploy({"db": at("old")})
    swarm.deploy({name: at("new")}, OLD, allow_empty_volumes=["new"])
    return swarm


@pytest.mark.parametrize("name", ["db", "pg"])
@pytest.mark.parametrize("is_removed", [False, True])
def test_an_older_file_does_not_return_to_the_volume_that_the_service_has_left(name, is_removed) -> None:
    swarm = after_an_upgrade(name)
    if is_removed:
        swarm.remove(f"s_{name}")
    (refusal,) = swarm.admit(stack_of({"db": at("old")}), OLD, NEW).plan.refusals
    assert (refusal.code, refusal.place) == (RefusalCode.LEFT_DATA, "old")
    assert not swarm.admit(stack_of({name: at("new")}), OLD, NEW).plan.refusals


def test_a_user_can_name_the_volume_that_was_left_and_then_the_other_one_is_outdated() -> None:
    swarm = after_an_upgrade()
    swarm.deploy({"db": at("old")}, OLD, NEW, allow_empty_volumes=["old"])
    swarm.deploy({"db": at("old")}, OLD, NEW)
    assert texts(swarm.admit(stack_of({"db": at("new")}), OLD, NEW).plan, RefusalCode.LEFT_DATA)


def test_a_volume_that_was_left_is_free_for_another_service_and_once_the_new_one_is_gone() -> None:
    swarm = after_an_upgrade()
    assert not swarm.admit(stack_of({"db": at("new"), "dump": at("old")}), OLD, NEW).plan.refusals
    swarm.remove("s_db")
    assert not swarm.admit(stack_of({"db": at("old")}), OLD).plan.refusals


def test_a_named_volume_allows_no_other_change() -> None:
    before, after = {"db": at("old"), "kv": at("keys")}, {"db": at("new"), "kv": at("typo")}
    found = plan(after, OLD, copy("keys", "w1"), before=before, allow_empty_volumes=["new"])
    assert [refusal.place for refusal in found.refusals] == ["typo"]


def test_a_volume_of_the_image_above_the_data_is_refused() -> None:
    service = at("old", "/var/lib/pg/data")
    above = {"type": "volume", "source": "pg-1", "target": "/var/lib/pg", "volume": {"labels": {ANONYMOUS_LABEL: "/"}}}
    after = {"db": service | {"volumes": [*service["volumes"], above]}}
    (refusal,) = plan(after, OLD, before={"db": service}).refusals
    assert "the image may keep its files in a new volume at /var/lib/pg" in refusal.text
    assert not plan(after, OLD, before={"db": service}, allow_empty_volumes=[refusal.place]).refusals
    assert not plan(after, OLD, before=after).refusals


@pytest.mark.parametrize("key", ["db", "pg"])
def test_a_rollback_does_not_return_to_an_outdated_volume(key) -> None:
    (risk,) = check({key: at("new")}, NEW, rollback=True).risks
    assert "volume new, which lacks what was written since" in risk
    assert check({key: at("new")}, NEW, rollback=True, is_restore=True) == ([], [])


def test_a_rollback_returns_to_the_directory_of_a_release() -> None:
    stack = stack_of({"db": at("/srv/1")})
    stack.is_rollback = True
    found = plan(stack, copy("/srv/1", "w1"), copy("/srv/2", "w1"), before={"db": at("/srv/2")})
    assert not found.refusals
    assert "change the data of s_db at /data: /srv/2 -> /srv/1" in found.lines


def test_a_rollback_says_which_mount_it_drops() -> None:
    stack = stack_of({"db": mounting()})
    stack.is_rollback = True
    found = plan(stack, OLD, before={"db": at("old")})
    assert (found.refusals, found.lines) == ([], ["unmount /data of s_db; volume old keeps its files"])


@pytest.mark.parametrize("source", ["bound", "/srv/link"])
def test_another_name_of_a_directory_is_no_change(source) -> None:
    directories = [copy("/p/dir", "m1"), copy("/srv/link", "m1", path="/p/dir")]
    assert check({"db": at(source)}, before={"db": at("/p/dir")}, directories=directories) == ([], [])


PER_SLOT = "d{{.Task.Slot}}"
SLOTS = [copy("d1", "w1", "s_db.1"), copy("d2", "w2", "s_db.2")]


@pytest.mark.parametrize("key", ["db", "pg"])
@pytest.mark.parametrize("source", ["new{{.Task.Slot}}", "d1", "d2"])
def test_every_slot_keeps_its_volume_and_the_hint_names_the_template(key, source) -> None:
    before = {"db": at(PER_SLOT, replicas=2)}
    (risk,) = check({key: at(source, replicas=2)}, *SLOTS, before=before).risks
    assert f'give the volume name: "{PER_SLOT}" in the file' in risk
    assert check({key: at(PER_SLOT, replicas=2)}, *SLOTS, before=before) == ([], [])


def test_the_hint_has_the_earlier_name_of_a_renamed_service() -> None:
    service = at("{{.Service.Name}}-{{.Task.Slot}}", replicas=2)
    (risk,) = check({"pg": service}, copy("s_db-2", "w1"), before={"db": service}).risks
    assert 'name: "s_db-{{.Task.Slot}}"' in risk


def test_a_rollback_does_not_return_the_second_slot_to_an_outdated_volume() -> None:
    before = {"db": at("d1", replicas=2)}
    (risk,) = check({"db": at(PER_SLOT, replicas=2)}, *SLOTS, before=before, rollback=True).risks
    assert "volume d2, which lacks what was written since" in risk


def test_slots_that_come_or_go_lose_no_data() -> None:
    assert check({"db": at(PER_SLOT, replicas=2)}, SLOTS[0], before={"db": at("d1")}) == ([], [])
    assert check({"db": at("d1")}, *SLOTS, before={"db": at(PER_SLOT, replicas=2)}) == ([], [])


def with_both():
    service = at("new")
    service["volumes"] += at("old", "/old")["volumes"]
    return service


@pytest.mark.parametrize(
    "between",
    [[{"db": at("new"), "dump": at("old")}], [{"db": with_both()}], [{"db": at("new")}, {"db": {"image": "app"}}]],
    ids=["another service keeps it", "another path keeps it", "a file has no volume"],
)
def test_a_volume_stays_outdated_whatever_is_deployed_in_between(between) -> None:
    swarm = Swarm()
    swarm.deploy({"db": at("old")})
    for services in between:
        swarm.deploy(services, OLD, NEW, allow_empty_volumes=[] if "volumes" in services["db"] else ["new"])
    assert texts(swarm.admit(stack_of({"db": at("old")}), OLD, NEW).plan, RefusalCode.LEFT_DATA)


def test_a_path_does_not_get_an_empty_volume_because_its_data_moves_to_another_path() -> None:
    assert "which is empty" in check({"db": with_both()}).risks[0]


def test_a_change_of_directory_is_refused_while_the_node_with_the_data_is_down() -> None:
    swarm = Swarm()
    swarm.deploy({"db": at("/srv/a")})
    refusals = texts(swarm.admit(stack_of({"db": at("/srv/b")}), silent=["w1"]).plan)
    assert any("its data is in directory /srv/a" in text for text in refusals)
    assert not texts(swarm.admit(stack_of({"db": at("/srv/a")}), silent=["w1"]).plan)


def test_a_new_directory_is_refused_while_a_node_that_may_have_its_files_is_silent() -> None:
    services = {"db": at("/srv/a")}
    assert texts(plan(services, silent=["w1"])) == ["s_db: directory /srv/a may be on w1, which did not respond"]
    assert not texts(plan(services, silent=["w1"], allow_empty_volumes=["/srv/a"]))
    assert not texts(plan(services, silent=["w1"], is_restore=True))
    assert not texts(plan(services))


def test_an_empty_directory_of_a_finished_job_is_not_new_while_another_node_is_silent() -> None:
    swarm, services = Swarm(), {"export": at("/srv/a") | {"deploy": {"mode": "replicated-job"}}}
    for location in swarm.deploy(services, homes=()).locations:
        row = DataLocation(id=location_id("s", location.name), stack="s", name=location.name, node_id=location.node_id)
        swarm.put(row)
    assert not texts(swarm.admit(stack_of(services), silent=["w2"]).plan)


def test_a_directory_of_a_service_without_replicas_is_new_only_when_it_is_added_or_started() -> None:
    swarm, services = Swarm(), {"console": at("/srv/a", replicas=0)}
    swarm.deploy(services, homes=())
    assert not texts(swarm.admit(stack_of(services), silent=["w2"]).plan)
    for edited in (at("/srv/a"), at("/srv/b", replicas=0)):
        assert "may be on w2" in "".join(texts(swarm.admit(stack_of({"console": edited}), silent=["w2"]).plan))


@pytest.mark.parametrize("source", ["data", "/etc/localtime", "/var/run/docker.sock"])
def test_a_silent_node_does_not_hold_up_a_new_volume_or_a_file_of_the_host(source: str) -> None:
    assert not texts(plan({"db": at(source)}, silent=["w1"]))


SEVENTEEN, EIGHTEEN = {"db": at("old", "/pg/data")}, {"db": at("new", "/pg")}


def upgraded():
    swarm = Swarm()
    swarm.deploy(SEVENTEEN)
    swarm.deploy(EIGHTEEN, OLD, allow_empty=True)
    return swarm


def test_each_change_between_two_major_versions_needs_consent() -> None:
    swarm = upgraded()
    for services in (SEVENTEEN, EIGHTEEN, SEVENTEEN):
        assert texts(swarm.admit(stack_of(services), OLD, NEW).plan, RefusalCode.LEFT_DATA)
        swarm.deploy(services, OLD, NEW, allow_empty=True)


def test_a_docker_rollback_to_the_earlier_major_version_is_a_change_of_data() -> None:
    swarm = upgraded()
    before = swarm.view.service_named("s_db")
    after = records.admit_service(swarm.view, before, replace(before, spec=specs_of(SEVENTEEN)[0]), "")
    assert [(old.place, new.place) for old, new in records.unaccepted_changes(after)] == [("new", "old")]
    assert not list(records.unaccepted_changes(records.adopt_volumes(after)))


def test_the_volume_of_a_failed_attempt_does_not_pass_for_a_prepared_one() -> None:
    swarm = Swarm()
    swarm.deploy(SEVENTEEN)
    record = swarm.admit(stack_of(EIGHTEEN), OLD, allow_empty=True).records["s_db"]
    swarm.run(specs_of(SEVENTEEN)[0], ["w1"], record, previous_spec=specs_of(EIGHTEEN)[0])
    swarm.put(records.settle_after_update(swarm.view, swarm.view.service_named("s_db"), has_run=True))
    assert texts(swarm.admit(stack_of(EIGHTEEN), OLD, NEW).plan)
    assert not texts(swarm.admit(stack_of(SEVENTEEN), OLD, NEW).plan)


def test_a_deployment_does_not_accept_the_node_to_which_a_docker_command_has_sent_the_service() -> None:
    swarm, (spec,) = Swarm(), specs_of({"db": at("old")})
    swarm.run(replace(spec, labels={STACK_LABEL: "s"}), ["m1"])
    slots = {1: SlotStatus(home="m1", left_volumes={"old": ["w1"]})}
    swarm.put(replace(swarm.view.service_named("s_db"), slots=slots))
    (text,) = texts(swarm.admit(stack_of({"db": at("old")}), copy("old", "w1"), copy("old", "m1", "s_db.1")).plan)
    assert "has started on m1 without the data that volume old has on w1" in text
