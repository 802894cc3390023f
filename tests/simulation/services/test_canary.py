"""A canary beside ordinary commands and faults."""

import pytest
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument
from api.types.swarm import GlobalService, ServiceMode
from tests.simulation.services.scenarios import Scenario, spec_of
from tests.simulation.services.specs import STACK, with_constraint, with_image, with_label, with_replicas
from tests.simulation.services.world import image_of

FILE = spec_of(STACK | {"shoal.canary": "1"}, replicas=3)
HELD = ["v1", "v1", "v2"]


@pytest.fixture
def waiting(swarm: Scenario) -> Scenario:
    swarm.create(FILE)
    swarm.deploy(with_image(FILE, "v2"))
    assert swarm.images() == HELD
    return swarm


def test_a_rollback_after_scaling_returns_to_the_promoted_spec(waiting: Scenario) -> None:
    waiting.update(with_replicas, 5)
    assert waiting.images() == ["v1"] * 4 + ["v2"]
    waiting.roll_back()
    assert waiting.images() == ["v1"] * 5
    with pytest.raises(InvalidArgument, match="does not have a previous spec"):
        waiting.roll_back()


@pytest.mark.parametrize("count", [0, 1])
def test_scaling_down_and_up_promotes_nothing(waiting: Scenario, count: int) -> None:
    waiting.update(with_replicas, count)
    waiting.update(with_replicas, 3)
    assert waiting.images() == HELD


def test_a_failed_third_version_returns_to_the_first(waiting: Scenario) -> None:
    waiting.update(with_image, "v3")
    assert waiting.images() == ["v1", "v1", "v3"]
    waiting.kill("v3")
    assert waiting.images() == ["v1"] * 3


def test_a_failure_after_an_unrelated_change_rolls_back(waiting: Scenario) -> None:
    waiting.update(with_label, "team", "a")
    waiting.kill("v2")
    assert waiting.images() == ["v1"] * 3


def test_a_failed_canary_takes_back_only_its_own_version(swarm: Scenario) -> None:
    swarm.create(FILE)
    swarm.deploy(with_label(with_image(FILE, "v2"), "release", "2"))
    swarm.update(with_replicas, 5)
    swarm.update(with_label, "team", "a")
    swarm.update(with_image, "v3")
    swarm.kill("v3")
    assert swarm.images() == ["v1"] * 5
    assert swarm.service("web").spec.labels == FILE.labels | {"team": "a"}


def test_an_update_whose_canaries_are_all_replicas_promotes_itself(swarm: Scenario) -> None:
    swarm.create(spec_of({"shoal.canary": "1", "shoal.scale": "1-3 cpu=50%"}))
    swarm.update(with_image, "v2")
    swarm.cpu_percent = 100
    swarm.wait(120)
    assert swarm.images() == ["v2"] * 3
    swarm.run(swarm.control.promote_service("web"))
    with pytest.raises(Conflict, match="no canary that waits"):
        swarm.run(swarm.control.promote_service("web"))
    swarm.roll_back()
    assert set(swarm.images()) == {"v1"}


def test_the_autoscaler_waits_for_a_canary_beside_old_tasks(swarm: Scenario) -> None:
    swarm.create(spec_of({"shoal.canary": "1", "shoal.scale": "2-4 cpu=50%"}, replicas=2))
    swarm.update(with_image, "v2")
    swarm.cpu_percent = 100
    swarm.wait(120)
    assert swarm.images() == ["v1", "v2"]


def test_old_tasks_are_replaced_from_the_promoted_spec(waiting: Scenario) -> None:
    waiting.kill("v1")
    waiting.drain(next(task.node_id for task in waiting.running() if image_of(task) == "v1"))
    assert waiting.images() == HELD


def test_the_loss_of_its_host_is_no_failure_of_the_canary(waiting: Scenario) -> None:
    node = next(task.node_id for task in waiting.running() if image_of(task) == "v2")
    waiting.lose_node(node, power=True)
    waiting.wait(15)
    waiting.return_node(node)
    waiting.wait(15)
    assert waiting.images() == HELD


