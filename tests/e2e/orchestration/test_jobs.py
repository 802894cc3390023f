"""Jobs, by the docker CLI of today."""

import json

import pytest

from lab.lab import Lab
from tests.e2e.client import ModernDocker


def listed(modern_docker: ModernDocker, name: str) -> str:
    """What `docker service ls` says of a service's tasks."""
    (row,) = [row for row in modern_docker.rows("service", "ls") if row["Name"] == name]
    return f"{row['Mode']} {row['Replicas']}"


@pytest.mark.promise(
    "1.41/services.create.body.Mode.ReplicatedJob", "1.41/services.create.body.Mode.GlobalJob",
    "1.41/services.inspect.response.JobStatus", "1.41/tasks.inspect.response.JobIteration",
    "1.41/services.list.query.status", "1.41/services.list.response.[].ServiceStatus",
)  # fmt: skip
def test_jobs_complete_and_can_run_again(swarm_lab: Lab) -> None:
    modern_docker = ModernDocker(swarm_lab.socket("m2"))
    job = ("service", "create", "--mode", "replicated-job", "--name", "sum", "busybox", "true")
    modern_docker.ok(*job[:-2], "--replicas", "5", "--max-concurrent", "2", *job[-2:])  # returns when all is done
    assert listed(modern_docker, "sum") == "replicated job 0/2 (5/5 completed)"
    rows = modern_docker.rows("service", "ps", "sum")
    assert [(row["DesiredState"], row["CurrentState"].split()[0]) for row in rows] == [("Complete", "Complete")] * 5
    modern_docker.ok("service", "scale", "sum=3")
    assert listed(modern_docker, "sum") == "replicated job 0/2 (3/3 completed)"
    modern_docker.ok("service", "update", "--force", "sum")
    assert listed(modern_docker, "sum") == "replicated job 0/2 (3/3 completed)"
    (shown,) = json.loads(modern_docker.ok("service", "inspect", "sum"))
    assert shown["JobStatus"]["JobIteration"] == {"Index": 2}
    assert shown["JobStatus"]["LastExecution"] > shown["CreatedAt"]
    spec = {"Name": "bad", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}, "Mode": {"GlobalJob": {}}}
    refused = modern_docker.http("POST", "/v1.41/services/create", spec | {"UpdateConfig": {"Parallelism": 1}})
    assert (refused.status, refused.value["message"]) == (400, "Jobs may not have an update config")
    modern_docker.ok("service", "create", "--mode", "global-job", "--name", "each", "busybox", "true")
    assert listed(modern_docker, "each") == "global job 0/0 (5/5 completed)"
