"""The rules for the start of a service of `shoal deploy`: how long it waits, and which health checks count."""

import pytest
from msgspec.structs import replace

from api.types import waits
from api.types.labels import AFTER, DEPENDS_ON, DEPLOYED_BY
from api.types.objects import Eviction, EvictionCause, Hold, NodeState, TaskState, UpdateStatus
from api.types.readiness import PortCheck, ServedVersion, StartChecks
from api.types.swarm import ContainerSpec, HealthCheck, TaskSpec, UpdateConfig
from api.types.waits import WaitCause
from base.clock import NS
from manager.orchestrator.plan import plan_service
from manager.problems.outages import is_down
from manager.startup.checks import awaits_first_port, choose_start_checks
from manager.startup.order import find_awaited_service, find_wait
from manager.startup.versions import digest_of, has_version_served, record_runs
from manager.store.memory import Memory
from manager.store.tables import TABLE_OF
from manager.store.view import View
from tests.unit.manager import make

NOW_S = 10_000
NOW = NOW_S * NS
FROM_COMPOSE = {DEPLOYED_BY: "shoal"}
DEPENDS_ON_CACHE = FROM_COMPOSE | {AFTER: "cache", DEPENDS_ON: "cache"}
AFTER_CACHE = FROM_COMPOSE | {AFTER: "cache"}
NO_NODE = "no suitable node (max replicas per node limit exceed)"


def view_of(*objects):
    memory = Memory()
    for stored in objects:
        memory.rows[TABLE_OF[type(stored)].name].put(stored)
    return View(memory)


def make_service(name, labels=FROM_COMPOSE, *, has_served=True, **options):
    service = make.service(**options)
    served = ServedVersion(digest=digest_of(service.spec.task_template)) if has_served else None
    return replace(service, id=name, spec=replace(service.spec, name=name, labels=labels), served=served)


def make_task(service, slot=1, *, ran_s=0, err="", wait=None, **options):
    task = make.task(service, slot, **options)
    return replace(task, labels=service.spec.labels, status=replace(task.status, ran_at=ran_s * NS, err=err, wait=wait))


def make_pending(service, slot=1, *, age_s=0, **options):
    return make_task(service, slot, state=TaskState.PENDING, on="", created=NOW_S - age_s, **options)


def make_crashed(service, seconds_ago):
    """It had served for a long time."""
    return make_task(service, state=TaskState.FAILED, desired=TaskState.SHUTDOWN, ran_s=1, at=NOW_S - seconds_ago)


# --- the order of starts ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("labels", "outage_s", "waits"),
    [(DEPENDS_ON_CACHE, 50, True), (DEPENDS_ON_CACHE, 70, False), (AFTER_CACHE, 7000, True)],
)
def test_only_an_explicit_after_label_waits_beyond_the_first_minute(labels, outage_s, waits):
    web, cache = make_service("web", labels), make_service("cache")
    view = view_of(web, cache, make_crashed(cache, outage_s))
    assert (find_wait(view, make_pending(web), NOW) is not None) == waits


def test_short_runs_between_crashes_do_not_begin_a_new_minute():
    web, cache = make_service("web", DEPENDS_ON_CACHE), make_service("cache")
    last = make_task(cache, state=TaskState.FAILED, created=NOW_S - 3, ran_s=NOW_S - 2, at=NOW_S - 1)
    view = view_of(web, cache, replace(last, failing_since=(NOW_S - 70) * NS))
    assert find_wait(view, make_pending(web), NOW) is None


def test_a_task_counts_only_once_its_node_has_confirmed_it():
    web, cache = make_service("web", DEPENDS_ON_CACHE), make_service("cache")
    view = view_of(web, cache, make_task(cache, ran_s=1))
    assert find_wait(view, make_pending(web), NOW, lambda node_id: True) is None
    assert find_wait(view, make_pending(web), NOW, lambda node_id: False).ends_unannounced
    assert find_wait(view, make_pending(web, age_s=61), NOW, lambda node_id: False) is None


@pytest.mark.parametrize(("is_new_version", "waits"), [(True, True), (False, False)])
def test_only_a_new_version_waits_for_a_dependency_that_has_never_served(is_new_version, waits):
    web = make_service("web", DEPENDS_ON_CACHE, has_served=not is_new_version)
    cache = make_service("cache", has_served=False)
    view = view_of(web, cache, make_task(cache, state=TaskState.STARTING, created=NOW_S - 500))
    assert (find_wait(view, make_pending(web, age_s=500), NOW) is not None) == waits


def test_the_successor_of_a_planned_stop_does_not_wait():
    web, cache = make_service("web", DEPENDS_ON_CACHE), make_service("cache")
    stopped = make_task(web, state=TaskState.SHUTDOWN, desired=TaskState.SHUTDOWN, ran_s=1)
    assert find_wait(view_of(web, cache, make_crashed(cache, 1), stopped), make_pending(web), NOW) is None
    lost = replace(stopped, eviction=Eviction(cause=EvictionCause.NODE_DOWN, since=NOW))
    assert find_wait(view_of(web, cache, make_crashed(cache, 1), lost), make_pending(web), NOW) is not None


@pytest.mark.parametrize(("cache_labels", "is_cause"), [({}, True), ({AFTER: "web"}, False)])
def test_services_that_wait_for_each_other_are_not_each_others_cause(cache_labels, is_cause):
    web, cache = make_service("web", AFTER_CACHE), make_service("cache", cache_labels)
    task = make_pending(web, wait=WaitCause(code=waits.SERVICE, awaited="cache"))
    task = replace(task, status=replace(task.status, hold=Hold.SERVICE))
    assert (find_awaited_service(view_of(web, cache), task) == cache) == is_cause


