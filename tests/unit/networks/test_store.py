"""Which networks can be made, found, listed and removed."""

import msgspec
import pytest

from api.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError
from api.rules.network.ipam import AddressPools
from api.types.network import IPAM, ConfigReference, IPAMConfig, NetworkCreate
from base.ids import hex_id
from worker.engine.networks.filters import make_matcher
from worker.engine.networks.model import EndpointRecord, NetworkRecord, SandboxRecord
from worker.engine.networks.store import NetworkStore, to_api_network


def plan(catalog: NetworkStore, name: str = "blue", **body: object) -> NetworkRecord:
    request = NetworkCreate(name=name, **body)  # type: ignore[arg-type]
    return catalog.plan(request, hex_id(), 1, AddressPools(), [])


def config(**fields: str) -> IPAM:
    return IPAM(config=[IPAMConfig(**fields)])  # type: ignore[arg-type]


@pytest.fixture
def catalog() -> NetworkStore:
    made = NetworkStore()
    for name, driver in (("host", "host"), ("none", "null")):
        made.add(NetworkRecord(id=hex_id(), name=name, driver=driver))
    made.add(
        NetworkRecord(
            id=hex_id(), name="bridge", driver="bridge", bridge="shoal0", subnet="172.17.0.0/16", gateway="172.17.0.1"
        )
    )
    return made


@pytest.mark.promise(
    "networks.create.b3", "networks.create.b4", "networks.create.body.Driver", "networks.create.body.IPAM.Driver"
)
def test_a_new_network_defaults_to_a_bridge_with_a_free_subnet(catalog: NetworkStore) -> None:
    made = plan(catalog)
    assert made.driver == "bridge"
    assert made.ipam_driver == "default"
    assert made.subnet == "172.18.0.0/16"
    assert made.gateway == "172.18.0.1"
    assert made.bridge == f"br-{made.id[:12]}"
    assert len(made.bridge) == 15


@pytest.mark.promise(
    "networks.create.body.IPAM.Config.Subnet",
    "networks.create.body.IPAM.Config.IPRange",
    "networks.create.body.IPAM.Config.Gateway",
    "networks.create.body.Labels",
    "networks.create.body.Options",
)
def test_requested_network_settings_are_shown(catalog: NetworkStore) -> None:
    catalog.add(
        made := plan(
            catalog,
            ipam=config(subnet="10.9.0.0/24", ip_range="10.9.0.128/25", gateway="10.9.0.9"),
            labels={"a": "b"},
            options={"com.docker.network.driver.mtu": "1400"},
        )
    )
    json = msgspec.to_builtins(to_api_network(catalog.resolve("blue"), []))
    assert json["IPAM"]["Config"] == [{"Subnet": "10.9.0.0/24", "IPRange": "10.9.0.128/25", "Gateway": "10.9.0.9"}]
    assert json["Labels"] == {"a": "b"}
    assert json["Options"] == {"com.docker.network.driver.mtu": "1400"}
    assert json["Id"] == made.id
    assert json["EnableIPv6"] is False
    assert json["Containers"] == {}
    assert made.mtu == 1400


@pytest.mark.promise("networks.create.b2", "networks.create.b10", "networks.create.b11")
@pytest.mark.parametrize(
    ("body", "kind", "text"),
    [
        ({"name": ""}, InvalidArgument, "name is empty"),
        ({"name": "bridge"}, Forbidden, "not permitted on predefined bridge network"),
        ({"driver": "host"}, Forbidden, 'only one instance of "host" network is allowed'),
        ({"driver": "nope"}, NotFound, 'plugin "nope" not found'),
        ({"ipam": IPAM(driver="nope")}, NotFound, 'plugin "nope" not found'),
        ({"ipam": config(gateway="10.0.0.1")}, InvalidArgument, "need a Subnet"),
        ({"ipam": config(subnet="172.17.5.0/24")}, Forbidden, "invalid pool request: Pool overlaps"),
        ({"options": {"com.docker.network.driver.mtu": "1"}}, InvalidArgument, "mtu"),
        ({"options": {"com.docker.network.bridge.name": 'a"; drop'}}, InvalidArgument, "bridge name"),
        ({"options": {"com.docker.network.bridge.name": "shoal0"}}, Forbidden, "same bridge name"),
        ({"options": {"com.docker.network.bridge.enable_icc": "maybe"}}, InvalidArgument, "enable_icc"),
    ],
)
def test_invalid_networks_are_refused(
    catalog: NetworkStore, body: dict[str, object], kind: type[Exception], text: str
) -> None:
    with pytest.raises(kind, match=text):
        plan(catalog, **{"name": "blue", **body})  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("body", "text"),
    [
        ({"name": "bridge", "driver": "nope"}, "predefined bridge network"),
        ({"name": "blue", "driver": "nope"}, "already exists"),
        ({"name": "blue", "driver": "host"}, "already exists"),
        ({"name": "blue", "ingress": True}, "already exists"),
        ({"name": "", "driver": "nope"}, "name is empty"),
        ({"name": "red", "driver": "nope", "ingress": True}, "not found"),
        ({"name": "red", "driver": "host", "ingress": True}, "global scope network"),
        ({"name": "red", "driver": "host", "config_from": ConfigReference(network="x")}, "does not exist"),
        (
            {"name": "red", "config_from": ConfigReference(network="x"), "ipam": config(subnet="10.0.0.0/8")},
            "user specified",
        ),
        ({"name": "red", "enable_ipv4": False, "driver": "nope"}, "not found"),
        ({"name": "red", "enable_ipv4": False, "ipam": IPAM(driver="nope")}, "not found"),
        ({"name": "red", "enable_ipv4": False, "ipam": config(subnet="172.17.5.0/24")}, "must be enabled"),
    ],
)
def test_of_two_faults_the_first_in_dockerds_order_is_reported(
    catalog: NetworkStore, body: dict[str, object], text: str
) -> None:
    catalog.add(plan(catalog, "blue"))
    with pytest.raises(ShoalError, match=text):
        plan(catalog, check_duplicate=True, **body)  # type: ignore[arg-type]


