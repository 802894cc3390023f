"""Where a deployment puts services that have data."""

from typing import Any

import pytest
from msgspec.structs import replace

from api.types.labels import ANONYMOUS_LABEL
from api.types.labelstate import SlotStatus
from api.types.objects import Node
from api.types.volumelocations import LOCATION_LABEL, Location
from api.types.volumeviews import SwarmVolume
from cli.swarm.deploy.model import Stack
from tests.unit.data import stacks
from tests.unit.data.stacks import NODES, copy, mounting, reading, stack_of, swarm_with, texts


def plan(stack: Stack, *volumes: SwarmVolume, **facts: Any) -> tuple[dict[str, Location], list[str]]:
    """The locations by name, and the refusals."""
    found = stacks.plan(stack, *volumes, **facts)
    return {location.name: location for location in found.locations}, texts(found)


def placed(services: dict[str, Any], *volumes: SwarmVolume, **facts: Any) -> dict[str, str] | list[str]:
    """The node to which each service is tied, or else the risks."""
    stack = stack_of(services)
    locations, risks = plan(stack, *volumes, **facts)
    assert constraints(stack) == constraints(stack_of(services)), "a deployment writes no constraint"
    labels = {service.spec.name: service.spec.labels.get(LOCATION_LABEL) for service in stack.services}
    return risks or {name: locations[label].node_id for name, label in labels.items() if label}


def constraints(stack: Stack) -> dict[str, list[str]]:
    return {service.spec.name: service.spec.task_template.placement.constraints for service in stack.services}


def test_a_new_service_goes_to_its_volume() -> None:
    db = {"db": mounting("v")}
    assert placed(db) == {}
    assert placed(db, copy("v", "w2"), copy("other", "w1")) == {"s_db": "w2"}
    assert placed(db, copy("v", "w2"), copy("v", "w1", "s_old.1")) == {"s_db": "w1"}
    assert placed({"db": mounting("v{{.Task.Slot}}")}, copy("v1", "w2")) == {"s_db": "w2"}


CACHE = {"shoal.disposable": "true"}


def test_data_on_several_nodes_is_refused_until_a_constraint_chooses() -> None:
    copies = (copy("v", "m1"), copy("v", "w1"))
    assert placed({"db": mounting("v")}, *copies) == ["s_db: volume v is on m1 and w1"]
    assert placed({"db": mounting("v", on="node.role==worker")}, *copies) == {"s_db": "w1"}
    assert placed({"db": mounting("v", on="node.hostname==w1")}, *copies) == {}
    assert set(placed({"db": mounting("a", "b")}, copy("a", "w1"), copy("b", "w2"))) == {
        "s_db: volume a is on w1, volume b is on w2"
    }
    assert placed({"db": mounting("v", replicas=3, labels=CACHE)}, *copies, copy("v", "w2")) == {}


def test_data_that_a_service_cannot_reach_is_refused() -> None:
    assert "constraints exclude" in placed({"db": mounting("v", on="node.role==manager")}, copy("v", "w1"))[0]
    assert "project's directory is on m1" in placed({"db": mounting("v", "/p/a")}, copy("v", "w1"))[0]
    running = {"before": {"db": mounting("a")}, "homes": {"s_db": {"w2"}}}
    assert "present data of s_db is on w2" in placed({"db": mounting("v")}, copy("v", "w1"), **running)[0]


def test_a_silent_node_holds_up_only_data_that_a_record_or_the_history_names() -> None:
    db = {"db": mounting("v")}
    assert placed(db, silent=["w2"]) == {}
    assert placed(db, copy("v", "w1"), silent=["w2"]) == {"s_db": "w1"}
    swarm = swarm_with(db, {"s_db": ["w2"]})
    swarm.remove("s_db")
    assert [found.node_id for found in swarm.admit(stack_of(db), silent=["w2"]).plan.locations] == ["w2"], "it waits"
    assert not swarm.admit(stack_of(db), silent=["w1"]).plan.locations, "its node has responded, so it was removed"
    earlier = swarm_with()
    earlier.record_deployment(stacks.specs_of(db))
    assert "may be on w2, which did not respond" in texts(earlier.admit(stack_of(db), silent=["w2"]).plan)[0]


