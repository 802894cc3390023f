"""How specs of services and tasks are shown from API 1.25 on."""

import json
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from api.server.convert.specs import service_spec
from api.server.convert.swarm import service_view, task_view
from api.types import lenient
from api.types.objects import Endpoint, Service, Task, TaskState, TaskStatus
from api.types.swarm import (
    BindOptions,
    ContainerSpec,
    Driver,
    EndpointSpec,
    GlobalJob,
    Mount,
    Privileges,
    ResourceRequirements,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    SwarmSpec,
    TaskDefaults,
    TaskSpec,
    Ulimit,
    UpdateConfig,
)
from manager.controlapi import validate
from manager.controlapi.defaults import with_defaults
from manager.spec.specequal import specs_equal

BARE = ServiceSpec(name="web", task_template=TaskSpec(container_spec=ContainerSpec(image="busybox")))
FULL = ServiceSpec(
    name="web",
    task_template=TaskSpec(
        container_spec=ContainerSpec(
            image="busybox",
            mounts=[Mount(type="bind", source="/a", target="/b", consistency="cached", bind_options=BindOptions())],
        ),
        resources=ResourceRequirements(),
        restart_policy=RestartPolicy(condition="none"),
    ),
    update_config=UpdateConfig(order="start-first"),
    endpoint_spec=EndpointSpec(),
)


def test_omitted_spec_fields_stay_omitted() -> None:
    assert service_spec(validate.service_spec(BARE)) == {
        "Name": "web",
        "Labels": {},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox", "Isolation": "default"},
            "ForceUpdate": 0,
            "Runtime": "container",
        },
        "Mode": {"Replicated": {"Replicas": 1}},
    }


def test_fields_for_other_operating_systems_are_ignored() -> None:
    given = lenient.decode(b'{"Image": "busybox", "Isolation": "process"}', ContainerSpec)
    assert given == BARE.task_template.container_spec
    log = TaskDefaults(log_driver=Driver(name="gelf"))
    assert with_defaults(SwarmSpec(task_defaults=log)).task_defaults == TaskDefaults()


def test_a_present_section_is_written_with_all_its_fields() -> None:
    shown = service_spec(validate.service_spec(FULL))
    rules = {"Parallelism": 0, "FailureAction": "pause", "MaxFailureRatio": 0, "Order": "start-first"}
    assert (shown["UpdateConfig"], shown["EndpointSpec"]) == (rules, {"Mode": "vip"})
    template = shown["TaskTemplate"]
    assert (template["Resources"], template["RestartPolicy"]) == ({}, {"Condition": "none", "MaxAttempts": 0})
    (mount,) = template["ContainerSpec"]["Mounts"]
    assert mount["BindOptions"] == {"Propagation": "rprivate"}


def test_zeros_are_written_where_dockerd_writes_them() -> None:
    container = ContainerSpec(image="busybox", privileges=Privileges(), ulimits=[Ulimit(name="core")])
    template = TaskSpec(container_spec=container)
    given = ServiceSpec(name="web", task_template=template, update_config=UpdateConfig(max_failure_ratio=0.0))
    shown = json.dumps(service_spec(validate.service_spec(given)))
    assert '"MaxFailureRatio": 0,' in shown, "not 0.0"
    assert '"Privileges": {"CredentialSpec": null, "SELinuxContext": null, "NoNewPrivileges": false}' in shown
    assert '"Ulimits": [{"Name": "core", "Hard": 0, "Soft": 0}]' in shown
    half = replace(given, update_config=UpdateConfig(max_failure_ratio=0.5))
    assert service_spec(half)["UpdateConfig"]["MaxFailureRatio"] == 0.5


@pytest.mark.promise("1.29/services.inspect.query.insertDefaults")
def test_a_service_spec_shows_defaults_on_request() -> None:
    shown = service_spec(validate.service_spec(BARE), defaults=True)
    assert shown["UpdateConfig"] == shown["RollbackConfig"]
    assert shown["UpdateConfig"]["Monitor"] == 5_000_000_000
    assert shown["TaskTemplate"]["RestartPolicy"] == {"Condition": "any", "Delay": 5_000_000_000, "MaxAttempts": 0}
    assert shown["TaskTemplate"]["ContainerSpec"]["StopGracePeriod"] == 10_000_000_000
    job = replace(BARE, mode=ServiceMode(global_job=GlobalJob()))
    assert service_spec(job, defaults=True)["UpdateConfig"] == shown["UpdateConfig"]


@pytest.mark.parametrize("spec", [BARE, FULL])
@pytest.mark.parametrize("first", [False, True])
def test_a_spec_that_is_sent_back_is_the_same(spec: ServiceSpec, first: bool) -> None:
    """And replaces no task, whatever the version of who sends it."""
    stored = validate.service_spec(spec)
    shown = service_view(Service(id="s", spec=stored), first=first).spec
    again = validate.service_spec(lenient.decode(msgspec.json.encode(shown), ServiceSpec))
    assert specs_equal(again.task_template, stored.task_template)
    assert first or service_spec(again) == shown


def test_an_endpoint_without_addresses_and_ports_says_nothing() -> None:
    service = Service(id="s", spec=FULL, endpoint=Endpoint())
    assert service_view(service).endpoint.spec == {}
    assert service_view(service, first=True).endpoint.spec == {"Mode": "vip"}


@pytest.mark.parametrize(
    ("status", "shown"),
    [
        (TaskStatus(state=TaskState.PENDING), msgspec.UNSET),
        (TaskStatus(state=TaskState.RUNNING, container_id="c", pid=7), {"ContainerID": "c", "PID": 7, "ExitCode": 0}),
    ],
)
@pytest.mark.promise("1.42/tasks.inspect.response.Volumes")
def test_a_task_reports_its_container_once_it_has_one(status: TaskStatus, shown: Any) -> None:
    view = msgspec.to_builtins(task_view(Task(id="t", status=status)))
    assert view["Status"].get("ContainerStatus", msgspec.UNSET) == shown
    assert view["Volumes"] is None
