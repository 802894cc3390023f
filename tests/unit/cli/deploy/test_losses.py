"""The losses and leaks of a plan that need confirmation, or are refused."""

import pytest

from api.types.firewall import FilteredPort, NodeFirewall
from api.types.stacks import Origin, SetVariable
from api.types.swarm import ContainerSpec, SecretReference, ServiceSpec, TaskSpec
from cli.swarm.deploy.checks import databaseports, privatevalues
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


@pytest.mark.parametrize("change", [{}, {"URL": "db://live@other"}, {"RELEASE": "2"}, {"FIXED": "1"}, {"GONE": None}])
def test_a_committed_change_and_a_new_tag_are_none(change):
    assert not replaced(web(LIVE | change))


def test_a_rollback_asks_only_for_the_recorded_fields():
    def losses(earlier):
        live = Origin(private_fields={"s_web": ["LOGIN", "the secret s_key"]})
        return " ".join(privatevalues.describe_rollback(live, [(web(), earlier)]))

    assert "drops LOGIN, the secret s_key," in losses(web(LIVE | {"LOGIN": "off"}, secret="s_key-0"))
    assert not losses(web(LIVE | {"RELEASE": "0"}))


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
