"""Where a deployment puts services that have data."""

from __future__ import annotations

from typing import Any

from api.types.objects import Node, NodeDescription
from api.types.swarm import NodeSpec, ServiceSpec
from api.types.volumeviews import SwarmVolume
from cli.swarm.deploy.model import Stack, Workstation
from cli.swarm.deploy.placement import Cluster, Placer
from cli.swarm.deploy.stack import translate
from cli.swarm.deploy.swarm import Deployed

NODES = {
    name: Node(id=name, role=role, spec=NodeSpec(availability="active"), description=NodeDescription(hostname=name))
    for name, role in {"m1": "manager", "w1": "worker", "w2": "worker"}.items()
}


def mounting(*sources: str, on: str = "", replicas: int = 1, **keys: Any) -> dict[str, Any]:
    mounts = [
        {"type": "bind" if each[0] == "/" else "volume", "source": each, "target": f"/{each}"} for each in sources
    ]
    deploy = {"replicas": replicas, "placement": {"constraints": [on] if on else []}}
    return {"image": "app", "volumes": mounts, "deploy": deploy, **keys}


def stack_of(services: dict[str, Any]) -> Stack:
    client = Workstation(
        read=bytes,
        variable={}.get,
        is_project_path=lambda path: path.startswith("/p/"),
        copy_of={}.get,
        is_manager=True,
    )
    bound = {"driver_opts": {"o": "bind", "type": "none", "device": "/p/dir"}}
    return translate("s", {"services": services, "volumes": {"bound": bound}}, client)[0]


def copy(name: str, node: str, *slots: str, status: str = "") -> SwarmVolume:
    return SwarmVolume(name=name, node_id=node, node=node, slots=list(slots), status=status)


def placed(
    services: dict[str, Any], *volumes: SwarmVolume, before: dict[str, Any] | None = None, **facts: Any
) -> dict[str, str] | list[str]:
    """The node to which each service is constrained, or else the risks."""
    stack = stack_of(services)
    specs: list[ServiceSpec] = [each.spec for each in stack_of(before).services] if before else []
    cluster = Cluster(this_node="m1", nodes=NODES, volumes=list(volumes), **facts)
    placer = Placer(stack, {spec.name: Deployed("id", 1, spec) for spec in specs}, cluster)
    placer.place()
    return placer.risks or {
        each.spec.name: text.removeprefix("node.id==")
        for each in stack.services
        for text in each.spec.task_template.placement.constraints
        if text.startswith("node.id==")
    }


def test_a_new_service_goes_to_its_volume() -> None:
    db = {"db": mounting("v")}
    assert placed(db) == {}
    assert placed(db, copy("v", "w2"), copy("other", "w1")) == {"s_db": "w2"}
    assert placed(db, copy("v", "w2"), copy("v", "w1", status="old copy, kept until you remove it")) == {"s_db": "w2"}
    assert placed(db, copy("v", "w2"), copy("v", "w1", "s_old.1")) == {"s_db": "w1"}
    assert placed({"db": mounting("v{{.Task.Slot}}")}, copy("v1", "w2")) == {"s_db": "w2"}


def test_data_on_several_nodes_is_refused_until_a_constraint_chooses() -> None:
    copies = (copy("v", "m1"), copy("v", "w1"))
    assert placed({"db": mounting("v")}, *copies) == ["s_db: volume v is on m1 and w1"]
    assert placed({"db": mounting("v", on="node.role==worker")}, *copies) == {"s_db": "w1"}
    assert placed({"db": mounting("v", on="node.hostname==w1")}, *copies) == {}
    assert placed({"db": mounting("a", "b")}, copy("a", "w1"), copy("b", "w2")) == [
        "s_db: volume a is on w1, volume b is on w2"
    ]
    assert placed({"db": mounting("v", replicas=3)}, *copies, copy("v", "w2")) == {}


def test_data_that_a_service_cannot_reach_is_refused() -> None:
    assert "constraints exclude" in placed({"db": mounting("v", on="node.role==manager")}, copy("v", "w1"))[0]
    assert "project's directory is on m1" in placed({"db": mounting("v", "/p/a")}, copy("v", "w1"))[0]
    running = {"before": {"db": mounting("a")}, "homes": {"s_db": {"w2"}}}
    assert "present data of s_db is on w2" in placed({"db": mounting("v")}, copy("v", "w1"), **running)[0]


def test_a_silent_node_may_have_the_volume() -> None:
    assert "did not respond (w2: timeout)" in placed({"db": mounting("v")}, unanswered=["w2: timeout"])[0]
    assert placed({"db": mounting("v")}, copy("v", "w1"), unanswered=["w2: timeout"]) == {"s_db": "w1"}


def test_a_running_service_keeps_its_place_and_its_spec() -> None:
    db, copies = {"db": mounting("v", "new")}, (copy("v", "w1", "s_db.1"), copy("v", "w2"))
    facts = {"homes": {"s_db": {"w1"}}, "unanswered": ["m2: timeout"]}
    assert placed(db, *copies, before=db, **facts) == {}
    pinned = {"db": mounting("v", on="node.id==w1")}
    assert placed(db, *copies, before=pinned, **facts) == {"s_db": "w1"}
    assert placed({"db": mounting("v", labels={"shoal.volumes": "move"})}, *copies, before=pinned, **facts) == {}


