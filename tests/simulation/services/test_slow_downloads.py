"""A task of `shoal deploy` without data waits for its successor's image, also while nodes are drained or lost."""

from collections import Counter

import pytest
from msgspec.structs import replace

from api.types.labels import DEPLOYED_BY
from api.types.objects import TaskState, TaskStatus
from api.types.swarm import GlobalService, Placement, ServiceMode
from tests.simulation.services.scenarios import spec_of
from tests.simulation.services.specs import with_image
from tests.simulation.services.world import image_of

SPEC = spec_of({DEPLOYED_BY: "shoal"}, replicas=2)
ONE_PER_NODE = replace(SPEC.task_template, placement=Placement(max_replicas=1))
SPECS = {
    "replicated": SPEC,
    "global": replace(SPEC, mode=ServiceMode(global_=GlobalService())),
    "one per node, all at once": replace(
        SPEC, task_template=ONE_PER_NODE, update_config=replace(SPEC.update_config, parallelism=0)
    ),
}


def delay_downloads(host, slow_images):
    step = host.step

    def download_and_step(clock):
        for task in host.tasks.values():
            state, is_slow = host.statuses[task.id].state, image_of(task) in slow_images
            if is_slow and state is TaskState.ASSIGNED:
                host.statuses[task.id] = TaskStatus(state=TaskState.PREPARING, timestamp=clock.now_ns())
            elif not is_slow and state is TaskState.PREPARING:
                host.statuses[task.id] = TaskStatus(state=TaskState.READY, timestamp=clock.now_ns())
        step(clock)
        return True

    host.step = download_and_step


@pytest.mark.parametrize("event", ["drain", "lose_node"])
@pytest.mark.parametrize("shape", SPECS)
def test_an_update_ends_although_a_node_leaves_during_the_download(swarm, shape, event):
    slow_images = {"v2"}
    swarm.create(SPECS[shape])
    before = swarm.ids()
    for host in swarm.hosts.values():
        delay_downloads(host, slow_images)
    swarm.update(with_image, "v2", wait_s=60)
    assert swarm.ids() == before
    successors = [task for task in swarm.tasks("web") if image_of(task) == "v2"]
    assert {task.node_id for task in successors} <= set(swarm.nodes())

    getattr(swarm, event)(successors[0].node_id)
    swarm.wait(30)
    slow_images.clear()
    swarm.wait(120)
    serving = [task for task in swarm.tasks("web") if task.wanted and task.status.state is TaskState.RUNNING]
    assert [image_of(task) for task in serving] == ["v2", "v2"]
    assert max(Counter(task.node_id for task in serving).values()) == 1
    assert swarm.service("web").update_status.state == "completed"