def test_a_running_service_keeps_its_place_and_its_spec() -> None:
    db, copies = {"db": mounting("v", "new")}, (copy("v", "w1", "s_db.1"), copy("v", "w2"))
    facts = {"homes": {"s_db": {"w1"}}, "silent": ["w2"]}
    assert placed(db, *copies, before=db, **facts) == {}
    pinned = {"db": mounting("v", on="node.id==w1")}
    assert placed(db, *copies, before=pinned, **facts) == {"s_db": "w1"}
    assert placed({"db": mounting("v", labels={"shoal.volumes": "move"})}, *copies, before=pinned, **facts) == {}


def test_services_that_share_a_volume_go_together() -> None:
    services = {"a": mounting("x"), "b": mounting("y"), "c": mounting("x", "y"), "d": mounting("z"), "e": mounting("z")}
    assert placed(services, copy("y", "w2")) == {"s_a": "w2", "s_b": "w2", "s_c": "w2", "s_d": "m1", "s_e": "m1"}
    assert placed({"a": mounting("x"), "b": mounting("x", on="node.hostname==w2")}) == {"s_a": "w2"}


def test_a_volume_on_shared_storage_keeps_no_services_together() -> None:
    assert placed({"a": mounting("nfs"), "b": mounting("nfs")}) == {}


def test_services_that_move_a_shared_volume_are_tied_only_to_data_that_exists() -> None:
    moving = mounting("x")
    moving["deploy"]["labels"] = {"shoal.volumes": "move"}
    services, homes = {"a": moving, "b": moving}, {"s_a": {"w2"}, "s_b": {"w2"}}
    assert placed(services) == {}
    assert placed(services, copy("x", "w2")) == {"s_a": "w2", "s_b": "w2"}
    assert placed(services, copy("x", "w2", "s_a.1", "s_b.1"), before=services, homes=homes) == {}


def test_a_writable_directory_keeps_its_service_on_one_node() -> None:
    services = {"app": mounting("/srv/app"), "proxy": mounting("/var/run/docker.sock", "/etc/localtime")}
    assert [service.spec.labels.get("shoal.volumes") for service in stack_of(services).services] == ["stay", None]
    assert placed(services) == {"s_app": "m1", "s_proxy": "m1"}
    assert placed({"app": mounting("/etc/localtime")}) == {}
    assert placed(services, before=services, homes={"s_app": {"w1"}}) == {"s_app": "w1"}
    assert placed({"renamed": mounting("/srv/app")}, before=services, homes={"s_app": {"w1"}}) == {"s_renamed": "w1"}
    assert placed({"app": mounting("/srv/app", labels={"shoal.volumes": "prefer"})}) == {}
    assert placed({"app": mounting("bound")}) == {"s_app": "m1"}


def test_a_service_goes_to_the_node_on_which_its_directory_has_data() -> None:
    app, both = {"app": mounting("/srv/app")}, [copy("/srv/app", "w1"), copy("/srv/app", "w2")]
    assert placed(app, directories=both[1:]) == {"s_app": "w2"}
    assert placed(app, directories=both) == ["s_app: directory /srv/app is on w1 and w2"]
    assert placed({"app": mounting("/srv/app", labels={"shoal.volumes": "prefer"})}, directories=both) == {}
    assert placed(app, silent=["w2"], allow_empty_volumes=["/srv/app"]) == {"s_app": "m1"}
    running = {"before": app, "homes": {"s_app": {"m1"}}}
    assert placed(app, directories=both, silent=["w2"], **running) == {"s_app": "m1"}
    other = {"before": {"app": mounting("/srv/other")}, "directories": both}
    assert placed(app, homes={"s_app": {"w1"}}, **other) == {"s_app": "w1"}
    assert "the present data of s_app is on m1" in placed(app, homes={"s_app": {"m1"}}, **other)[0]


