"""The losses and leaks of a plan that need confirmation, or are refused."""

from types import SimpleNamespace

import pytest

from api.types.dataplan import DataPlan
from api.types.firewall import FilteredPort, NodeFirewall
from api.types.stacks import Origin, Result, RevisionView, SetVariable, StackHistory
from api.types.swarm import ContainerSpec, SecretReference, ServiceSpec, TaskSpec
from cli.swarm.common.compose import Project
from cli.swarm.deploy import questions
from cli.swarm.deploy.checks import checkouts, databaseports, privatevalues
from cli.swarm.deploy.model import Stack, StackService
from cli.swarm.deploy.options import Options
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.planner import Planner
from tests.unit.data.stacks import stack_of

WEB = {
    "image": "app:${TAG}",
    "environment": ["URL=db://${KEY}@host", "RELEASE=${TAG}", "PASSED", "FIXED=1"],
    "env_file": ["web.env"],
    "command": "serve --token $TOKEN",
}
PRIVATE = [
    *(SetVariable(name=name, file=".env") for name in ("KEY", "TAG", "PASSED", "TOKEN")),
    *(SetVariable(name=name, file="web.env", service="web") for name in ("LOGIN", "FIXED")),
    SetVariable(name="GONE", file="unlisted.env", service="web"),
]
LIVE = {"URL": "db://live@host", "RELEASE": "1", "PASSED": "11", "FIXED": "0", "LOGIN": "on", "GONE": "x"}
VALUES = {"KEY": "live", "PASSED": "11", "TOKEN": "secret"}


def web(environment=LIVE, token="secret", secret="s_key-1"):
    env = [f"{name}={value}" for name, value in environment.items() if value is not None]
    container = ContainerSpec(env=env, args=["serve", "--token", token], secrets=[SecretReference(secret_name=secret)])
    return ServiceSpec(name="s_web", task_template=TaskSpec(container_spec=container))


def replaced(planned, **values):
    fields = privatevalues.list_variable_fields("s", [{"services": {"web": WEB}}], PRIVATE)
    found = privatevalues.find_replaced(fields, {"s_web": web()}, {"s_web": planned}, VALUES | values)
    return [field.variable or field.name for field in found]


def test_a_changed_or_dropped_private_value_is_found():
    assert replaced(web(LIVE | {"URL": "db://test@host"}), KEY="test") == ["KEY"]
    assert replaced(web(LIVE | {"URL": "db://@host"}), KEY="") == ["KEY"]
    assert replaced(web(LIVE | {"PASSED": "1"}), PASSED="1") == ["PASSED"]
    assert replaced(web(LIVE | {"LOGIN": None})) == ["LOGIN"]
    assert replaced(web(token="test"), TOKEN="test") == ["TOKEN"]


@pytest.mark.parametrize("key", ["db", "host", "i"])
def test_also_if_the_new_value_occurs_elsewhere_in_the_live_text(key):
    assert replaced(web(LIVE | {"URL": f"db://{key}@host"}), KEY=key) == ["KEY"]


@pytest.mark.parametrize("change", [{}, {"URL": "db://live@other"}, {"RELEASE": "2"}, {"FIXED": "1"}, {"GONE": None}])
def test_a_committed_change_and_a_new_tag_are_none(change):
    assert not replaced(web(LIVE | change))


def revision_of(spec, **origin):
    return RevisionView(number=1, time="", result=Result.SUCCEEDED, services=[spec], origin=Origin(**origin))


def test_a_rollback_asks_only_for_the_recorded_fields():
    def losses(earlier):
        live = revision_of(web(), private_fields={"s_web": ["LOGIN", "the secret s_key"]})
        return " ".join(privatevalues.describe_rollback(live, revision_of(earlier), [(web(), earlier)]))

    assert "drops LOGIN, the secret s_key," in losses(web(LIVE | {"LOGIN": "off"}, secret="s_key-0"))
    assert not losses(web(LIVE | {"RELEASE": "0"}))


