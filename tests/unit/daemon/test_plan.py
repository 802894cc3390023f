"""What `shoald plan` tells of a service's update."""

from __future__ import annotations

from api.types.swarm import ContainerSpec, ReplicatedService, ServiceMode, ServiceSpec, TaskSpec
from daemon.commands.plan import _spec, compared
from manager.controlapi.validate import service_spec


def a_spec(*env: str, replicas: int = 1) -> ServiceSpec:
    template = TaskSpec(container_spec=ContainerSpec(image="busybox", env=list(env)))
    mode = ServiceMode(replicated=ReplicatedService(replicas=replicas))
    return service_spec(ServiceSpec(name="web", task_template=template, mode=mode))


def test_an_update_is_reported_field_by_field() -> None:
    assert list(compared(a_spec("A=1"), a_spec("A=1"))) == []
    assert list(compared(a_spec("A=1"), a_spec("A=2"))) == [
        "service web would change; its tasks would be replaced",
        '    TaskTemplate.ContainerSpec.Env: ["A=1"] -> ["A=2"]',
    ]
    assert list(compared(a_spec(), a_spec(replicas=3))) == [
        "service web would change; its tasks stay",
        "    Mode.Replicated.Replicas: 1 -> 3",
    ]


def test_long_values_are_cut() -> None:
    assert "…" in list(compared(a_spec(), a_spec("A=" + "x" * 500)))[1]


def test_a_stack_without_a_number_leaves_a_scaled_service_as_it_is() -> None:
    labels = {"shoal.scale": "2-10 cpu=60%"}
    body = {"Name": "web", "Labels": labels, "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}}
    now = _spec(body | {"Mode": {"Replicated": {"Replicas": 7}}}, {})
    assert list(compared(now, _spec(body | {"Mode": {"Replicated": {}}}, {}, now))) == []
    (_, change) = compared(now, _spec(body | {"Mode": {"Replicated": {"Replicas": 3}}}, {}, now))
    assert change == "    Mode.Replicated.Replicas: 7 -> 3"