def test_new_replicas_do_not_start_on_empty_volumes_of_other_nodes() -> None:
    data, running = copy("v", "w1", "s_db.1"), {"before": {"db": mounting("v")}, "homes": {"s_db": {"w1"}}}
    (refusal,) = placed({"db": mounting("v", replicas=3)}, data, **running)
    assert refusal.startswith("s_db: several replicas would write to volume v")
    assert placed({"db": mounting("v", replicas=3, labels=CACHE)}, data, **running) == {}


def test_a_reader_runs_where_the_files_are() -> None:
    web, on_w1 = {"web": reading("/media", replicas=3)}, [copy("/media", "w1")]
    assert placed(web) == placed(web, directories=[copy("/media", node) for node in NODES]) == {}
    assert placed(web, directories=on_w1) == {"s_web": "w1"}
    assert "cannot run" in placed({"web": reading("/media", on="node.role==manager")}, directories=on_w1)[0]
    assert placed(web | {"app": mounting("/media")}) == {"s_web": "m1", "s_app": "m1"}
    assert placed(web | {"app": mounting("/media", on="node.role==worker")}) == {"s_web": "w1", "s_app": "w1"}
    assert placed(web, directories=on_w1, silent=["w2"]) == {}
    pinned = {"web": reading("/media", on="node.id==w1")}
    assert placed(web, before=pinned, silent=["w1"]) == {"s_web": "w1"}


ON_WORKERS = [copy("/media", "w1"), copy("/media", "w2")]


def test_a_single_reader_gets_one_of_several_nodes_with_the_files() -> None:
    web = reading("/media")
    assert placed({"web": web}, directories=ON_WORKERS) == {"s_web": "w1"}
    web["volumes"] += reading("/pages")["volumes"]
    assert placed({"web": web}, directories=[*ON_WORKERS, copy("/pages", "w2")]) == {"s_web": "w2"}


def test_new_replicas_may_not_read_a_directory_that_one_of_their_nodes_lacks() -> None:
    web = {"web": reading("/media", replicas=2)}
    (refusal,) = placed(web, directories=ON_WORKERS)
    assert "the directory /media is on w1 and w2, but its replicas can also run on m1" in refusal
    for harmless in ({"before": web}, {"allow_empty_volumes": ["/media"]}, {"is_restore": True}):
        assert placed(web, directories=ON_WORKERS, **harmless) == {}
    assert placed({"web": reading("/media", replicas=2, on="node.role==worker")}, directories=ON_WORKERS) == {}
    assert placed({"web": reading("/media") | {"deploy": {"mode": "global"}}}, directories=ON_WORKERS) == {}
    swarm = swarm_with()
    manager = swarm.view.get(Node, "m1")
    swarm.put(replace(manager, spec=replace(manager.spec, availability="drain")))
    found = swarm.admit(stack_of(web), *ON_WORKERS).plan
    assert (found.refusals, found.locations) == ([], [])


@pytest.mark.parametrize("first", ["w1", "w2"])
def test_a_reader_keeps_its_node_when_another_one_gets_the_files(first) -> None:
    web = {"web": reading("/media", replicas=3)}
    located = {"web": reading("/media", replicas=3, labels={LOCATION_LABEL: "/media"})}
    facts = {"before": located, "locations": {"/media": Location(name="/media", node_id=first, shared=True)}}
    assert placed(web, directories=ON_WORKERS, **facts) == {"s_web": first}


def test_a_bind_mount_does_not_change_to_an_empty_path() -> None:
    before, after = mounting("/p/1/data"), mounting("/p/1/data")
    after["volumes"][0]["source"] = "/p/2/data"
    facts = {"before": {"db": before}, "homes": {"s_db": {"m1"}}}
    assert "data is in directory /p/1/data" in placed({"db": after}, directories=[copy("/p/1/data", "m1")], **facts)[0]
    assert placed({"db": after}, directories=[copy("/p/2/data", "m1")], **facts) == {"s_db": "m1"}


