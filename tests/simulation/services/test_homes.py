"""Slots that return to their volumes, and tasks without a node that follow their service."""

import pytest

from api.errors import OutOfSequence
from api.types.swarm import ReplicatedJob, ServiceMode
from tests.simulation.services.scenarios import Scenario, spec_of
from tests.simulation.services.specs import LOCAL, with_image, with_label, with_replicas

STAY = {"shoal.volumes": "stay"}


def crowd(swarm: Scenario, node_id: str) -> None:
    """The scheduler would now choose any other node."""
    swarm.create(spec_of(name=f"crowd-{node_id}", replicas=4, constraint=f"node.id=={node_id}"))


@pytest.mark.parametrize("labelled", [True, False])
def test_a_slot_returns_to_its_node_after_scaling_to_zero(swarm: Scenario, labelled: bool) -> None:
    swarm.create(spec_of(STAY if labelled else {}, mount=LOCAL))
    (home,) = swarm.nodes()
    swarm.update(with_replicas, 0)
    crowd(swarm, home)
    swarm.update(lambda spec: with_replicas(with_label(spec, "shoal.volumes", "stay"), 1))
    assert swarm.nodes() == [home]


def test_scaling_down_keeps_the_original_data_even_while_its_node_is_drained(swarm: Scenario) -> None:
    swarm.create(spec_of(STAY, mount=LOCAL))
    (home,) = swarm.nodes()
    swarm.drain(home)
    swarm.update(with_replicas, 2)
    swarm.update(with_replicas, 1)
    swarm.update_node(home, availability="active")
    swarm.wait(15)
    assert swarm.nodes() == [home]


def test_the_slot_that_ran_last_comes_back_first(swarm: Scenario) -> None:
    swarm.create(spec_of(replicas=2, mount=LOCAL))
    first, second = swarm.nodes()
    swarm.drain(first, wait_s=0.1)
    swarm.update(with_replicas, 1)
    swarm.update_node(first, availability="active")
    assert [(task.slot, task.node_id) for task in swarm.running()] == [(2, second)]
    swarm.update(lambda spec: with_replicas(with_label(spec, "shoal.volumes", "stay"), 0))
    swarm.update(with_replicas, 1)
    assert swarm.nodes() == [second]


def test_a_slot_waits_for_its_node_for_days_and_moves_when_it_is_removed(swarm: Scenario) -> None:
    swarm.create(spec_of(STAY, mount=LOCAL))
    (home,) = swarm.nodes()
    swarm.lose_node(home, power=True)
    swarm.wait(1)
    swarm.clock.offset_s += 2 * 24 * 3600
    swarm.update(with_label, "team", "a")
    assert swarm.nodes() == []
    swarm.remove_node(home)
    swarm.wait(15)
    assert len(swarm.nodes()) == 1


def test_each_run_of_a_job_finds_its_volumes(swarm: Scenario) -> None:
    mode = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1))
    swarm.create(spec_of(STAY, mode=mode, sleep_s=20, mount=LOCAL))
    (home,) = swarm.nodes()
    crowd(swarm, home)
    swarm.update(with_image, "v2")
    assert swarm.nodes() == [home]


def test_homes_that_an_old_leader_dropped_are_found_again(swarm: Scenario) -> None:
    swarm.create(spec_of(STAY, replicas=2, mount=LOCAL))
    homes, tasks = swarm.nodes(), swarm.ids()
    swarm.depose()
    swarm.drop_state()
    swarm.elect()
    swarm.wait(15)
    assert swarm.ids() == tasks
    swarm.update(with_replicas, 0)
    crowd(swarm, homes[0])
    swarm.update(with_replicas, 2)
    assert swarm.nodes() == homes


def test_recording_a_home_does_not_fail_a_clients_update(swarm: Scenario) -> None:
    swarm.create(spec_of(STAY, mount=LOCAL), wait_s=0.1)
    read = swarm.service("web")
    swarm.wait(15)
    swarm.run(swarm.control.update_service("web", with_replicas(read.spec, 2), read.meta.version))
    with pytest.raises(OutOfSequence):
        swarm.run(swarm.control.update_service("web", with_replicas(read.spec, 3), read.meta.version))


def test_the_progress_of_an_update_does_not_fail_a_clients_update(swarm: Scenario) -> None:
    swarm.create(spec_of(replicas=2))
    first = swarm.service("web")
    swarm.run(swarm.control.update_service("web", with_image(first.spec, "v2"), first.meta.version))
    read = swarm.service("web")
    swarm.wait(60)
    assert swarm.service("web").update_status != read.update_status
    with pytest.raises(OutOfSequence):
        swarm.run(swarm.control.update_service("web", with_image(first.spec, "v3"), first.meta.version))
    swarm.run(swarm.control.update_service("web", with_image(read.spec, "v3"), read.meta.version))


def test_a_waiting_task_follows_a_change_from_stay_to_prefer(swarm: Scenario) -> None:
    swarm.create(spec_of(STAY, mount=LOCAL))
    swarm.drain(*swarm.nodes())
    assert swarm.nodes() == []
    swarm.update(with_label, "shoal.volumes", "prefer")
    assert len(swarm.nodes()) == 1


@pytest.mark.parametrize("corrected", ["db", None])
def test_a_waiting_task_follows_a_corrected_start_order(swarm: Scenario, corrected: str | None) -> None:
    swarm.create(spec_of(name="db"))
    swarm.create(spec_of({"shoal.after": "bd"}))
    swarm.update(with_label, "shoal.after", corrected)
    assert len(swarm.nodes()) == 1


def test_a_completed_migration_counts_as_done(swarm: Scenario) -> None:
    swarm.create(spec_of(name="migrate", sleep_s=20, restart="on-failure"), wait_s=0)
    swarm.create(spec_of({"shoal.after": "migrate"}), wait_s=30)
    swarm.kill("v1")
    assert len(swarm.nodes()) == 1


def test_a_task_can_wait_for_the_end_of_a_migration_that_is_no_job(swarm: Scenario) -> None:
    swarm.create(spec_of(name="migrate", sleep_s=20, restart="on-failure"), wait_s=0)
    swarm.create(spec_of({"shoal.after": "migrate:completed"}))
    assert swarm.nodes() == []
    swarm.wait(15)
    assert len(swarm.nodes()) == 1


def test_services_that_wait_for_each_other_say_so(swarm: Scenario) -> None:
    swarm.create(spec_of({"shoal.after": "web"}, name="db"), wait_s=0)
    swarm.create(spec_of({"shoal.after": "db"}))
    assert [task.status.err for task in swarm.tasks("web")] == ["waiting for service db, which waits for web"]