@pytest.mark.promise("networks.create.b5", "networks.create.b6", "networks.create.body.CheckDuplicate")
def test_duplicate_names_are_allowed_unless_checked_and_are_then_ambiguous(catalog: NetworkStore) -> None:
    catalog.add(first := plan(catalog))
    with pytest.raises(Conflict, match="network with name blue already exists"):
        plan(catalog, check_duplicate=True)
    catalog.add(plan(catalog))
    with pytest.raises(InvalidArgument, match="network blue is ambiguous"):
        catalog.resolve("blue")
    assert catalog.resolve(first.id) == first


def test_a_network_is_found_by_name_id_and_prefix(catalog: NetworkStore) -> None:
    catalog.add(made := plan(catalog))
    assert catalog.resolve("blue") is made
    assert catalog.resolve(made.id[:12]) is made
    assert catalog.resolve("default").name == "bridge"
    for ref in ("nope", ""):
        with pytest.raises(NotFound, match=f"network {ref} not found"):
            catalog.resolve(ref)


@pytest.mark.promise("networks.remove.b2")
def test_network_removal_is_refused(catalog: NetworkStore) -> None:
    for name in ("bridge", "host", "none"):
        with pytest.raises(Forbidden, match=f"{name} is a pre-defined network and cannot be removed"):
            catalog.check_removal(catalog.resolve(name), in_use=False)
    catalog.add(made := plan(catalog))
    member = EndpointRecord(id="ab" * 32, network_id=made.id, network_name=made.name)
    with pytest.raises(Forbidden, match=r'has active endpoints \(name:"web" id:"abababababab"\)'):
        catalog.check_removal(made, in_use=True, members=[("web", member)])
    catalog.check_removal(made, in_use=False)


@pytest.mark.promise("networks.inspect.b3", "networks.list.b9")
def test_a_network_view_lists_its_container_endpoints(catalog: NetworkStore) -> None:
    bridge = catalog.resolve("bridge")
    there = EndpointRecord(
        id="e1", network_id=bridge.id, network_name="bridge", address="172.17.0.2", prefix_len=16, mac="02:42:ac:11:0:2"
    )
    box = SandboxRecord(
        id="s", container_id="c1", container_name="web", mode="bridge", directory="/x", endpoints=(there,)
    )
    assert msgspec.to_builtins(to_api_network(bridge, [box]))["Containers"] == {
        "c1": {
            "Name": "web",
            "EndpointID": "e1",
            "MacAddress": "02:42:ac:11:0:2",
            "IPv4Address": "172.17.0.2/16",
            "IPv6Address": "",
        }
    }


@pytest.mark.promise(
    "networks.list.b1",
    "networks.list.b2",
    "networks.list.b3",
    "networks.list.b4",
    "networks.list.b5",
    "networks.list.b6",
    "networks.list.query.filters.driver",
    "networks.list.query.filters.id",
    "networks.list.query.filters.label",
    "networks.list.query.filters.name",
    "networks.list.query.filters.type",
)
def test_the_network_list_applies_filters_and_refuses_invalid_ones(catalog: NetworkStore) -> None:
    catalog.add(blue := plan(catalog, "blue", labels={"tier": "front"}))
    catalog.add(plan(catalog, "green"))

    def names(**filters: list[str]) -> list[str]:
        wanted = make_matcher(filters, lambda record: record is blue)
        return sorted(record.name for record in catalog.networks.values() if wanted(record))

    assert names(driver=["null"]) == ["none"]
    assert names(id=[blue.id[3:9]]) == ["blue"]
    assert names(name=["lu", "ree"]) == names(name=["^(blue|green)$"]) == ["blue", "green"]
    assert names(name=["^lue$"]) == names(name=["("]) == []
    assert names(id=[f"^{blue.id}$"]) == ["blue"]
    assert names(label=["tier"]) == names(label=["tier=front"]) == ["blue"]
    assert names(label=["tier=back"]) == []
    assert names(type=["custom"]) == ["blue", "green"]
    assert names(type=["builtin"]) == ["bridge", "host", "none"]
    assert names(type=["custom"], driver=["host"]) == []
    assert names(dangling=["true"]) == ["green"]
    for bad in ({"colour": ["red"]}, {"type": ["odd"]}, {"dangling": ["maybe"]}, {"dangling": ["1", "0"]}):
        with pytest.raises(InvalidArgument):
            names(**bad)
    with pytest.raises(InvalidArgument, match="dangling"):  # of two faults, as dockerd tells them
        names(type=["odd"], dangling=["maybe"])


def test_an_mtu_of_0_leaves_the_choice_to_the_engine(catalog: NetworkStore) -> None:
    assert plan(catalog, options={"com.docker.network.driver.mtu": "0"}).mtu == plan(catalog).mtu == 1500