MOVE = {"shoal.volumes": "move"}


@pytest.mark.parametrize(
    ("services", "facts"),
    [
        ({"db": mounting("v")}, {}),
        ({"db": mounting("v", labels=MOVE)}, {}),
        ({"a": mounting("v"), "b": mounting("v")}, {}),
        ({"db": mounting("/p/data")}, {}),
        ({"db": mounting("/srv/data")}, {}),
        ({"db": reading("/media")}, {"directories": [copy("/media", "m1")]}),
    ],
)
def test_an_unchanged_deployment_changes_neither_specs_nor_locations(services, facts) -> None:
    first, second = stack_of(services), stack_of(services)
    locations, _ = plan(first, copy("v", "m1"), **facts)
    homes = {service.spec.name: {"m1"} for service in first.services}
    volume = copy("v", "m1", *(f"{name}.1" for name in homes))
    again, risks = plan(second, volume, before=first, homes=homes, locations=locations, **facts)
    assert locations
    assert (again, risks) == ({name: replace(location, replaces="m1") for name, location in locations.items()}, [])
    assert [service.spec for service in second.services] == [service.spec for service in first.services]


def test_only_data_that_the_file_shares_is_for_all_replicas() -> None:
    def shared(services) -> bool:
        return plan(stack_of(services), copy("v", "w1"))[0]["v"].shared

    assert not shared({"db": mounting("v", labels=MOVE)})
    assert shared({"web": mounting("v", replicas=2)})
    assert shared({"web": mounting("v"), "worker": mounting("v")})
    assert shared({"web": mounting("v", replicas=2, on="node.hostname==w1", labels=MOVE)})


def test_a_refusal_names_the_place_that_is_in_doubt() -> None:
    app = {"app": mounting("html", "/media")}
    copies = [copy("/media", "m1"), copy("/media", "w1")]
    assert [refusal.place for refusal in stacks.plan(app, *copies).refusals] == ["/media"]
    assert stacks.plan(app, *copies, allow_empty_volumes=["html"]).refusals
    assert not stacks.plan(app, *copies, allow_empty_volumes=["/media"]).refusals


def test_new_replicas_with_their_own_volumes_are_not_tied_to_the_first_ones() -> None:
    services = {"db": mounting("v{{.Task.Slot}}", replicas=2)}
    locations, _ = plan(first := stack_of(services), copy("v1", "w1"), copy("v2", "w1"))
    volumes = (copy("v1", "w1", "s_db.1"), copy("v2", "w1", "s_db.2"))
    again, _ = plan(stack_of(services), *volumes, before=first, homes={"s_db": {"w1"}}, locations=locations)
    assert (locations["v1"].shared, again["v1"].shared) == (True, False)


def test_a_task_that_has_ended_keeps_an_earlier_constraint_until_its_image_changes() -> None:
    before = {"seed": mounting("v", on="node.id==w1", restart="no")}
    for image, expected in (("app", ["node.id==w1"]), ("app:2", [])):
        stack = stack_of({"seed": mounting("v", restart="no", image=image)})
        plan(stack, copy("v", "w1", "s_seed.1"), before=before, homes={"s_seed": {"w1"}})
        assert constraints(stack) == {"s_seed": expected}


