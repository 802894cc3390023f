"""A service is no more exposed than its file says, and an unchanged one stays as it runs."""

from types import SimpleNamespace

import pytest

from api.types.labels import INTERNAL_ONLY
from cli.swarm.deploy.checks import exposure
from cli.swarm.deploy.checks.exposure import Exposure
from cli.swarm.deploy.swarm import Deployed
from tests.unit.cli.deploy.test_translation import stack_of

PORT = {"target": 80, "published": "8080"}
ROUTE = {"shoal.http.host": "a.example.com", "shoal.http.port": "80"}
PROTECTED = ROUTE | {"shoal.http.allow": "10.0.0.0/8"}
CHANGED = {"environment": {"A": "1"}}
INSIDE = {"networks": {"n": None}}
HOST = {"network_mode": "host"}


def translate(keys):
    return stack_of({"a": keys}, networks={"n": {"internal": True}, "open": {}, "theirs": {"external": True}})[0]


def earlier(keys):
    """As release 0.9.0 has deployed it."""
    return translate(keys).services[0].spec


def deploy(keys, before=None, networks=()):
    stack = translate(keys)
    result = Exposure(stack, {"s_a": Deployed("id", 1, before)} if before else {}, networks)
    result.prepare()
    result.complete()
    return stack.services[0], result


def is_marked(service):
    return INTERNAL_ONLY in service.spec.task_template.container_spec.labels


@pytest.mark.parametrize(
    ("port", "labels", "is_refused"),
    [
        (PORT, PROTECTED, True),
        (PORT | {"mode": "host"}, PROTECTED, True),
        (PORT | {"host_ip": "0.0.0.0"}, PROTECTED, False),
        (PORT | {"host_ip": "127.0.0.1"}, PROTECTED, False),
        (PORT | {"target": 81}, PROTECTED, False),
        (PORT, ROUTE, False),
    ],
)
def test_a_port_that_bypasses_an_access_rule_must_name_an_address(port, labels, is_refused):
    refusals = deploy({"ports": [port], "labels": labels})[1].refusals
    assert ["0.0.0.0:8080:80" in text for text in refusals] == [True] * is_refused


def test_a_running_bypass_is_refused_with_the_next_change():
    keys = {"ports": [PORT], "deploy": {"labels": PROTECTED}}
    assert not deploy(keys, earlier(keys))[1].refusals
    assert deploy(keys | CHANGED, earlier(keys))[1].refusals
    assert deploy(keys, earlier(keys | {"deploy": {"labels": ROUTE}}))[1].refusals


def test_a_running_bypass_does_not_excuse_another_one():
    keys = {"ports": [PORT], "deploy": {"labels": PROTECTED}}
    (refusal,) = deploy(keys | {"ports": [PORT, PORT | {"published": "9090"}]}, earlier(keys))[1].refusals
    assert "0.0.0.0:9090:80" in refusal


@pytest.mark.parametrize("port", [PORT, PORT | {"mode": "host"}, PORT | {"host_ip": "10.0.0.5"}])
def test_ports_have_no_effect_on_the_hosts_network(port):
    service, result = deploy(HOST | {"ports": [port]})
    assert service.spec == earlier(HOST)
    assert (result.refusals, result.notes) == ([], [f"s_a: {exposure.PORTS_IGNORED}"])
    again, _ = deploy(HOST | {"ports": [port]}, service.spec)
    assert (again.spec, again.force) == (service.spec, False)


@pytest.mark.parametrize("port", [PORT | {"host_ip": "127.0.0.1"}, PORT | {"host_ip": "::1", "mode": "host"}])
def test_a_loopback_port_is_refused_on_the_hosts_network_unless_it_runs_unchanged(port):
    keys, refusals = HOST | {"ports": [port]}, [f"s_a: {exposure.HOST_LOOPBACK}"]
    assert deploy(keys)[1].refusals == deploy(keys | CHANGED, earlier(keys))[1].refusals == refusals
    service, result = deploy(keys, earlier(keys))
    assert (service.spec, service.force, result.refusals) == (earlier(keys), False, [])


def test_a_task_that_loses_its_mesh_port_is_replaced_to_get_the_hosts_network():
    assert deploy(HOST, earlier(HOST | {"ports": [PORT]}))[0].force


@pytest.mark.parametrize("entrance", [{"ports": [PORT]}, {"deploy": {"labels": ROUTE}}])
def test_internal_networks_end_outbound_access_when_the_tasks_are_replaced(entrance):
    keys = INSIDE | entrance
    new, result = deploy(keys)
    assert (is_marked(new), result.lost_outbound) == (True, [])
    unchanged, result = deploy(keys, earlier(keys))
    assert (unchanged.spec, result.lost_outbound) == (earlier(keys), [])
    changed, result = deploy(keys | CHANGED, earlier(keys))
    assert (is_marked(changed), result.lost_outbound) == (True, ["s_a"])
    assert deploy(keys | CHANGED, new.spec)[1].lost_outbound == []
    assert deploy(INSIDE, new.spec)[0].spec.task_template == new.spec.task_template
    assert not is_marked(deploy(entrance | {"networks": {"n": None, "open": None}}, new.spec)[0])


@pytest.mark.parametrize("is_internal", [True, False])
def test_an_existing_network_decides_whether_it_is_internal(is_internal):
    for key in ("theirs", "n"):
        networks = [SimpleNamespace(id="1", name=key, internal=is_internal)]
        assert is_marked(deploy({"ports": [PORT], "networks": {key: None}}, networks=networks)[0]) == is_internal


def test_a_local_mesh_needs_a_way_to_the_host():
    keys = INSIDE | {"ports": [PORT], "labels": {"shoal.mesh": "local"}}
    assert deploy(keys)[1].refusals == [f"s_a: {exposure.LOCAL_MESH}"]


def test_a_host_port_needs_a_way_to_the_host():
    keys = INSIDE | {"ports": [PORT, {"target": 81, "published": "8081", "mode": "host"}]}
    refusals = [f"s_a: {exposure.HOST_PORT}"]
    assert deploy(keys)[1].refusals == deploy(keys | CHANGED, earlier(keys))[1].refusals == refusals
    assert not deploy(keys, earlier(keys))[1].refusals
    assert not deploy(keys | {"networks": {"n": None, "open": None}})[1].refusals
    assert not deploy(INSIDE | {"ports": [PORT]})[1].refusals
