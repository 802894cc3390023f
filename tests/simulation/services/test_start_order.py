"""A later run of a migration holds back only the specs that have not started yet."""

import pytest
from msgspec.structs import replace

from api.types.objects import TaskState
from api.types.swarm import (
    ContainerSpec,
    OrchestrationConfig,
    ReplicatedJob,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from tests.simulation.services.scenarios import spec_of
from tests.simulation.services.specs import with_image, with_replicas

AFTER = {"shoal.after": "migrate:completed"}


def job(name="migrate", image="good", seconds=1, labels=None):
    container = ContainerSpec(image=image, args=["sleep", str(seconds)])
    template = TaskSpec(container_spec=container, restart_policy=RestartPolicy(condition="none"))
    mode = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1))
    return ServiceSpec(name=name, labels=labels or {}, mode=mode, task_template=template)


def running(swarm):
    return [task for task in swarm.tasks("web") if task.wanted and task.status.state is TaskState.RUNNING]


def waiting(swarm, name="web"):
    return [task.status.err for task in swarm.tasks(name) if task.status.state is TaskState.PENDING]


def forced(spec):
    return replace(spec, task_template=replace(spec.task_template, force_update=spec.task_template.force_update + 1))


@pytest.fixture(params=["failed", "running"])
def migrating(request, swarm):
    swarm.create(job())
    swarm.create(spec_of(AFTER, replicas=1), wait_s=30)
    assert len(running(swarm)) == 1
    later = job(image="bad") if request.param == "failed" else job(seconds=10_000)
    swarm.update(lambda _: later, name="migrate", wait_s=30)
    return swarm


@pytest.mark.parametrize("history", [0, 5])
@pytest.mark.parametrize("event", ["crash", "node loss", "drain", "scale from zero"])
def test_the_old_version_starts_again(migrating, event, history):
    swarm = migrating
    cluster = swarm.store.view().cluster()
    spec = replace(cluster.spec, orchestration=OrchestrationConfig(task_history_retention_limit=history))
    swarm.write(lambda batch: batch.put(replace(cluster, spec=spec)))
    (old,) = running(swarm)
    if event == "crash":
        swarm.crash(old)
    elif event == "node loss":
        swarm.lose_node(old.node_id, power=True)
    elif event == "drain":
        swarm.update_node(old.node_id, availability="drain")
    else:
        swarm.update(with_replicas, 0)
        swarm.update(with_replicas, 1)
    swarm.wait(120)
    (new,) = running(swarm)
    assert new.id != old.id


def test_a_forced_restart_is_no_new_version(migrating):
    (old,) = running(migrating)
    migrating.update(forced, wait_s=60)
    (new,) = running(migrating)
    assert new.id != old.id


def test_the_old_version_starts_without_the_removed_migration(migrating):
    migrating.write(lambda batch: batch.delete(migrating.service("migrate")))
    migrating.update(with_replicas, 2)
    assert len(running(migrating)) == 2


def test_a_new_version_waits_and_its_rollback_does_not(migrating):
    migrating.update(with_image, "v2", wait_s=60)
    assert waiting(migrating) == ["waiting for service migrate"]
    migrating.roll_back()
    migrating.wait(60)
    (task,) = running(migrating)
    assert task.spec.container_spec.image != "v2"


def test_a_version_that_never_started_waits_for_each_later_run(swarm):
    swarm.create(job(image="bad"))
    swarm.create(spec_of(AFTER, replicas=1), wait_s=30)
    swarm.update(lambda _: job(seconds=60), name="migrate", wait_s=30)
    assert waiting(swarm) == ["waiting for service migrate"]
    swarm.wait(60)
    assert len(running(swarm)) == 1


def test_the_next_run_of_a_job_waits(swarm):
    swarm.create(job())
    swarm.create(job("seed", labels=AFTER), wait_s=30)
    swarm.update(lambda _: job(image="bad"), name="migrate")
    swarm.update(forced, name="seed")
    assert waiting(swarm, "seed") == ["waiting for service migrate"]