@pytest.mark.parametrize(
    ("earlier_url", "earlier_key", "present_url", "is_asked"),
    [
        ("postgres://live@other", "live", LIVE["URL"], False),
        ("db://liv@host", "liv", LIVE["URL"], True),
        ("db://old@live", "old", LIVE["URL"], True),
        ("db://live@other", "not in the text", LIVE["URL"], True),
        ("db://live@other", "live", "db://live-by-hand@host", True),
    ],
)
def test_a_rollback_of_the_text_around_a_value_does_not_ask(earlier_url, earlier_key, present_url, is_asked):
    def deployed(url, key):
        spec, fields = web(LIVE | {"URL": url}), [privatevalues.PrivateField("s_web", "URL", "KEY")]
        spans = privatevalues.locate_values(fields, {"s_web": spec}, {"KEY": key})
        return revision_of(spec, private_fields={"s_web": ["URL"]}, value_spans=spans)

    live, target = deployed(LIVE["URL"], "live"), deployed(earlier_url, earlier_key)
    updates = [(web(LIVE | {"URL": present_url}), target.services[0])]
    assert bool([*privatevalues.describe_rollback(live, target, updates)]) is is_asked


def deploy_from(directory, history, user, specs, unselected=()):
    """Adds the revision to `history`, and returns the losses. The clone's untracked file is the secret of s_web."""
    project = Project("s", {}, files=[str(directory / user / "compose.yaml")])
    project.directory.mkdir(exist_ok=True)
    stack = Stack(name="s", services=[StackService(spec=spec, after=[]) for spec in specs], unselected=list(unselected))
    check = checkouts.CheckoutCheck(project, stack, {"s_web": web()}, history, Origin(files=["compose.yaml"]))
    config = {"secrets": {"key": {"file": str(project.directory / "key")}}}
    check.compare_private_values(config, [], {}, SimpleNamespace(tls=None))
    number = len(history.revisions) + 1
    history.revisions.append(
        RevisionView(number=number, time="", user=user, result=Result.SUCCEEDED, origin=check.origin)
    )
    return " ".join(check.losses)


@pytest.mark.parametrize(("user", "is_asked"), [("bob", True), ("ann", False)])
def test_selected_services_do_not_make_a_clone_the_owner_of_the_others_values(tmp_path, user, is_asked):
    history, front = StackHistory(), ServiceSpec(name="s_front")
    assert not deploy_from(tmp_path, history, "ann", [web(), front])
    assert not deploy_from(tmp_path, history, "bob", [front], unselected=[web()])
    losses = deploy_from(tmp_path, history, user, [web(secret="s_key-2"), front])
    assert ("the secret s_key, which ann has deployed" in losses) if is_asked else not losses


CLOSED = NodeFirewall(node="a", filtered=[FilteredPort(port="5432/tcp")])
OPEN = NodeFirewall(node="b")


def database(image="postgres:17", **port):
    return stack_of({"db": {"image": image, "ports": [{"target": 5432, "published": "5432"} | port]}})


def test_a_databases_new_port_is_refused_if_any_node_admits_everyone():
    for nodes in ([CLOSED, OPEN], [NodeFirewall(node="b", unchecked="it is down")]):
        (text,) = databaseports.find_refusals(database(), [], lambda _, nodes=nodes: nodes)
        assert "to everyone on b" in text
    assert not [*databaseports.find_refusals(database(), [], lambda _: [CLOSED])]


def test_no_other_port_is_tried():
    running = [database().services[0].spec]
    for stack, present in ((database(), running), (database(host_ip="0.0.0.0"), []), (database("nginx"), [])):
        assert not [*databaseports.find_refusals(stack, present, pytest.fail)]


def test_a_port_that_loses_its_address_is_new_unless_it_was_open_to_everyone():
    local, everywhere = ([database(host_ip=address).services[0].spec] for address in ("127.0.0.1", "0.0.0.0"))
    (text,) = databaseports.find_refusals(database(), local, lambda _: [OPEN])
    assert "to everyone on b" in text
    assert not [*databaseports.find_refusals(database(host_ip="127.0.0.1"), local, pytest.fail)]
    assert not [*databaseports.find_refusals(database(), everywhere, pytest.fail)]


def test_only_the_managers_warnings_of_a_loss_become_questions():
    planner = Planner(None, "s", Options())
    planner._apply_data(
        stack_of({"db": {}}), DataPlan(warnings=["s_db: a loss", "s_db: a note"], losses=["s_db: a loss"])
    )
    planner.warn(planner.notes)
    assert list(questions.list_losses(planner, Plan(stack=stack_of({"db": {}}), current={}), StackHistory(), ())) == [
        "s_db: a loss."
    ]