def test_services_that_share_a_volume_go_together() -> None:
    services = {"a": mounting("x"), "b": mounting("y"), "c": mounting("x", "y"), "d": mounting("z"), "e": mounting("z")}
    assert placed(services, copy("y", "w2")) == {"s_a": "w2", "s_b": "w2", "s_c": "w2", "s_d": "m1", "s_e": "m1"}
    assert placed({"a": mounting("x"), "b": mounting("x", on="node.hostname==w2")}) == {"s_a": "w2"}


def test_services_that_move_a_shared_volume_keep_no_constraint() -> None:
    moving = mounting("x")
    moving["deploy"]["labels"] = {"shoal.volumes": "move"}
    services, homes = {"a": moving, "b": moving}, {"s_a": {"w2"}, "s_b": {"w2"}}
    assert placed(services) == {}
    assert placed(services, copy("x", "w2")) == {"s_a": "w2", "s_b": "w2"}
    assert placed(services, copy("x", "w2", "s_a.1", "s_b.1"), before=services, homes=homes) == {}


def test_a_writable_directory_keeps_its_service_on_one_node() -> None:
    services = {"app": mounting("/srv/app"), "proxy": mounting("/var/run/docker.sock", "/etc/localtime")}
    assert [each.spec.labels.get("shoal.volumes") for each in stack_of(services).services] == ["stay", None]
    assert placed(services) == {"s_app": "m1"}
    assert placed(services, before=services, homes={"s_app": {"w1"}}) == {}
    assert placed({"renamed": mounting("/srv/app")}, before=services, homes={"s_app": {"w1"}}) == {"s_renamed": "w1"}
    assert placed({"app": mounting("/srv/app", labels={"shoal.volumes": "prefer"})}) == {}
    assert placed({"app": mounting("bound")}) == {"s_app": "m1"}


def test_a_service_goes_to_the_node_on_which_its_directory_has_data() -> None:
    app, both = {"app": mounting("/srv/app")}, [copy("/srv/app", "w1"), copy("/srv/app", "w2")]
    assert placed(app, directories=both[1:]) == {"s_app": "w2"}
    assert placed(app, directories=both) == ["s_app: the directory /srv/app is on w1 and w2"]
    assert placed({"app": mounting("/srv/app", labels={"shoal.volumes": "prefer"})}, directories=both) == {}
    assert "did not respond (w2: timeout)" in placed(app, unsearched=["w2: timeout"])[0]
    assert placed(app, before=app, homes={"s_app": {"m1"}}, directories=both, unsearched=["w2: timeout"]) == {}
    other = {"before": {"app": mounting("/srv/other")}, "directories": both}
    assert placed(app, homes={"s_app": {"w1"}}, **other) == {}
    assert "the present data of s_app is on m1" in placed(app, homes={"s_app": {"m1"}}, **other)[0]


def test_the_socket_of_a_worker_gets_a_warning() -> None:
    socket = "/var/run/docker.sock"
    stack = stack_of({"any": mounting(socket), "manager": mounting(socket, on="node.role==manager")})
    placer = Placer(stack, {}, Cluster(this_node="m1", nodes=NODES, volumes=[]))
    placer.place()
    assert [note.partition(":")[0] for note in placer.notes] == ["s_any"]


def test_new_replicas_do_not_start_on_empty_volumes_of_other_nodes() -> None:
    data, running = copy("v", "w1", "s_db.1"), {"before": {"db": mounting("v")}, "homes": {"s_db": {"w1"}}}
    refusal = "s_db: volume v is on w1, and new replicas may run on other nodes"
    assert placed({"db": mounting("v", replicas=3)}, data, **running) == [refusal]
    assert placed({"db": mounting("v", replicas=3, on="node.hostname==w1")}, data, **running) == {}
    placer = Placer(stack_of({"db": mounting("v", replicas=2)}), {}, Cluster(this_node="m1", nodes=NODES, volumes=[]))
    placer.place()
    assert [note.partition(".")[0] for note in placer.notes] == ["s_db: each node has its own volume v"]


def reading(path: str, **keys: Any) -> dict[str, Any]:
    service = mounting(path, **keys)
    service["volumes"][0]["read_only"] = True
    return service


def test_a_reader_runs_where_the_files_are() -> None:
    web, on_w1 = {"web": reading("/media", replicas=3)}, [copy("/media", "w1")]
    assert placed(web) == placed(web, directories=[copy("/media", each) for each in NODES]) == {}
    assert placed(web, directories=on_w1) == {"s_web": "w1"}
    assert "cannot run" in placed({"web": reading("/media", on="node.role==manager")}, directories=on_w1)[0]
    assert placed(web | {"app": mounting("/media")}) == {"s_web": "m1", "s_app": "m1"}
    assert placed(web, directories=on_w1, unsearched=["w2: timeout"]) == {}
    pinned = {"web": reading("/media", on="node.id==w1")}
    assert placed(web, before=pinned, unsearched=["w1: timeout"]) == {"s_web": "w1"}


def test_a_bind_mount_does_not_change_to_an_empty_path() -> None:
    before, after = mounting("/p/1/data"), mounting("/p/1/data")
    after["volumes"][0]["source"] = "/p/2/data"
    facts = {"before": {"db": before}, "homes": {"s_db": {"m1"}}}
    assert "data is in /p/1/data" in placed({"db": after}, directories=[copy("/p/1/data", "m1")], **facts)[0]
    assert placed({"db": after}, directories=[copy("/p/2/data", "m1")], **facts) == {"s_db": "m1"}
