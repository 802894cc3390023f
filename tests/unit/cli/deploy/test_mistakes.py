"""A deployment stops at a mistake that it can see, and ends with the state of each URL."""

import json

import pytest

from api.errors import InvalidArgument
from api.types.httpproxy import CertificateReport, RouteReport
from api.types.readiness import Listener, NodeListeners, UrlResponse
from cli.swarm.deploy.apply import summary
from cli.swarm.deploy.checks import unset, usedports
from cli.swarm.deploy.swarm import Deployed
from tests.unit.cli.deploy.test_translation import spec_of, stack_of

PASSWORD = unset.mark("PASSWORD")


def emptied(running, file, default=""):
    stack, _ = stack_of({"a": running})
    marked = {"services": {"a": file}}
    config = json.loads(json.dumps(marked).replace(PASSWORD, default))
    current = {"s_a": Deployed("id", 1, stack.services[0].spec)}
    return [text for _, text in unset.find_emptied("s", config, [marked], current)]


@pytest.mark.parametrize(
    ("running", "file"),
    [
        ({"environment": {"PASSWORD": "x"}}, {"environment": {"PASSWORD": PASSWORD}}),
        ({"environment": {"URL": "pg://u:x@db"}}, {"environment": {"URL": f"pg://u:{PASSWORD}@db"}}),
        ({"command": ["redis", "--requirepass", "x"]}, {"command": ["redis", "--requirepass", PASSWORD]}),
        ({"environment": {"URL": "pg://u:x@db"}}, {"environment": {"URL": f"pg://other:{PASSWORD}@db2"}}),
        ({"command": ["redis", "--requirepass", "x"]}, {"command": ["redis", "--requirepass", PASSWORD, "--new"]}),
        ({"labels": {"users": "ann:x"}}, {"labels": {"users": f"ann:{PASSWORD}"}}),
    ],
)
def test_an_unset_variable_does_not_empty_a_value(running, file):
    (refusal,) = emptied(running, file)
    assert refusal.startswith("s_a: PASSWORD is not set, which would empty ")


@pytest.mark.parametrize(
    ("running", "file"),
    [
        ({}, {"PASSWORD": PASSWORD}),
        ({"PASSWORD": ""}, {"PASSWORD": PASSWORD}),
        ({"PASSWORD": "x"}, {"PASSWORD": ""}),
        ({"URL": "pg://u:@db"}, {"URL": f"pg://u:{PASSWORD}@db"}),
        ({"URL": "pg://u:@db"}, {"URL": f"pg://u:{PASSWORD}@db2"}),
    ],
)
def test_a_variable_that_was_never_set_or_is_emptied_on_purpose_passes(running, file):
    assert emptied({"environment": running}, {"environment": file}) == []


@pytest.mark.parametrize("running", ["UTC", "an earlier default"])
def test_a_value_with_a_default_passes_although_another_use_has_none(running):
    assert emptied({"environment": {"TZ": running}}, {"environment": {"TZ": PASSWORD}}, default="UTC") == []


@pytest.mark.parametrize(("value", "expected"), [(None, ["PASSWORD"]), ("", []), ("y", [])])
def test_a_variable_that_is_passed_on_is_missed_without_a_record(value, expected):
    stack, _ = stack_of({"a": {"environment": {"PASSWORD": "x"}}})
    config = {"services": {"a": {"environment": {"PASSWORD": value, "NEW": None}}}}
    current = {"s_a": Deployed("id", 1, stack.services[0].spec)}
    assert [name for name, _ in unset.find_dropped("s", config, current)] == expected


class Manager:
    def __init__(self, *listeners):
        self._listeners = [Listener(protocol=protocol, address=address, port=22) for protocol, address in listeners]

    def get(self, path, kind, **query):
        return [NodeListeners(node="m1"), NodeListeners(node="w1", listeners=self._listeners)]


@pytest.mark.parametrize(
    ("port", "listener", "is_refused"),
    [
        ({}, ("tcp", "0.0.0.0"), True),
        ({}, ("tcp", "::1"), True),
        ({"protocol": "udp"}, ("udp", "127.0.0.53"), True),
        ({"host_ip": "127.0.0.1"}, ("tcp", "127.0.0.1"), True),
        ({"host_ip": "192.0.2.1"}, ("tcp", "127.0.0.1"), False),
        ({}, ("udp", "0.0.0.0"), False),
        ({"mode": "host"}, ("tcp", "0.0.0.0"), False),
    ],
)
def test_detects_a_port_that_a_program_of_any_node_listens_on(port, listener, is_refused):
    stack, _ = stack_of({"a": {"ports": [{"target": 22, "published": "22"} | port]}})
    expected = [f"s_a: a program listens on port 22/{listener[0]} on w1"]
    assert usedports.find_refusals(Manager(listener), stack, {}) == (expected if is_refused else [])


def test_a_flag_allows_a_used_port():
    manager = Manager(("tcp", "0.0.0.0"))
    stack, _ = stack_of({"a": {"ports": [{"target": 22, "published": "22"}]}})
    with pytest.raises(InvalidArgument, match="pass --allow-used-ports"):
        usedports.check(manager, stack, {}, is_allowed=False)
    (warning,) = usedports.check(manager, stack, {}, is_allowed=True)
    assert warning.startswith("s_a: a program listens on port 22/tcp on w1")
    assert usedports.check(Manager(), stack, {}, is_allowed=False) == []


def test_a_port_that_is_published_already_or_taken_on_purpose_passes():
    manager, ports = Manager(("tcp", "0.0.0.0")), [{"target": 22, "published": "22"}]
    renamed = {"s_old": Deployed("id", 1, spec_of(ports=ports))}
    assert usedports.find_refusals(manager, stack_of({"a": {"ports": ports}})[0], renamed) == []
    labeled, _ = stack_of({"a": {"ports": ports, "labels": {"shoal.take-ports": "53, 22"}}})
    assert usedports.find_refusals(manager, labeled, {}) == []


@pytest.mark.parametrize(
    ("status", "state", "error", "text"),
    [
        (200, "valid", "", "200 OK, certificate valid until 2027-03-01"),
        (503, "valid", "", "503 Service Unavailable (no task runs), certificate valid until 2027-03-01"),
        (0, "missing", "dns: " + "long " * 99, "no certificate yet: the name does not resolve. See shoal http"),
        (0, "missing", "", "no certificate yet: it is being ordered. See shoal http"),
    ],
)
def test_the_displayed_state_of_a_url(status, state, error, text):
    times = {"not_after": "2027-03-01T00:00:00Z", "renews_at": "", "retry_at": ""}
    certificates = [CertificateReport(host="shop.test", state=state, error=error, **times)]
    counts = {"port": 80, "requests": 0, "errors": 0}
    route = RouteReport(service="a", urls=[], tls="", certificates=certificates, unavailable="no task runs", **counts)
    assert (
        summary.describe_response(UrlResponse(url="https://shop.test", host="shop.test", status=status), route) == text
    )