def test_a_deployment_from_another_manager_leaves_a_project_directory_where_it_is() -> None:
    db, both = {"db": mounting("/p/data")}, [copy("/p/data", "m1"), copy("/p/data", "w1")]
    running = {"this_node": "w1", "before": {"db": mounting("/p/data", on="node.id==m1")}, "homes": {"s_db": {"m1"}}}
    assert placed(db, directories=both, **running) == {"s_db": "m1"}
    assert placed({"renamed": db["db"]}, directories=both, **running) == {"s_renamed": "m1"}
    assert placed(db, this_node="w1", directories=both[:1]) == {"s_db": "m1"}, "after docker stack rm"
    elsewhere = {"db": mounting("/p/data", on="node.hostname==w1")}
    assert "constraints exclude" in placed(elsewhere, directories=both[:1], **running)[0]
    assert placed(elsewhere, directories=both, **running) == {}, "the user has copied it"
    more = {"db": mounting("/p/data", "/p/conf")}
    assert "no files in /p/conf" in placed(more, directories=[*both, copy("/p/conf", "w1")], **running)[0]


def test_data_on_a_node_that_has_left_is_not_replaced_by_an_empty_copy() -> None:
    services = {"web": mounting("v"), "worker": mounting("v")}
    lost = replace(copy("v", "gone", "s_web.1", "s_worker.1"), current=True)
    assert placed(services, lost, before=services) == {"s_web": "gone", "s_worker": "gone"}
    before = {"app": mounting("/srv/app", on="node.id==gone")}
    assert "has left the swarm" in placed({"app": mounting("/srv/app")}, before=before, homes={"s_app": ["gone"]})[0]


def test_a_renamed_volume_is_refused() -> None:
    after = mounting("data")
    after["volumes"][0]["source"] = "pgdata"
    facts, old = {"before": {"db": mounting("data")}, "homes": {"s_db": {"w1"}}}, copy("data", "w1", "s_db.1")
    refusal = "s_db: its data is in volume data, but it would mount volume pgdata, which is empty"
    refusal += ". To keep the data, give the volume name: data in the file"
    assert placed({"db": after}, old, **facts) == [refusal]
    assert placed({"db": after}, old, copy("pgdata", "w1"), **facts) == {"s_db": "w1"}


def anonymous(name: str, **keys: Any) -> dict[str, Any]:
    """As `anonymous.name_volumes` leaves it."""
    service = mounting(name, **keys)
    service["volumes"][0] |= {"target": "/data", "volume": {"labels": {ANONYMOUS_LABEL: "/data"}}}
    return service


def test_a_renamed_service_does_not_lose_its_anonymous_volume() -> None:
    before, data = {"db": anonymous("s_db-{{.Task.Slot}}")}, copy("s_db-1", "w1", "s_db.1")
    assert "the data of s_db is in volume s_db-1" in placed({"pg": anonymous("s_pg-1")}, data, before=before)[0]
    other_image = {"fork": anonymous("s_fork-1", image="other")}
    assert "the data of s_db is in volume s_db-1" in str(placed(other_image, data, before=before)), "it is left behind"
    assert placed({"minio": anonymous("s_minio-1", image="minio", command=["server"])}, data, before=before) == {}
    cache = {"db": anonymous("s_db-{{.Task.Slot}}", labels={"shoal.disposable": "true"})}
    assert placed(other_image, data, before=cache) == {}
    assert placed({"web": mounting(image="other")}, data, before=before) == {}
    other_program = {"db": mounting(image="other"), "pg": anonymous("s_pg-1")}
    assert "the data of s_db is in volume s_db-1" in str(placed(other_program, data, before=before))


def test_an_adopted_volume_gets_no_second_replica() -> None:
    facts = {"before": {"app": anonymous("0f3a", on="node.id==w1")}, "homes": {"s_app": {"w1"}}}
    (risk,) = placed({"app": anonymous("0f3a", replicas=3)}, copy("0f3a", "w1", "s_app.1"), **facts)
    assert "has /data of the first replica" in risk


def test_a_rollback_to_a_volume_that_was_pruned_is_refused() -> None:
    stack = stack_of({"db": mounting("dbvol")})
    stack.is_rollback = True
    assert plan(stack, copy("pgvol", "w1", "s_pg.1"))[1][0].startswith("s_db: no node has its volume dbvol any more")


def owned(node: str, *owners: str, used: bool = True) -> SwarmVolume:
    return replace(copy("v", node, *(owners if used else ())), current=True, owners=list(owners))


