"""A deployment or rollback that leaves data behind is refused, or says so."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from cli.swarm.deploy import datachecks
from cli.swarm.deploy.model import IMAGE_ID
from tests.unit.cli.deploy.test_placement import copy, mounting, present, stack_of
from tests.unit.cli.deploy.test_writers import cluster_with

OLD, NEW = copy("old", "w1", "s_db.1"), copy("new", "w1")


def at(source: str, target: str = "/data", **keys: Any) -> dict[str, Any]:
    service = mounting(source, **keys)
    service["volumes"][0]["target"] = target
    return service


def check(services, *volumes, before=None, rollback=False, is_restore=False, **facts):
    stack, current = stack_of(services), present({"db": at("old")} if before is None else before or None)
    stack.is_rollback = rollback
    leaving = current.keys() - {service.spec.name for service in stack.services}
    cluster = cluster_with(volumes=[OLD, *volumes], **facts)
    return datachecks.check(stack, current, cluster, leaving, is_restore=is_restore)


@pytest.mark.parametrize("key", ["db", "pg"])
@pytest.mark.parametrize("target", ["/data", "/data/18"])
def test_a_renamed_volume_is_refused_whatever_else_changes(key, target) -> None:
    (risk,) = check({key: at("new", target)}).risks
    assert "is in volume old, but it would mount volume new, which is empty" in risk
    assert "give the volume name: old" in risk
    assert check({key: at("old", target)}) == ([], [])


@pytest.mark.parametrize("key", ["db", "pg"])
def test_a_new_volume_at_an_unrelated_path_gets_a_warning(key) -> None:
    risks, (warning,) = check({key: at("new", "/var/cache")})
    assert not risks
    assert "is in volume old, but it would mount volume new, which is empty" in warning


@pytest.mark.parametrize(("image_id", "is_refused"), [("sha256:1", True), ("sha256:2", False)])
def test_a_build_is_the_same_program_if_its_image_is(image_id, is_refused) -> None:
    def built(name, source, image):
        service = at(source, image=name)
        return {name: service | {"labels": {IMAGE_ID: image}}}

    found = check(built("worker", "new", image_id), before=built("db", "old", "sha256:1"))
    assert (bool(found.risks), bool(found.warnings)) == (is_refused, not is_refused)


@pytest.mark.parametrize(
    ("old", "new", "is_refused"),
    [
        ({"environment": {"DB": "a", "USER": "b"}}, {"environment": {"DB": "a", "USER": "c"}}, True),
        ({"environment": {"DB": "a", "USER": "b"}}, {"environment": {"DB": "a", "USER": "b", "TZ": "UTC"}}, True),
        ({"environment": {"DB": "a"}}, {"environment": {"DB": "a", "TZ": "UTC"}}, True),
        ({"command": ["serve"]}, {"command": ["serve"], "environment": {"TZ": "UTC"}}, True),
        ({"environment": {"DB": "a", "TZ": "UTC"}}, {"environment": {"QUEUE": "a", "TZ": "UTC"}}, False),
        ({"command": ["serve"], "environment": {"DB": "a"}}, {"command": ["work"], "environment": {"DB": "a"}}, False),
    ],
)
def test_a_new_build_is_the_same_program_if_its_settings_are_similar(old, new, is_refused) -> None:
    before = at("old", image="db") | old | {"labels": {IMAGE_ID: "sha256:1"}}
    after = at("new", image="pg") | new | {"labels": {IMAGE_ID: "sha256:2"}}
    found = check({"pg": after}, before={"db": before})
    assert (bool(found.risks), bool(found.warnings)) == (is_refused, not is_refused)


def test_that_also_holds_after_the_stack_was_removed() -> None:
    specs = {name: service.spec for name, service in present({"db": at("old")}).items()}
    assert (
        "the data of s_db is in volume old"
        in check({"pg": at("new")}, before={}, removed=specs, last_deployed=specs).risks[0]
    )
    assert check({"pg": at("new")}, before={}, removed=specs) == ([], []), "an earlier deployment has removed it"


def test_that_also_holds_if_the_old_name_stays_for_another_program() -> None:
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


@pytest.mark.parametrize("new", [NEW, replace(NEW, empty=True)], ids=["copied", "created"])
def test_a_volume_that_the_user_has_prepared_gets_a_warning(new) -> None:
    risks, (warning,) = check({"db": at("new")}, new)
    assert not risks
    assert "its data is in volume old, but it would mount volume new" in warning


@pytest.mark.parametrize("key", ["db", "pg"])
def test_a_rollback_does_not_return_to_an_outdated_volume(key) -> None:
    (risk,) = check({key: at("new")}, NEW, rollback=True).risks
    assert "volume new, which lacks what was written since" in risk
    assert check({key: at("new")}, NEW, rollback=True, is_restore=True) == ([], [risk])


def test_a_rollback_returns_to_the_directory_of_a_release_with_a_warning() -> None:
    directories = [copy("/srv/1", "w1"), copy("/srv/2", "w1")]
    risks, (warning,) = check({"db": at("/srv/1")}, before={"db": at("/srv/2")}, rollback=True, directories=directories)
    assert not risks
    assert "its data is in /srv/2" in warning


def test_a_dropped_mount_gets_a_warning() -> None:
    assert check({"db": mounting()}) == ([], ["s_db: no longer writes to volume old, which keeps the data of /data"])


@pytest.mark.parametrize("source", ["bound", "/srv/link"])
def test_another_name_of_a_directory_is_no_change(source) -> None:
    assert check({"db": at(source)}, before={"db": at("/p/dir")}, directories=[copy("/p/dir", "m1")]) == ([], [])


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