@pytest.mark.parametrize("in_file", [None, "first"])
def test_the_next_file_waits_after_a_promotion_by_hand(swarm: Scenario, in_file: str | None) -> None:
    file = with_label(FILE, "shoal.promote", in_file)
    swarm.create(file)
    for old, new in (("v1", "v2"), ("v2", "v3")):
        swarm.deploy(with_image(file, new))
        swarm.deploy(with_image(file, new))
        assert swarm.images() == [old, old, new]
        swarm.update(with_label, "shoal.promote", "yes")
        assert swarm.images() == [new] * 3
    swarm.deploy(with_image(file, "v3"))
    swarm.roll_back()
    assert swarm.images() == ["v2"] * 3


def test_the_old_file_ends_the_canary_and_never_becomes_its_rollback(waiting: Scenario) -> None:
    waiting.deploy(FILE)
    waiting.roll_back()
    assert waiting.images() == ["v1"] * 3


def test_the_label_ends_the_canary_only_if_it_is_removed_by_itself(waiting: Scenario) -> None:
    waiting.update(lambda spec: with_replicas(with_label(spec, "shoal.canary", None), 4))
    assert waiting.images() == ["v1", *HELD]
    waiting.update(with_label, "shoal.canary", "2")
    assert waiting.images() == [*HELD, "v2"]
    waiting.update(with_label, "shoal.canary", None)
    assert waiting.images() == ["v2"] * 4


def test_promote_finishes_the_rollout_and_a_second_promote_is_refused(waiting: Scenario) -> None:
    spec = waiting.service("web").spec
    waiting.run(waiting.control.promote_service("web"))
    waiting.wait(15)
    assert (waiting.images(), waiting.service("web").spec) == (["v2"] * 3, spec)
    with pytest.raises(Conflict, match="no canary that waits"):
        waiting.run(waiting.control.promote_service("web"))


def test_a_schedule_cannot_bypass_the_promotion(waiting: Scenario) -> None:
    labels = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@daily"}
    with pytest.raises(InvalidArgument, match="shoal promote web"):
        waiting.update(lambda spec: replace(spec, labels=spec.labels | labels))


def test_new_nodes_and_constraints_of_a_global_service_wait_too(swarm: Scenario) -> None:
    swarm.create(spec_of({"shoal.canary": "1"}, mode=ServiceMode(global_=GlobalService())))
    swarm.update(lambda spec: with_constraint(with_image(spec, "v2"), "node.id==n2"))
    swarm.add_node()
    swarm.wait(15)
    assert sorted((task.node_id, image_of(task)) for task in swarm.running()) == [
        ("n1", "v1"), ("n2", "v2"), ("n3", "v1"), ("n4", "v1"),
    ]  # fmt: skip


@pytest.mark.parametrize("overwritten", [False, True])
def test_a_canary_of_0_1_0_goes_on_without_a_restart(waiting: Scenario, overwritten: bool) -> None:
    """0.1.0 overwrote the previous spec when the service was scaled."""
    before = waiting.ids()
    waiting.depose()
    waiting.drop_state(**{"previous_spec": waiting.service("web").spec} if overwritten else {})
    waiting.elect()
    waiting.wait(30)
    assert waiting.ids() == before
    waiting.update(with_replicas, 4)
    assert waiting.images() == ["v1", *HELD]
    waiting.roll_back()
    assert set(waiting.images()) == {"v1"}


def test_a_canary_that_0_1_0_let_spread_keeps_its_tasks(waiting: Scenario) -> None:
    waiting.update(with_label, "shoal.canary", "2")
    before = waiting.ids()
    waiting.depose()
    waiting.drop_state(spec=with_label(waiting.service("web").spec, "shoal.canary", "1"))
    waiting.elect()
    waiting.wait(30)
    assert waiting.ids() == before