@pytest.mark.parametrize("exists", [True, False], ids=["pruned", "removed before"])
def test_a_renamed_service_takes_over_the_copies_of_its_slots(exists) -> None:
    copies = owned("w1", "s_db.2", used=exists), owned("w2", "s_db.1", used=exists)
    before = {"db": mounting("v")} if exists else None
    assert placed({"pg": mounting("v")}, *copies, before=before) == {"s_pg": "w2"}
    assert placed({"pg": mounting("v", replicas=2, labels=CACHE)}, *copies, before=before) == {}
    assert placed({"pg": mounting("v", on="node.hostname==w1")}, *copies, before=before) == {}
    rivals = owned("w1", "s_other.1", used=False), owned("w2", "s_db.1", used=False)
    assert placed({"pg": mounting("v", replicas=2, labels=CACHE)}, *rivals) == ["s_pg: volume v is on w1 and w2"]


def test_the_advice_fits_the_refusal() -> None:
    def remedies(services, *volumes, before=None) -> str:
        (refusal,) = stacks.plan(services, *volumes, before=before, homes={"s_app": ["gone"]}).refusals
        return ". ".join(refusal.remedies)

    assert remedies({"db": mounting("v")}, copy("v", "w1"), copy("v", "w2")).startswith("Among several copies")
    lost = remedies({"app": mounting("/srv/app")}, before={"app": mounting("/srv/app", on="node.id==gone")})
    assert lost == "Copy the directory to the same path on another node"


def test_a_lost_directory_is_missed_after_a_rename_or_the_removal_of_the_stack() -> None:
    lost = {"/srv/up": Location(name="/srv/up", node_id="gone")}
    db, restored = {"pg": mounting("v", "/srv/up")}, copy("v", "w1")
    assert placed(db, restored, locations=lost) == ["s_pg: the directory /srv/up was on a node that has left the swarm"]
    assert placed(db, restored, locations=lost, directories=[copy("/srv/up", "w1")]) == {"s_pg": "w1"}
    down = {"/srv/up": Location(name="/srv/up", node_id="w2")}
    assert "directory /srv/up is on w2" in placed(db, restored, locations=down, silent=["w2"])[0]


def app_on(constraint: str, *sources: str, **keys: Any) -> dict[str, Any]:
    return {"app": mounting(*(sources or ["/srv/app"]), on=constraint, **keys)}


ON_W1 = {"before": app_on("node.hostname==w1"), "homes": {"s_app": {"w1"}}}


def test_a_constrained_service_gets_a_location_for_its_directory() -> None:
    assert placed(app_on("node.hostname==w1")) == {"s_app": "w1"}
    assert placed(app_on("node.hostname==w1"), directories=[copy("/srv/app", "w1")]) == {"s_app": "w1"}
    assert placed(app_on("node.role==worker"), **ON_W1) == placed(app_on(""), **ON_W1) == {"s_app": "w1"}


def test_the_scheduler_chooses_among_the_nodes_that_a_constraint_allows() -> None:
    first, second = stack_of(app_on("node.role==worker")), stack_of(app_on("node.role==worker"))
    assert plan(first) == ({}, [])
    assert first.services[0].spec.labels[LOCATION_LABEL] == "/srv/app"
    stored = {"/srv/app": Location(name="/srv/app", node_id="w2")}
    again, _ = plan(second, before=first, homes={"s_app": {"w2"}}, locations=stored)
    assert again == {"/srv/app": replace(stored["/srv/app"], replaces="w2")}
    assert second.services[0].spec == first.services[0].spec


