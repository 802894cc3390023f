"""What `shoal plan` tells of a service's update."""

from api.client.dryrun import Change
from api.client.stackplan import describe_update, format_plan
from api.types.servicestatus import PlannedResult
from api.types.swarm import ContainerSpec, ReplicatedService, ServiceMode, ServiceSpec, TaskSpec
from manager.controlapi.validate import service_spec


def a_spec(*env: str, replicas: int = 1) -> ServiceSpec:
    template = TaskSpec(container_spec=ContainerSpec(image="busybox", env=list(env)))
    mode = ServiceMode(replicated=ReplicatedService(replicas=replicas))
    return service_spec(ServiceSpec(name="web", task_template=template, mode=mode))


def test_an_update_is_reported_field_by_field() -> None:
    assert list(describe_update(a_spec("A=1"), a_spec("A=1"), "")) == []
    assert list(describe_update(a_spec("A=1"), a_spec("A=2"), "its tasks would be replaced")) == [
        "service web would change; its tasks would be replaced",
        "    Env.A: changed",
    ]
    assert list(describe_update(a_spec(replicas=0), a_spec(replicas=3), "")) == [
        "service web would change; its tasks stay",
        "    Mode.Replicated.Replicas: 0 -> 3",
    ]


def test_a_refusal_names_its_object() -> None:
    changes = [Change("update", "configs", "id1", {}), Change("update", "secrets", "id2", {})]
    results = [PlannedResult(name="app", error="only updates to Labels are allowed"), PlannedResult(name="key")]
    (line,) = format_plan(changes, results)
    assert line.startswith("config app cannot be updated: only updates to Labels are allowed. Its data cannot change")
