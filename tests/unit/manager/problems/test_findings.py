"""One loop judges the swarm, and only what can have changed."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from api.types.labelstate import BackupStatus, SlotStatus
from api.types.objects import Service, UpdateStatus
from api.types.secret import DependencySpec, Secret
from api.types.volumeidentity import Member
from api.types.volumesets import VolumeSet
from base.clock import NS
from base.supervise import run_alongside
from manager.problems.findings import Findings
from manager.problems.nodehealth import NodeHealth
from manager.problems.problemlist import ProblemList
from manager.problems.rules import SOUND_NS, check_service
from manager.store.memory import Change, Memory
from manager.store.view import View
from tests.support.manager_store import new_store, put
from tests.unit.manager import make
from tests.unit.manager.problems.test_problems import NOW, view

PAUSED = UpdateStatus(state="paused", message="update paused")


def with_labels(service, labels):
    return replace(service, spec=replace(service.spec, labels=labels))


def look(findings, state, now):
    """Returns the IDs of the services that were judged."""
    due = findings.list_due(state, now)
    for service_id in due:
        findings.judge(state, service_id, now)
    return due


SITE = with_labels(make.service(), {"shoal.http.host": "shop.test", "shoal.http.port": "80", "shoal.http.tls": "off"})
TASK = make.task(SITE)


@pytest.mark.parametrize(
    ("table", "changed", "is_due"),
    [
        ("services", SITE, True),
        ("services", replace(SITE, id="other"), False),
        ("tasks", TASK, True),
        ("tasks", replace(TASK, service_id="other"), False),
        ("nodes", make.node("n1"), True),
        ("volumesets", VolumeSet(id="v", volumes=[], node_id="n1", members=[Member(service="web", slot=1)]), True),
        ("volumesets", VolumeSet(id="v", volumes=[], node_id="n1", members=[Member(service="db", slot=1)]), False),
        ("alert_receivers", SimpleNamespace(id="ops"), False),
    ],
)
def test_a_sound_service_is_judged_again_after_a_change_that_concerns_it(table, changed, is_due):
    findings, state = Findings(), view(SITE, TASK, make.node("n1"))
    assert [look(findings, state, NOW), look(findings, state, NOW + NS)] == [[SITE.id], []]
    findings.note_changes(state, [Change(1, table, changed.id, None, changed)], is_complete=True)
    assert bool(look(findings, state, NOW + 2 * NS)) == is_due


@pytest.mark.parametrize("later_ns", [SOUND_NS, -3600 * NS])
def test_a_verdict_does_not_outlast_its_time_or_a_clock_that_is_set_back(later_ns):
    findings, state = Findings(), view(SITE, TASK, make.node("n1"))
    look(findings, state, NOW)
    assert look(findings, state, NOW + later_ns) == [SITE.id]


def test_a_problem_with_a_deadline_is_found_at_the_first_look_after_it():
    labels = {"shoal.backup": "@every 10m", "shoal.backup.repository": "/backups", "shoal.backup.secret": "backup"}
    slots = {1: SlotStatus(home="n1", backup=BackupStatus(since=NOW))}
    service = replace(with_labels(make.service(), labels), slots=slots)
    memory = Memory()
    secret = Secret(id="s", spec=DependencySpec(name="backup", data=b"RESTIC_PASSWORD=x"))
    for table, item in {"services": service, "tasks": make.task(service), "secrets": secret}.items():
        memory.rows[table].put(item)
    findings, state, judged = Findings(), View(memory), 0
    for now in range(NOW, NOW + 1300 * NS, 2 * NS):
        judged += len(look(findings, state, now))
        assert findings.list_of_services() == list(check_service(state, service, now))
    assert [problem.key for problem in findings.list_of_services()] == [f"no-backup/{service.id}/1"]
    assert judged < 300, "of 650 looks"


@pytest.mark.virtual_time
async def test_a_status_has_a_services_present_problems_whatever_the_list_says():
    store, _ = new_store()
    problem_list = ProblemList(store, lambda: 0, NodeHealth(store, None))
    await put(store, make.service(update_status=PAUSED))
    (service,) = store.view().all(Service)
    found = list(check_service(store.view(), service, store.clock.now_ns()))
    (new,) = problem_list.complete(service.id, found)
    async with run_alongside(problem_list.run()):
        await asyncio.wait_for(problem_list.wait_for_look(), 3)
        store.clock.seconds += 60
        assert new.key in [problem.key for problem in problem_list.latest]
        assert [problem.since for problem in problem_list.complete(service.id, found)] == [new.since]
        assert problem_list.complete(service.id, []) == []