def test_the_location_of_a_constrained_service_lets_replicas_spread() -> None:
    spread = app_on("node.role==worker", replicas=3, labels=CACHE)
    assert placed(spread) == placed(spread, before=spread, homes={"s_app": {"w1", "w2"}}) == {}
    locations, _ = plan(first := stack_of(app_on("node.hostname==w1")))
    again, risks = plan(stack_of(spread), before=first, homes={"s_app": {"w1"}}, locations=locations)
    assert (again["/srv/app"].shared, risks) == (False, [])
    everywhere = app_on("node.role==worker")
    everywhere["app"]["deploy"] = {"mode": "global", "placement": {"constraints": ["node.role==worker"]}}
    assert placed(everywhere) == {}


@pytest.mark.parametrize("source", ["v", "/srv/app"])
def test_a_rollback_keeps_the_constraints_that_allow_the_node_with_the_data(source) -> None:
    stack = stack_of(app_on("node.hostname==w2", source))
    stack.is_rollback = True
    facts = ON_W1 | {"before": app_on("node.hostname==w1", source), "directories": [copy("/srv/app", "w1")]}
    assert plan(stack, copy("v", "w1", "s_app.1"), **facts)[1] == []
    assert stack.services[0].spec.task_template.placement.constraints == ["node.hostname==w1"]


@pytest.mark.parametrize("source", ["v", "/srv/app"])
def test_a_constraint_that_excludes_the_node_with_the_data_is_refused(source) -> None:
    stack = stack_of(app_on("node.hostname==w2", source))
    facts = ON_W1 | {"before": app_on("node.hostname==w1", source), "directories": [copy("/srv/app", "w1")]}
    locations, risks = plan(stack, copy("v", "w1", "s_app.1"), **facts)
    assert risks == ["s_app: its data is on w1, which the placement constraints exclude"]
    assert locations[source].node_id == "w2", "for --allow-empty-volumes"


def test_a_constraint_takes_a_service_to_the_copy_of_its_directory() -> None:
    app, both = app_on("node.hostname!=w1"), [copy("/srv/app", "w1"), copy("/srv/app", "w2")]
    assert placed(app, directories=both, **ON_W1) == {"s_app": "w2"}
    assert placed(app, **ON_W1) == {"s_app": "m1"}, "it has no files"
    assert "constraints exclude" in placed(app, silent=["w1"], **ON_W1)[0]


def test_a_constraint_may_exclude_a_node_for_which_no_replica_would_wait() -> None:
    swarm = swarm_with(app_on("", "v"), {"s_app": ["w1"]})
    service = swarm.view.service_named("s_app")
    swarm.put(replace(service, slots=service.slots | {2: SlotStatus(home="w2", removed_at=1)}))

    def refusals(services) -> list[str]:
        return texts(swarm.admit(stack_of(services), copy("v", "w1", "s_app.1"), copy("v", "w2", "s_app.2")).plan)

    assert not refusals(app_on("node.hostname==w1", "v"))
    assert not refusals(app_on("node.hostname==m1", "v", labels=MOVE))
    assert "its data is on w1" in refusals(app_on("node.hostname==m1", "v", replicas=0))[0]
    assert "its data is on w1" in refusals(app_on("node.hostname==w2", "v"))[0]


@pytest.mark.parametrize("path", ["/var/run/mysqld", "/var/run/docker.sock", "/proc", "/var/log"])
def test_a_new_single_replica_with_a_bind_mount_runs_on_the_home_node_of_its_stack(path) -> None:
    services = {"a": reading(path), "b": reading(path)}
    assert placed(services) == {"s_a": "m1", "s_b": "m1"}
    locations, _ = plan(first := stack_of(services))
    later = {"this_node": "w1", "before": first, "locations": locations, "homes": {"s_a": ["m1"], "s_b": ["m1"]}}
    assert placed(services | {"c": reading(path)}, **later) == {"s_a": "m1", "s_b": "m1", "s_c": "m1"}
    assert placed(services, before=services, homes={"s_a": ["w1"], "s_b": ["w2"]}) == {}, "they run already"
    for keys in ({"replicas": 2}, {"on": "node.role==worker"}, {"labels": {"shoal.volumes": "prefer"}}):
        assert placed({"a": reading(path, **keys)}) == {}
