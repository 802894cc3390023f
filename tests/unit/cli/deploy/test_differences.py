"""The plan says how a stack differs from Compose, and refuses what cannot work."""

import pytest
from msgspec.structs import replace

from api.types.network import IPAM, IPAMConfig
from api.types.swarm import HealthCheck, Placement, ResourceRequirements, Resources
from base.clock import NS
from cli.swarm.deploy.checks import differences, hostnetworks
from cli.swarm.deploy.notes import group_notes
from cli.swarm.deploy.swarm import Deployed
from manager.spec.runnable import why_no_node
from tests.unit.cli.deploy.test_translation import bind, spec_of, stack_of
from tests.unit.manager import make

SOCKET = bind("/var/run/docker.sock", read_only=True)
PORT = {"target": 80, "published": "8080"}
DATA = {"volumes": [bind("/srv/data", read_only=False)]}
CHECK = {"test": ["CMD", "true"]}


def notes(services: dict, nodes: int = 3, **top) -> list[str]:
    """Also checks that a second deployment has none."""
    stack, _ = stack_of(services, **top)
    current = {service.spec.name: Deployed("id", 1, service.spec) for service in stack.services}
    assert not list(differences.find_warnings(stack, current, nodes, {}))
    return list(differences.find_warnings(stack, {}, nodes, {}))


@pytest.mark.parametrize(
    ("keys", "text"),
    [
        ({"volumes": [SOCKET]}, differences.SOCKET),
        ({"network_mode": "host"}, differences.ANY_NODE),
        ({"extra_hosts": ["host.docker.internal=host-gateway"]}, differences.OWN_NODE),
    ],
)
def test_warnings_that_apply_only_with_several_nodes(keys: dict, text: str) -> None:
    assert (notes({"a": keys}), notes({"a": keys}, nodes=1)) == ([f"s_a: {text}"], [])


@pytest.mark.parametrize(("port", "warns"), [({}, True), ({"mode": "host"}, False), ({"host_ip": "192.0.2.1"}, False)])
def test_a_udp_port_in_the_mesh_is_only_for_ipv4(port: dict, warns: bool) -> None:
    found = notes({"a": {"ports": [PORT | {"protocol": "udp"} | port]}}, nodes=1)
    assert (f"s_a: {differences.UDP_OVER_IPV4}" in found) == warns


def test_an_ordinary_file_gets_no_warning() -> None:
    database = {"healthcheck": CHECK, "security_opt": ["label=disable"], "networks": {"n": None}}
    web = {"ports": [PORT], "depends_on": {"db": {"condition": "service_started"}}, "networks": {"n": None}}
    database["ports"] = [PORT | {"published": "5432", "host_ip": "127.0.0.1"}]
    web["volumes"] = [{"type": "volume", "source": "v", "target": "/v", "bind": {"selinux": "z"}}]
    top = {"networks": {"n": {"driver": "bridge"}}, "volumes": {"v": {}}}
    stack, findings = stack_of({"db": database, "web": web}, **top)
    assert [*findings.notes, *notes({"db": database, "web": web}, **top)] == []
    assert "shoal.run.security-opt" not in stack.services[0].spec.labels


@pytest.mark.parametrize(
    ("keys", "text"),
    [
        ({"healthcheck": {"test": ["CMD", "curl", "http://proxy:80/"]}}, "its health check connects to proxy"),
        ({"healthcheck": {"test": ["CMD", "curl", "http://localhost/proxy"]}}, ""),
        *(
            ({"healthcheck": {"test": ["CMD-SHELL", command]}}, "its health check connects to proxy")
            for command in ("wait-for-it proxy:6379", "nc -z proxy 6379", "curl proxy:6379", "curl -f proxy")
        ),
        *(
            ({"healthcheck": {"test": ["CMD-SHELL", command]}}, "")
            for command in ("pg_isready -U proxy -d proxy", "proxy-cli ping", "pidof proxy 2>&1", "ls /run/proxy")
        ),
        ({"environment": {"TRUSTED_PROXY_ADDRESSES": "proxy"}}, "Write tasks.proxy"),
        ({"environment": {"ALLOWED_HOSTS": "proxy", "UPSTREAM": "proxy"}}, ""),
    ],
)
def test_detects_settings_that_name_another_service(keys: dict, text: str) -> None:
    attached = {"networks": {"n": None}}
    found = notes({"a": keys | attached, "proxy": attached}, networks={"n": {}})
    assert [text in note for note in found] == ([True] if text else [])


def test_an_ipv6_network_has_no_outbound_ipv6() -> None:
    _, findings = stack_of({"a": {"networks": {"n": None}}}, networks={"n": {"enable_ipv6": True}})
    assert "cannot connect to the internet" in findings.notes[0]


