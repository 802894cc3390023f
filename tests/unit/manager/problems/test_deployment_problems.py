"""A problem that began with a deployment names it, and no other problem does."""

import pytest
from msgspec.structs import replace

from api.types.labels import STACK_LABEL
from api.types.objects import Meta, NodeState, TaskState
from api.types.stacks import Result
from base.clock import NS, rfc3339nano
from manager.problems.deployments import with_deployments
from manager.spec.checks import node_problem, service_problem
from manager.stacks import history
from manager.store.memory import Memory
from manager.store.tables import TABLE_OF
from manager.store.view import View
from tests.unit.manager import make
from tests.unit.manager.problems.test_problems import NOW

WEB = replace(make.service(), spec=replace(make.service().spec, labels={STACK_LABEL: "shop"}))
FIRST = history.new_revision("shop", 1, NOW - 86400 * NS, Result.SUCCEEDED)
LAST = replace(
    history.new_revision("shop", 2, NOW, Result.SUCCEEDED), planned=["db"], meta=Meta(updated_at=NOW + 600 * NS)
)


def view(*rows):
    memory = Memory()
    for row in rows:
        memory.rows[TABLE_OF[type(row)].name].put(row)
    return View(memory)


def site_down(after_s, check="site-down"):
    problem = service_problem(check, WEB, "The site is down", hint="see the logs")
    return replace(problem, since=rfc3339nano(NOW + after_s * NS))


@pytest.mark.parametrize("after_s", [0, 20, 800])
def test_a_problem_during_or_just_after_a_deployment_names_it(after_s):
    (problem,) = with_deployments(view(WEB, FIRST, LAST), [site_down(after_s)])
    assert problem.revision == 2
    assert problem.hint == "see the logs; it began with revision 2 of shop, which shoal rollback shop undoes"


@pytest.mark.parametrize(
    ("problem", "revisions"),
    [
        (site_down(-5), [FIRST, LAST]),
        (site_down(1000), [FIRST, LAST]),
        (replace(site_down(20), consequences=[site_down(-60)]), [FIRST, LAST]),
        (site_down(20, "backup"), [FIRST, LAST]),
        (replace(node_problem("node-down", make.node("n1"), "down"), consequences=[site_down(20)]), [FIRST, LAST]),
        (site_down(20), [LAST]),
        (site_down(20), [FIRST, replace(LAST, result=Result.REVERTED)]),
        (site_down(20), [FIRST, replace(LAST, rollback_to=1)]),
        (site_down(20), [FIRST, replace(LAST, planned=[])]),
    ],
    ids=[
        "earlier",
        "later",
        "old symptom",
        "a backup",
        "a lost node",
        "first",
        "undone",
        "rollback",
        "no change",
    ],
)
def test_problems_unrelated_to_a_deployment_are_unchanged(problem, revisions):
    assert with_deployments(view(WEB, *revisions), [problem]) == [problem]


@pytest.mark.parametrize(
    ("desired", "drained_after_s", "is_blamed"),
    [(TaskState.RUNNING, -600, False), (TaskState.SHUTDOWN, 10, False), (TaskState.SHUTDOWN, -600, True)],
    ids=["waits for the node", "stopped by the drain", "drained before"],
)
def test_no_revision_is_blamed_for_a_drain(desired, drained_after_s, is_blamed):
    node = make.node("n1")
    node = replace(
        node, spec=replace(node.spec, availability="drain"), meta=Meta(updated_at=NOW + drained_after_s * NS)
    )
    task = replace(make.task(WEB, 1, on="n1"), desired_state=desired)
    (problem,) = with_deployments(view(WEB, task, FIRST, LAST, node), [site_down(20)])
    assert ("rollback" in problem.hint) is is_blamed


def down_since(after_s):
    return replace(make.node("n1", state=NodeState.DOWN), meta=Meta(updated_at=NOW + after_s * NS))


@pytest.mark.parametrize(
    ("nodes", "silent", "is_blamed"),
    [
        ([make.node("n1")], ["n1"], False),
        ([down_since(10)], [], False),
        ([], [], False),
        ([down_since(-600)], ["n1"], True),
        ([make.node("n1"), make.node("n2")], ["n2"], True),
    ],
    ids=["silent", "down", "removed", "down before", "unrelated"],
)
def test_no_revision_is_blamed_for_the_lost_host_of_another_service(nodes, silent, is_blamed):
    database = replace(WEB, id="db", spec=replace(WEB.spec, name="db"))
    rows = view(WEB, database, make.task(database, 1, on="n1"), FIRST, LAST, *nodes)
    (problem,) = with_deployments(rows, [site_down(20)], silent)
    assert ("rollback" in problem.hint) is is_blamed
