"""The figures of `shoal stats`."""

from types import SimpleNamespace

from api.types.history import Usage
from api.types.objects import TaskState
from daemon.features.history.stats import compute_stats
from daemon.features.history.usage import NODE
from manager.store.transitions import Component
from tests.support.controlapi import api
from tests.unit.manager import make


async def test_services_add_up_their_nodes_and_what_was_not_measured_is_named():
    service = make.service()
    store, _, _ = await api(make.node("n1"), make.node("n2"), make.node("n3"))
    samples = {
        "n1": {NODE: Usage(10, 20, 8000), service.id: Usage(10, 5, 1000)},
        "n2": {NODE: Usage(20, 10, 8000), service.id: Usage(20, 5, 4000)},
        "n3": {},
    }
    await store.update(Component.CONTROL_API, lambda batch: batch.put(service))
    stats = compute_stats(store.view(), samples, [])
    assert [(node.cpus, node.memory_bytes) for node in stats.nodes] == [(2, 800), (0.5, 400), (None, None)]
    assert [missing.node for missing in stats.missing] == ["host-n3"]
    assert stats.services[0].cpus is None, "its tasks have ended since the sample"

    task = make.task(service, 1, state=TaskState.RUNNING, on="n1")
    view = SimpleNamespace(all=store.view().all, tasks_of_service=lambda service_id: [task])
    (measured,) = compute_stats(view, samples, []).services
    assert (measured.running_tasks, measured.cpus, measured.memory_bytes) == (1, 0.75, 300)