def test_a_late_first_health_check_is_named_with_its_time() -> None:
    late = CHECK | {"interval": "5m"}
    assert "no connections for 300 s" in notes({"a": {"healthcheck": late, **DATA}})[0]
    assert notes({"a": {"healthcheck": late | {"start_period": "1m"}, **DATA}}) == []
    assert notes({"a": {"healthcheck": late}}) == []


def test_a_common_warning_is_one_line_for_the_stack() -> None:
    keys = {"volumes": [bind("/p/public", read_only=True)]}
    target = keys["volumes"][0]["target"]
    assert group_notes(notes({"a": keys, "b": keys})) == [f"s_a ({target}), s_b ({target}): {differences.COPIED}"]


@pytest.mark.parametrize(
    ("variables", "text"),
    [
        ({"TRUSTED_PROXY": "172.16.0.1/12 192.168.0.1/16"}, differences.DOCKER_RANGE),
        ({"TRUSTED_PROXY": "172.16.0.0/12,10.0.0.0/8"}, ""),
        ({"TRUSTED_PROXIES": "172.0.0.0/8"}, differences.DOCKER_RANGE),
        ({"TRUSTED_PROXIES": "172.18.0.1"}, differences.DOCKER_RANGE),
        ({"NETWORKS": "172.18.*"}, differences.DOCKER_RANGE),
        ({"TRUSTED_PROXIES": "0.0.0.0/0", "DB_HOST": "172.31.4.5", "VERSION": "172.18.1"}, ""),
        ({"TRUSTED_PROXIES": "172.64.0.0/13"}, ""),
        ({"KAFKA_LISTENERS": "PLAINTEXT://a:9092"}, differences.LISTEN),
        ({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://a:9092", "BIND": "all"}, ""),
    ],
)
def test_detects_settings_that_rely_on_the_addresses_of_compose(variables: dict, text: str) -> None:
    found = notes({"a": {"environment": variables, "networks": {"n": None}}}, networks={"n": {}})
    assert found == ([f"s_a: {text}"] if text else [])


@pytest.mark.parametrize(
    ("path", "user", "warned"),
    [
        *(("private", user, True) for user in ("1000:70", "nobody", "")),
        *(("private", user, False) for user in ("999", "0", "root")),
        ("public", "1000", False),
    ],
)
def test_detects_a_file_that_the_user_may_be_unable_to_read(path: str, user: str, warned: bool) -> None:
    found = notes({"a": {"user": user, "volumes": [bind(f"/p/{path}", read_only=True)]}})
    assert any("only user 999 can read" in note for note in found) == warned


def test_detects_an_awaited_job_that_does_not_run_again() -> None:
    stack, _ = stack_of({"seed": {}, "a": {"depends_on": {"seed": {"condition": "service_completed_successfully"}}}})
    assert "--service seed" in next(differences.unchanged_jobs(stack, {"s_a"}))
    assert not [*differences.unchanged_jobs(stack, {"s_a", "s_seed"}), *differences.unchanged_jobs(stack, set())]


@pytest.mark.parametrize(
    ("keys", "warns"),
    [
        ({}, True),
        ({"command": ["-c", "fsync=on"], "shm_size": "1g"}, True),
        ({"volumes": [bind("/srv/db", read_only=False)]}, False),
        ({"tmpfs": ["/var/lib/postgresql/data"]}, False),
        ({"command": ["pg_dump"]}, False),
        ({"image": "redis:8", "command": ["redis-server", "--appendonly", "yes"]}, True),
        ({"image": "valkey/valkey", "command": ["sh", "-c", "valkey-server --save 60 1"]}, True),
        ({"image": "redis:8", "command": ["redis-cli", "monitor"]}, False),
        ({"image": "app"}, False),
    ],
)
def test_a_database_without_a_volume_gets_a_warning(keys: dict, warns: bool) -> None:
    assert (notes({"a": {"image": "postgres:17"} | keys}) == [f"s_a: {differences.NO_VOLUME}"]) == warns


@pytest.mark.parametrize(
    ("keys", "warns"),
    [
        ({"volumes": [SOCKET], "command": ["-notify-sighup", "proxy-web"]}, True),
        ({"volumes": [SOCKET], "environment": {"NGINX_PROXY_CONTAINER": "proxy-web"}}, True),
        ({"volumes": [SOCKET], "environment": {"URL": "http://proxy-web:80"}}, False),
        ({"environment": {"HOST": "proxy-web"}}, False),
    ],
)
def test_a_container_name_for_the_engine_gets_a_warning(keys: dict, warns: bool) -> None:
    found = notes({"proxy": {"container_name": "proxy-web"}, "a": keys}, nodes=1)
    assert any(text.startswith("s_a: names the container proxy-web") for text in found) == warns


def test_the_temporary_directory_is_no_data() -> None:
    (service,) = stack_of({"a": {"volumes": [bind("/tmp", read_only=False)]}})[0].services
    assert service.directories == []
    assert "shoal.volumes" not in service.spec.labels


def test_configuration_without_ro_is_copied_on_request() -> None:
    services = {"a": {"volumes": [bind("/p/public", read_only=False)]}}
    assert "is mounted without :ro" in stack_of(services, is_manager=False)[1].data_loss[0]
    stack, findings = stack_of(services, is_manager=False, copies_writable=True)
    assert (findings.data_loss, [file.spec.data for file in stack.files]) == ([], [b"a"])
    assert "cannot write" in findings.notes[0]


@pytest.mark.parametrize(
    ("subnet", "refused", "warned"),
    [("172.19.0.0/16", 1, 0), ("172.18.0.0/24", 0, 1), ("172.19.5.0/24", 0, 0), ("172.16.0.0/12", 0, 0)],
)
def test_detects_a_subnet_that_hides_the_gateway(subnet: str, refused: int, warned: int) -> None:
    stack, _ = stack_of({"a": {"networks": {"n": None}}}, networks={"n": {"ipam": {"config": [{"subnet": subnet}]}}})
    pool = IPAMConfig(subnet="172.19.0.0/16", gateway="172.19.0.1")
    bridge = replace(stack.networks[0], name="docker_gwbridge", ipam=IPAM(config=[pool]))
    assert [len(found) for found in hostnetworks.check_subnets(stack, [bridge])] == [refused, warned]


def test_a_spec_that_no_node_can_run_gets_a_reason() -> None:
    nodes, plain = [make.node("n1")], spec_of()

    def with_task(**parts):
        return replace(plain, task_template=replace(plain.task_template, **parts))

    assert why_no_node(nodes, plain) == ""
    assert "--allow-service-options" in why_no_node(nodes, spec_of(privileged=True))
    assert "node.role==manager" in why_no_node(
        nodes, with_task(placement=Placement(constraints=["node.role==manager"]))
    )
    too_much = ResourceRequirements(reservations=Resources(memory_bytes=2**40))
    assert "memory" in why_no_node(nodes, with_task(resources=too_much))


@pytest.mark.parametrize(("nodes", "kept"), [({"m1": "drain"}, True), ({"m1": "pause"}, True), ({}, False)])
def test_a_service_on_the_host_network_stays_on_its_node_while_that_is_a_member(nodes: dict, kept: bool) -> None:
    first, _ = stack_of({"a": {"network_mode": "host"}})
    hostnetworks.constrain_to_manager(None, first, {}, "m1", {"m1": "active", "w1": "active"})
    second, _ = stack_of({"a": {"network_mode": "host"}})
    current = {"s_a": Deployed("id", 1, first.services[0].spec)}
    hostnetworks.constrain_to_manager(None, second, current, "w1", nodes | {"w1": "active"})
    assert differences.constraints_of(second.services[0].spec) == (["node.id==m1"] if kept else [])


def test_the_health_check_of_an_image_is_named_once_with_its_delay():
    checks = {"old": HealthCheck(test=["CMD", "true"], interval=300 * NS)}
    checks["new"] = checks["old"]

    def notes_for(image, present_image=None, **keys):
        stack, _ = stack_of({"a": {"image": image, **DATA, **keys}})
        current = {"s_a": Deployed("id", 1, spec_of(image=present_image, **DATA))} if present_image else {}
        return [note.removeprefix("s_a: ") for note in differences.find_warnings(stack, current, 1, checks)]

    (note,) = notes_for("new")
    assert "no connections for 300 s" in note
    assert notes_for("new", "plain") == [note]
    assert notes_for("new", "old") == []
    assert notes_for("new", healthcheck={"disable": True}) == []
    assert notes_for("new", healthcheck={"start_period": "1m"}) == []


@pytest.mark.parametrize(
    ("command", "warns"),
    [
        (["--web.listen-address=:9090", "--storage.tsdb.path=/a"], False),
        (["--listen", "/run/a"], False),
        (["--web.listen-address=a:9090"], True),
        (["--bind", "a"], True),
    ],
)
def test_only_the_value_of_a_listening_option_counts(command, warns):
    found = notes({"a": {"command": command, "networks": {"n": None}}}, networks={"n": {}})
    assert found == ([f"s_a: {differences.LISTEN}"] if warns else [])


@pytest.mark.parametrize(("address", "warns"), [("127.0.0.1", True), ("0.0.0.0", False)])
def test_the_hosts_network_in_place_of_a_loopback_port_gets_a_warning(address: str, warns: bool) -> None:
    current = {"s_a": Deployed("id", 1, stack_of({"a": {"ports": [PORT | {"host_ip": address}]}})[0].services[0].spec)}
    found = differences.find_warnings(stack_of({"a": {"network_mode": "host"}})[0], current, 1, {})
    assert (f"s_a: {differences.LOOPBACK_LOST}" in found) == warns
