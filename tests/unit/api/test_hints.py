"""What helps a task is told beside the reason that it gives."""

import msgspec
import pytest

from api.rules.wording.hints import hint_for_task
from api.server.convert.swarm import task_view
from api.types.objects import Task
from api.types.swarm import Platform
from manager.scheduler.filters import PIPELINE
from tests.unit.manager import make

TEMPLATE = make.template(constraints=["node.labels.zone == a", "node.role==worker"], memory=2**31, cpus=3, driver="nfs")


def saying(reason: str) -> Task:
    task = make.task(make.service(task=TEMPLATE), spec=TEMPLATE)
    status = msgspec.structs.replace(task.status, err=reason)
    return msgspec.structs.replace(task, status=status, service_name="web")


def test_each_reason_of_the_scheduler_has_a_hint() -> None:
    assert [stage.explain(1) for stage in PIPELINE if not hint_for_task(saying(stage.explain(1)))] == []


@pytest.mark.parametrize(
    ("reason", "told"),
    [
        ("scheduling constraints not satisfied on 2 nodes", "docker node update --label-add zone=a NODE"),
        ("scheduling constraints not satisfied on 2 nodes", "--constraint-rm 'node.role==worker' web"),
        ("insufficient resources on 1 node", "reserves 3 CPUs and 2 GiB"),
        ("missing plugin on 1 node", "shoal.sock plugin install nfs"),
        ("No such image: busybox:latest (no route to host)", "build or load busybox on a manager"),
        ("task: non-zero exit (3)", "shoal logs web"),
        ("task: non-zero exit (137): out of memory", "--limit-memory"),
        ("no port is left to publish for tcp, from 1 to 2", "choose the published ports yourself"),
    ],
)
def test_the_hint_for_a_task_error_names_a_command(reason: str, told: str) -> None:
    assert told in hint_for_task(saying(reason))


def test_platforms_of_the_image_are_named() -> None:
    task = saying("unsupported platform on 1 node")
    assert task.spec.placement is not None
    placement = msgspec.structs.replace(task.spec.placement, platforms=[Platform(os="linux", architecture="arm64")])
    spec = msgspec.structs.replace(task.spec, placement=placement)
    assert "linux/arm64" in hint_for_task(msgspec.structs.replace(task, spec=spec))


def test_a_healthy_task_gets_no_hint() -> None:
    assert hint_for_task(saying("")) == ""
    assert task_view(saying("")).hint is msgspec.UNSET
    assert task_view(saying("task: unhealthy container")).hint


@pytest.mark.parametrize(("policy", "told"), [("stay", "shoal volume restore"), ("replicated", "shoal node remove")])
def test_only_a_task_with_the_only_copy_of_its_data_gets_the_hint_to_restore(policy: str, told: str) -> None:
    task = msgspec.structs.replace(
        saying("no suitable node (1 node not available for new tasks)"),
        spec=make.template(driver="local"),
        labels={"shoal.volumes": policy, "shoal.backup": "@daily"},
    )
    assert told in hint_for_task(task)
    assert ("restore" in hint_for_task(task)) == (policy == "stay")
