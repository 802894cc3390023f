"""Labels that publish a service's port on chosen addresses."""

import msgspec
import pytest

from api.errors import InvalidArgument
from api.rules.labels import publishing
from api.types.swarm import EndpointSpec, PortConfig, ServiceSpec
from manager.labels.definitions import check_mesh


def spec(name: str, value: str) -> ServiceSpec:
    ports = [PortConfig(target_port=80, published_port=8080), PortConfig(target_port=81)]
    return ServiceSpec(name="web", labels={name: value}, endpoint_spec=EndpointSpec(ports=ports))


@pytest.mark.parametrize(
    "value",
    ["10.0.0.5", "2001:db8::5", "eth1", "br-lan.7", "node.labels.public", "10.0.0.5, eth1", "127.0.0.1", "0.0.0.0"],
)
def test_valid_listen_addresses_are_accepted(value: str) -> None:
    publishing.check(spec("shoal.publish.8080", value))


@pytest.mark.parametrize(
    ("name", "value", "fault"),
    [
        ("shoal.publish.80", "10.0.0.5", r"publishes no such port: shoal\.publish\.8080"),
        ("shoal.publish.0", "10.0.0.5", "publishes no such port"),
        ("shoal.publish.web", "10.0.0.5", "publishes no such port"),
        ("shoal.publish.8080", "", "'' is not a valid node address"),
        ("shoal.publish.8080", "224.0.0.1", "'224.0.0.1' is not a valid node address"),
        ("shoal.publish.8080", "10.0.0", "'10.0.0' is not a valid node address"),
        ("shoal.publish.8080", "fe80::1", "'fe80::1' is not a valid node address"),
        ("shoal.publish.8080", "10.0.0.5:80", "'10.0.0.5:80' is not a valid node address"),
        ("shoal.publish.8080", "node.labels.", "'node.labels.' is not a valid node address"),
        ("shoal.publish.8080", "eth1,a b", "'a b' is not a valid node address"),
    ],
)
def test_invalid_listen_addresses_are_refused(name: str, value: str, fault: str) -> None:
    with pytest.raises(InvalidArgument, match=fault):
        publishing.check(spec(name, value))


def test_an_address_at_which_nothing_could_answer_is_refused() -> None:
    ports = [PortConfig(protocol="udp", target_port=53, published_port=53)]
    dns = ServiceSpec(labels={"shoal.publish.53": "2001:db8::5"}, endpoint_spec=EndpointSpec(ports=ports))
    with pytest.raises(InvalidArgument, match="only TCP ports can be published on IPv6 addresses"):
        publishing.check(dns)
    publishing.check(msgspec.structs.replace(dns, labels={"shoal.publish.53": "2001:db8::5,10.0.0.5"}))
    with pytest.raises(InvalidArgument, match=r"port 80 would not respond at 2001:db8::5"):
        check_mesh({"shoal.mesh": "local", "shoal.publish.80": "2001:db8::5"})
    check_mesh({"shoal.mesh": "local", "shoal.publish.80": "eth1"})


def test_labels_of_a_node_stand_for_their_values() -> None:
    labels = {"shoal.publish.8080": "node.labels.public,eth1", "other": "node.labels.public"}
    assert publishing.labels_on_node(labels, {"public": "192.0.2.1"}) == labels | {
        "shoal.publish.8080": "192.0.2.1,eth1"
    }
    assert publishing.labels_on_node(labels, {})["shoal.publish.8080"] == "eth1"
    found = publishing.resolve_addresses("2001:DB8::0005,eth1", {"eth1": ["192.0.2.1"]}.__getitem__)
    assert found == ("2001:db8::5", "192.0.2.1")


@pytest.mark.parametrize(
    ("value", "is_tried"),
    [("0.0.0.0", True), ("0.0.0.0,::", True), ("127.0.0.1", True), ("lo", True), ("10.0.0.5", True), ("eth1", False)],
)
def test_a_deployment_tries_the_ports_that_a_manager_reaches(value: str, is_tried: bool) -> None:
    ports = [PortConfig(target_port=80, published_port=8080, protocol="tcp")]
    assert publishing.choose_ports_to_try({"shoal.publish.8080": value}, ports) == ([8080] if is_tried else [])
