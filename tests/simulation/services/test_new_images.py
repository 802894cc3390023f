"""A task with data is stopped only once its node has the successor's image."""

import pytest
from msgspec.structs import replace

from api.types.objects import TaskState, TaskStatus
from api.types.swarm import EndpointSpec, PortConfig
from tests.simulation.services import test_volumes
from tests.simulation.services.scenarios import spec_of
from tests.simulation.services.specs import LOCAL, with_image
from tests.simulation.services.test_volumes import MOVE
from tests.simulation.services.world import image_of

swarm = test_volumes.swarm


def start(swarm, failure_action="pause", **changes):
    """Returns the task's ID, and the images that its node cannot fetch: a rejection, or "" for a pull that hangs."""
    spec = spec_of(MOVE, mount=LOCAL)
    swarm.create(replace(spec, update_config=replace(spec.update_config, failure_action=failure_action), **changes))
    host, unavailable = swarm.hosts[swarm.nodes()[0]], {}
    step = host.step

    def fetch_and_step(clock):
        for task in host.tasks.values():
            state, error = host.statuses[task.id].state, unavailable.get(image_of(task))
            if error and state is TaskState.ASSIGNED:
                host.end(task.id, TaskState.REJECTED, clock, error)
            elif error == "" and state is TaskState.ASSIGNED:
                host.statuses[task.id] = TaskStatus(state=TaskState.PREPARING, timestamp=clock.now_ns())
            elif error is None and state is TaskState.PREPARING:
                host.statuses[task.id] = TaskStatus(state=TaskState.READY, timestamp=clock.now_ns())
        step(clock)
        assert len(host.containers) <= 1, "two tasks write to the volume"
        return True

    host.step = fetch_and_step
    return swarm.ids(), unavailable


@pytest.mark.parametrize(
    ("action", "state"), [("pause", "paused"), ("rollback", "rollback_completed"), ("continue", "completed")]
)
def test_a_task_keeps_running_if_the_new_image_cannot_be_fetched(swarm, action, state):
    before, unavailable = start(swarm, action)
    unavailable["v2"] = "no space left on device"
    swarm.update(with_image, "v2", wait_s=60)
    assert (swarm.ids(), swarm.service("web").update_status.state) == (before, state)
    swarm.update(with_image, "v3", wait_s=30)
    assert swarm.images() == ["v3"]


def test_a_task_runs_for_as_long_as_the_download_takes(swarm):
    before, unavailable = start(swarm)
    unavailable["v2"] = ""
    swarm.update(with_image, "v2", wait_s=300)
    swarm.depose()
    swarm.elect()
    swarm.wait(15)
    assert swarm.ids() == before
    unavailable.clear()
    swarm.wait(15)
    assert (swarm.images(), swarm.service("web").update_status.state) == (["v2"], "completed")


def test_a_successor_that_needs_the_port_of_the_old_task_gets_it_once_it_has_its_image(swarm):
    port = PortConfig(protocol="tcp", target_port=5432, published_port=5432, publish_mode="host")
    before, unavailable = start(swarm, endpoint_spec=EndpointSpec(ports=[port]))
    unavailable["v2"] = ""
    swarm.update(with_image, "v2", wait_s=60)
    assert swarm.ids() == before
    unavailable.clear()
    swarm.wait(15)
    assert swarm.images() == ["v2"]


def test_a_task_on_a_paused_node_waits_until_its_successor_can_start(swarm):
    before, _ = start(swarm)
    (home,) = swarm.nodes()
    swarm.update_node(home, availability="pause")
    swarm.update(with_image, "v2")
    assert swarm.ids() == before
    swarm.update_node(home, availability="active")
    swarm.wait(15)
    assert swarm.images() == ["v2"]


@pytest.mark.parametrize("labels", [MOVE, {"shoal.volumes": "stay"}], ids=["move", "stay"])
def test_an_update_goes_on_after_the_node_was_cut_off_during_the_download(swarm, labels):
    _, unavailable = start(swarm, labels=labels)
    (home,) = swarm.nodes()
    unavailable["v2"] = ""
    swarm.update(with_image, "v2", wait_s=30)
    swarm.lose_node(home)
    swarm.wait(60)
    unavailable.clear()
    swarm.return_node(home)
    swarm.wait(120)
    assert (swarm.images(), swarm.service("web").update_status.state) == (["v2"], "completed")
