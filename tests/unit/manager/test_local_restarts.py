"""The managers' part in restarts on a node without a manager."""

import pytest
from msgspec.structs import replace

from api.types.labels import STANDBY
from api.types.objects import LocalRestart, TaskState
from api.types.overview import FAULT
from api.types.volumesets import Member, Standby, VolumeSet
from base.clock import NS, SystemClock
from daemon.features.history.entries import entries_of_state
from manager.dispatcher.localrestarts import find_excepted_services
from manager.store.store import Store
from tests.unit.manager import make


def view_of(**tables):
    store = Store(SystemClock())
    for table, items in tables.items():
        for item in items:
            store._memory.rows[table].put(item)
    return store.view()


def test_each_crash_is_in_the_timeline():
    task = make.task(make.service(), state=TaskState.RUNNING, on="n1")
    restarts = [LocalRestart(number=n, ended_at=n * NS, after_ns=NS, exit_code=3, err="exit (3)") for n in (1, 2)]
    task = replace(task, status=replace(task.status, restarts=restarts), meta=replace(task.meta, updated_at=9 * NS))
    entries = list(entries_of_state(view_of(nodes=[make.node("n1")], tasks=[task])))
    assert [(entry.time_ns, entry.severity, entry.reason) for entry in entries] == [
        (NS, FAULT, "exit (3)"),
        (2 * NS, FAULT, "exit (3)"),
    ]
    assert len({task.id, *(entry.key for entry in entries)}) == 3
    assert entries[1].text == "web.1 failed on host-n1, which restarted it without a manager (restart 2)"


@pytest.mark.parametrize("reason", ["label", "copy", ""])
def test_all_members_of_a_set_with_a_standby_copy_are_excepted(reason):
    web = make.service()
    labels = {STANDBY: "5m"} if reason == "label" else {}
    db = replace(web, id="db", spec=replace(web.spec, name="db", labels=labels))
    members = [Member(service=service.spec.name, slot=1) for service in (web, db)]
    standby = Standby(node_id="n2") if reason == "copy" else None
    volume_set = VolumeSet(id="set", members=members, volumes=["data"], node_id="n1", standby=standby)
    view = view_of(services=[web, db], tasks=[make.task(web, on="n1")], volumesets=[volume_set])
    assert find_excepted_services(view, "n1") == (sorted([web.id, db.id]) if reason else [])
    assert find_excepted_services(view, "n3") == []
