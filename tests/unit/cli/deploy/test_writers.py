"""A deployment gives data no second writer, whatever the data and its services are called."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from api.types.volumelocations import SHARE_LABEL
from cli.swarm.deploy import writers
from cli.swarm.deploy.model import STACK
from cli.swarm.deploy.sources import Cluster, Writer
from tests.unit.cli.deploy.test_placement import NODES, copy, mounting, present, stack_of

LINKS = {"/srv/link": {"/p/dir"}, "external": {"/p/dir"}}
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


def cluster_with(**facts: Any) -> Cluster:
    return Cluster(**{"this_node": "m1", "nodes": NODES, "volumes": [], "links": LINKS} | facts)


@SAME_DATA
def test_a_service_that_has_left_the_file_must_not_keep_writing(old, new) -> None:
    def refusals(services) -> list[str]:
        return writers.second_writers(
            stack_of({"pg": mounting(new)}), present(services), cluster_with(), ["s_db"]
        ).refusals

    assert "s_db is not in the file, and still writes" in refusals({"db": mounting(old)})[0]
    assert not refusals({"db": mounting(old, replicas=0)})
    assert not refusals({"db": mounting(old), "pg": mounting(new)})


def test_a_directory_within_that_of_such_a_service_gets_a_warning() -> None:
    stack, current = stack_of({"pg": mounting("/srv/db/pg")}), present({"db": mounting("/srv/db")})
    refusals, (warning,) = writers.second_writers(stack, current, cluster_with(), ["s_db"])
    assert not refusals
    assert "may write to the same files as s_db" in warning


@SAME_DATA
def test_a_removed_service_goes_first_and_is_awaited_if_its_data_is_taken_over(old, new) -> None:
    stack, current = stack_of({"db": mounting(new)}), present({"pg": mounting(old), "cache": mounting("other")})
    assert list(writers.successors(stack, current, cluster_with(), ["s_cache", "s_pg"])) == ["s_pg"]
    assert old in writers.taken_over(stack.services[0], current, cluster_with())


def test_a_service_gives_a_volume_up_before_another_one_gets_it() -> None:
    current = present({"a": mounting("x"), "b": mounting("y")})
    stack = stack_of({"a": mounting("y"), "b": mounting("z")})
    assert writers.order_handovers(stack, current, cluster_with()) == []
    assert [(each.spec.name, each.after) for each in stack.services] == [("s_b", []), ("s_a", ["s_b"])]
    swapped = stack_of({"a": mounting("y"), "b": mounting("x")})
    assert len(writers.order_handovers(swapped, current, cluster_with())) == 2


def test_a_service_is_scaled_to_0_before_another_one_starts_on_its_volume() -> None:
    current = present({"a": mounting("x", replicas=0), "b": mounting("x")})
    stack = stack_of({"a": mounting("x"), "b": mounting("x", replicas=0)})
    stack.services[1].after = ["s_a"]
    assert writers.order_handovers(stack, current, cluster_with()) == []
    assert [(service.spec.name, service.after) for service in stack.services] == [("s_b", []), ("s_a", ["s_b"])]


def test_a_service_whose_update_is_paused_still_has_its_earlier_data() -> None:
    current, earlier = present({"a": mounting("y")}), present({"a": mounting("x")})["s_a"].spec
    stack = stack_of({"a": mounting("y"), "b": mounting("x")})
    for state, expected in (("completed", {}), ("paused", {"s_a": {"x"}})):
        current["s_a"] = msgspec.structs.replace(current["s_a"], update_state=state, previous_spec=earlier)
        assert writers.givers(stack.services[1], stack, current, cluster_with()) == expected


def test_a_rollback_returns_a_volume_to_a_dependency_only_if_that_runs() -> None:
    def rollback(running):
        stack = stack_of({"a": mounting("x"), "b": mounting("y")})
        stack.services[1].after, stack.is_rollback, stack.running = ["s_a"], True, running
        refusals = writers.order_handovers(stack, present({"a": mounting("z"), "b": mounting("x")}), cluster_with())
        return "refused" if refusals else [service.spec.name for service in stack.services]

    assert (rollback({"s_a"}), rollback(set())) == (["s_b", "s_a"], "refused")


def test_a_rollback_cannot_swap_two_volumes() -> None:
    stack = stack_of({"a": mounting("y"), "b": mounting("x")})
    stack.is_rollback, stack.running = True, {"s_a", "s_b"}
    assert len(writers.order_handovers(stack, present({"a": mounting("x"), "b": mounting("y")}), cluster_with())) == 2


def test_a_service_that_leaves_the_file_during_its_update_still_has_its_earlier_data() -> None:
    current, earlier = present({"a": mounting("y")}), present({"a": mounting("x")})["s_a"].spec
    current["s_a"] = msgspec.structs.replace(current["s_a"], update_state="paused", previous_spec=earlier)
    stack = stack_of({"b": mounting("x")})
    assert len(writers.second_writers(stack, current, cluster_with(), ["s_a"]).refusals) == 1
    assert list(writers.successors(stack, current, cluster_with(), ["s_a"])) == ["s_a"]


def beside_other_stack(service, *, key="db", node="m1", before=None) -> writers.Findings:
    """The stack `old` runs `db` on m1, with the same mount."""
    (other,) = stack_of({"db": mounting(service["volumes"][0]["source"])}).services
    spec = replace(other.spec, name="old_db", labels={STACK: "old"})
    cluster = cluster_with(others=[Writer(spec, {"m1"})])
    return writers.other_writers(stack_of({key: service}), present(before), cluster, {f"s_{key}": {node}})


@pytest.mark.parametrize("source", ["v", "/p/data"])
def test_the_same_server_in_another_stack_is_refused(source) -> None:
    (refusal,) = beside_other_stack(mounting(source)).refusals
    assert "use the stack name old. To replace that service, first run docker service rm old_db" in refusal
    assert beside_other_stack(mounting(source), key="pg").refusals


@pytest.mark.parametrize("service", [mounting("/p/data", image="other"), mounting("/var/log/app")])
def test_a_service_of_the_same_name_may_share_logs_or_be_another_program(service) -> None:
    refusals, (warning,) = beside_other_stack(service)
    assert not refusals
    assert "which old_db uses too" in warning


@pytest.mark.parametrize("keys", [{"image": "backup"}, {"replicas": 2}, {"labels": {"shoal.http.host": "example.com"}}])
def test_other_programs_and_web_applications_share_with_a_warning(keys) -> None:
    refusals, (warning,) = beside_other_stack(mounting("/p/data", **keys), key="app")
    assert not refusals
    assert "/p/data, which old_db uses too" in warning


def test_sharing_that_exists_or_is_declared_and_other_nodes_get_no_message() -> None:
    db = mounting("/p/data")
    assert beside_other_stack(db, before={"db": db}) == ([], [])
    assert beside_other_stack(db, node="w1") == ([], [])
    assert beside_other_stack(mounting("/p/data", labels={SHARE_LABEL: "true"})) == ([], [])


def test_a_service_of_a_profile_that_is_not_enabled_counts_as_another_writer() -> None:
    stack, current = stack_of({"pg": mounting("v")}), present({"db": mounting("v")})
    cluster, nodes = cluster_with(others=[Writer(current["s_db"].spec, {"m1"})]), {"s_pg": {"m1"}}
    assert "docker service rm s_db" in writers.other_writers(stack, current, cluster, nodes, ["s_db"]).refusals[0]
    assert writers.other_writers(stack, current, cluster, nodes) == ([], []), "the file has both"


def on_one_volume(key, before, labels) -> list[str]:
    stack, current = stack_of({key: mounting("d1", replicas=2, labels=labels)}), present({"db": before})
    gone = [] if key == "db" else [current["s_db"].spec]
    return writers.replicas_on_one_volume(stack, current, cluster_with(volumes=[copy("d1", "w1")]), gone)


@pytest.mark.parametrize("key", ["db", "pg"])
def test_replicas_of_a_protected_service_do_not_get_the_volume_of_one_slot(key) -> None:
    per_slot, move = mounting("d{{.Task.Slot}}", replicas=2), {"shoal.volumes": "move"}
    assert 'write "d{{.Task.Slot}}" in the file' in on_one_volume(key, per_slot, move)[0]
    assert not on_one_volume(key, per_slot, move | {SHARE_LABEL: "true"})
    assert not on_one_volume(key, mounting("d1", replicas=2), move)
    assert bool(on_one_volume(key, mounting("d1"), move)) == (key == "pg")
