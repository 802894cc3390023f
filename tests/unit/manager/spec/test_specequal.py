"""Specs that make the same tasks."""

from msgspec.structs import replace

from api.rules.specs.specdiff import describe_differences
from api.types.swarm import ContainerSpec, Mount, Placement, ResourceRequirements, Resources, RestartPolicy, TaskSpec
from base.clock import NS
from manager.spec.specequal import specs_equal
from tests.unit.manager import make

BARE = TaskSpec(container_spec=ContainerSpec(image="busybox"))
EMPTY = replace(
    BARE,
    resources=ResourceRequirements(limits=Resources()),
    restart_policy=RestartPolicy(max_attempts=0),
    placement=Placement(),
)


def test_an_empty_section_equals_a_missing_one() -> None:
    assert BARE != EMPTY
    assert specs_equal(BARE, EMPTY)
    assert specs_equal(EMPTY, BARE)


def test_a_nonempty_section_changes_the_tasks() -> None:
    assert not specs_equal(BARE, replace(EMPTY, placement=Placement(constraints=["node.role==manager"])))
    assert not specs_equal(BARE, replace(BARE, force_update=1))
    assert not specs_equal(BARE, replace(BARE, restart_policy=RestartPolicy(condition="none")))


def test_an_empty_section_replaces_no_task() -> None:
    from manager.orchestrator.slots import is_dirty

    task = make.task(make.service(task=BARE))
    assert not is_dirty(task, make.service(task=EMPTY, version=2))
    assert is_dirty(task, make.service(task=replace(EMPTY, force_update=1), version=2))


def test_a_spec_that_the_docker_cli_rewrites_replaces_no_task() -> None:
    mounts = [Mount(source="b", target="/b"), Mount(source="a", target="/a")]
    stored = TaskSpec(container_spec=ContainerSpec(image="shop-web", mounts=mounts, env=["B=1", "A=1"]))
    sent = ContainerSpec(image="docker.io/library/shop-web:latest", mounts=mounts[::-1], env=["A=1", "B=1"])
    assert specs_equal(stored, TaskSpec(container_spec=sent))


def test_a_changed_image_or_value_replaces_the_tasks() -> None:
    def template(**container) -> TaskSpec:
        return TaskSpec(container_spec=ContainerSpec(**container))

    assert not specs_equal(template(env=["A=1", "A=2"]), template(env=["A=2", "A=1"]))
    assert not specs_equal(template(image="app"), template(image="app:1"))
    assert not specs_equal(template(image="docker.io/example.com/app"), template(image="example.com/app"))
    assert not specs_equal(template(stop_grace_period=0), template())


def test_a_restart_delay_of_five_seconds_is_a_change_that_replaces_no_task() -> None:
    given = replace(BARE, restart_policy=RestartPolicy(delay=5 * NS))
    assert specs_equal(BARE, given)
    lines = describe_differences(make.service(task=BARE).spec, make.service(task=given).spec)
    assert list(lines) == ["    RestartPolicy.Delay: none -> 5000000000"]


def test_a_duration_of_zero_is_a_change() -> None:
    container = replace(BARE.container_spec, stop_grace_period=0)
    given = TaskSpec(container_spec=container, restart_policy=RestartPolicy(delay=0))
    lines = describe_differences(make.service(task=BARE).spec, make.service(task=given).spec)
    assert list(lines) == ["    RestartPolicy.Delay: none -> 0", "    StopGracePeriod: none -> 0"]