# --- versions and health checks ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(("lived_s", "has_served"), [(1, False), (60, True)])
def test_a_version_that_has_lasted_is_remembered_without_its_tasks(lived_s, has_served):
    service = make_service("db", has_served=False)
    task = make_task(service, state=TaskState.FAILED, ran_s=100, at=100 + lived_s)
    assert has_version_served(record_runs(service, [task], NOW), [], NOW) == has_served


def updating(service):
    return replace(service, update_status=UpdateStatus(state="updating", started_at=(NOW_S - 10) * NS))


@pytest.mark.parametrize(
    ("old_image", "old_ended_s_ago", "expected"),
    [
        ("old", 5, StartChecks.BY_IMAGE),
        ("old", 50, StartChecks.NEVER),
        ("new", 5, StartChecks.NEVER),
    ],
    ids=["a rollback can help", "the old version was down too", "a restart"],
)
def test_checks_stop_a_task_with_data_only_if_a_rollback_can_help(old_image, old_ended_s_ago, expected):
    service = updating(make_service("db", task=make.template("new", driver="local")))
    old = replace(make_crashed(service, old_ended_s_ago), spec=make.template(old_image, driver="local"))
    assert choose_start_checks(view_of(service, old), service, make_pending(service)) is expected


@pytest.mark.parametrize(
    ("labels", "driver", "listened", "expected"),
    [
        (FROM_COMPOSE, "local", True, StartChecks.NEVER),
        (FROM_COMPOSE, "local", False, StartChecks.NEVER),
        (FROM_COMPOSE, "", True, StartChecks.ONCE_LISTENING),
        (FROM_COMPOSE, "", None, StartChecks.BY_IMAGE),
        (FROM_COMPOSE | {"shoal.http.host": "shop.test"}, "", None, StartChecks.ONCE_LISTENING),
        (FROM_COMPOSE, "", False, StartChecks.ALWAYS),
        ({}, "local", True, StartChecks.ALWAYS),
    ],
)
def test_the_checks_of_a_task_after_a_crash(labels, driver, listened, expected):
    service = make_service("db", labels, task=make.template(driver=driver))
    service = replace(service, served=replace(service.served, listens=listened))
    assert choose_start_checks(view_of(service), service, make_pending(service)) is expected


# --- updates ----------------------------------------------------------------------------------------------------------


def find_stopped_slots(service, tasks, start_wait=""):
    """Also those whose task stops as soon as its successor has the new image."""
    context = make.context(service, make.node("n1"), make.node("n2", state=NodeState.DOWN), now=NOW_S)
    plan = plan_service(replace(context, start_wait=start_wait), tasks)
    known, puts = {task.id for task in tasks}, [task for group in plan.groups for task in group]
    return sorted({task.slot for task in puts if task.desired_state is TaskState.SHUTDOWN or task.id not in known})


def make_update(labels=FROM_COMPOSE):
    """Returns a service with two slots, and the old task of the second."""
    service = updating(make_service("web", labels, replicas=2, version=2, update=UpdateConfig(parallelism=1)))
    return service, make_task(service, 2, version=1, spec=make.template("old"), ran_s=1)


@pytest.mark.parametrize(
    ("labels", "replaces_running", "stopped"), [(FROM_COMPOSE, False, [2]), (FROM_COMPOSE, True, []), ({}, False, [])]
)
def test_an_update_passes_a_slot_without_a_node_unless_it_has_emptied_that_slot(labels, replaces_running, stopped):
    service, old = make_update(labels)
    pending = replace(make_pending(service, wait=WaitCause(code=waits.NO_NODE)), replaces_running=replaces_running)
    assert find_stopped_slots(service, [pending, old]) == stopped


@pytest.mark.parametrize(("start_wait", "stopped"), [("", [2]), ("waiting for service cache", [])])
def test_an_update_stops_no_task_for_a_successor_that_would_wait(start_wait, stopped):
    service, old = make_update()
    assert find_stopped_slots(service, [make_task(service, 1, ran_s=1), old], start_wait) == stopped


@pytest.mark.parametrize(("running_s", "expected"), [(1, True), (20, False)])
def test_a_run_between_two_crashes_does_not_end_an_outage(running_s, expected):
    service = make_service("cache")
    view = view_of(service, make.node("n1"), make_task(service, ran_s=NOW_S - running_s))
    assert is_down(view, service, NOW) == expected


@pytest.mark.parametrize(
    ("start_period_s", "has_client", "state"), [(0, False, "paused"), (0, True, "updating"), (1200, False, "updating")]
)
def test_the_managers_limit_a_start_without_a_port_only_if_nobody_else_does(start_period_s, has_client, state):
    container = ContainerSpec(image="new", healthcheck=HealthCheck(start_period=start_period_s * NS))
    service = make_service("web", task=TaskSpec(container_spec=container))
    service = replace(service, update_status=UpdateStatus(state="updating", started_at=(NOW_S - 700) * NS))
    task = make_task(service, state=TaskState.STARTING, created=NOW_S - 700, at=NOW_S - 700)
    task = replace(task, status=replace(task.status, listens=False))
    context = replace(make.context(service, make.node("n1"), now=NOW_S), has_client=has_client)
    assert (plan_service(context, [task]).service or service).update_status.state == state


def test_a_long_start_without_a_failing_check_has_no_time_limit():
    service = make_service("web")
    task = make_task(service, state=TaskState.STARTING)
    silent = replace(task.status, listens=False)
    assert awaits_first_port(service, replace(task, status=silent))
    assert not awaits_first_port(service, replace(task, status=replace(silent, port_check=PortCheck.CLOSED)))
