"""Which manager a command uses: real TLS connections on loopback, and contexts of the real docker CLI."""

import argparse
import contextlib
import json
import random
import socket
import ssl
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import msgspec
import pytest

from api.client import contextfile
from api.client.client import Unreachable
from api.client.target import Target, context_file, resolve
from api.client.transport import SocketTransport
from api.errors import KIND_HEADER, Forbidden, InvalidArgument, Unavailable
from api.rules.network import managerlist
from api.rules.network.managerlist import ManagerList
from api.rules.specs.specparts import with_constraints
from api.types.access import ACCESS_PORT, IssuedCertificate
from api.types.image import ImageBrief
from api.types.swarm import ContainerSpec, ServiceSpec, TaskSpec
from api.types.swarm_views import NodeView
from api.types.volumelocations import LOCATION_LABEL, Location
from base import pem
from ca.certificates import DAY_NS, create_client_root, issue_for_client, issue_for_server
from cli.main import main
from cli.swarm.access import context
from cli.swarm.common import failover
from cli.swarm.common.connection import connect
from cli.swarm.deploy.model import IMAGE, IMAGE_ID, Stack, StackService
from cli.swarm.deploy.plan import substitute
from cli.swarm.deploy.swarm import Deployed
from cli.swarm.deploy.translate import images
from daemon import VERSION
from lab.paths import newer

OBJECT = {"Version": {"Index": 1}, "CreatedAt": "", "UpdatedAt": "", "Spec": {}}
CLUSTER = OBJECT | {"TLSInfo": {}, "RootRotationInProgress": False, "DefaultAddrPool": None}
CLUSTER |= {"SubnetSize": 24, "DataPathPort": 4789}


def node(name, address, label=""):
    view = {"ID": f"id-{name}", "Description": {"Hostname": name}, "Status": {}}
    view |= {"Spec": {"Labels": {"shoal.ssh": label} if label else {}}, "ManagerStatus": {"Addr": f"{address}:2377"}}
    return msgspec.convert(OBJECT | view, NodeView)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        manager, path = self.server, self.path.partition("?")[0].removeprefix("/v1.55")
        manager.requests.append(f"{self.command} {path}")
        if path == manager.waits_at:
            manager.release.wait()
        if self.command == "POST" and manager.loses_changes:
            self.close_connection = True
            return
        status, kind, body = 200, "", {"Components": [{"Name": "Shoal", "Version": VERSION}]}
        if path == "/info":
            body = {"Swarm": {"NodeID": f"id-{manager.name}", "Cluster": CLUSTER | {"ID": manager.swarm_id}}}
        elif path == "/nodes":
            body = manager.nodes
        if path in manager.errors:
            status, kind, body = 503, manager.errors[path], {"message": f"{manager.errors[path]} on {manager.name}"}
        content = msgspec.json.encode(body)
        self.wfile.write(
            f"HTTP/1.1 {status} -\r\n{KIND_HEADER}: {kind}\r\nContent-Length: {len(content)}\r\n\r\n".encode() + content
        )

    def do_POST(self):
        self.do_GET()


class Manager(ThreadingHTTPServer):
    def __init__(self, name, address, root, nodes):
        super().__init__((address, ACCESS_PORT), Handler)
        self.name, self.address, self.nodes, self.url = name, address, nodes, managerlist.access_url(address)
        self.swarm_id, self.requests, self.errors, self.waits_at, self.loses_changes = "swarm", [], {}, "", False
        self.release = threading.Event()
        self.certify(root, root)
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def certify(self, issuer, clients):
        own = issue_for_server(issuer, [self.address], time.time_ns())
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        pem.show_content(self.tls, own.certificate_pem + own.key_pem)
        self.tls.load_verify_locations(cadata=clients.certificate_pem.decode())
        self.tls.verify_mode = ssl.CERT_REQUIRED

    def finish_request(self, request, address):
        with contextlib.suppress(OSError), self.tls.wrap_socket(request, server_side=True) as secured:
            Handler(secured, address, self)

    def server_bind(self):
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind(self.server_address)  # without the look-up of its name

    def stop(self):
        self.release.set()
        self.shutdown()
        self.server_close()


def docker(*words):
    return subprocess.run([newer("docker"), *words], check=True, capture_output=True, text=True).stdout


@pytest.fixture
def swarm(tmp_path, monkeypatch):
    """Three managers, and the freshly imported context `prod` for the first."""
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("DOCKER_CONTEXT", "prod")
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    monkeypatch.setattr(failover, "HEAD_START_S", 60)  # only the tests of silence shorten it
    prefix, root = f"127.{random.randrange(1, 255)}.{random.randrange(256)}", create_client_root(time.time_ns())
    nodes = [node(f"m{number}", f"{prefix}.{number}") for number in (1, 2, 3)]
    m1, m2, m3 = (Manager(f"m{number}", f"{prefix}.{number}", root, nodes) for number in (1, 2, 3))
    key, request = context.new_key()
    certificate = issue_for_client(root, request.encode(), "ci", "", time.time_ns(), DAY_NS)
    issued = IssuedCertificate(certificate=certificate.decode(), ca_certificate=root.certificate_pem.decode())
    known = ManagerList(swarm_id="swarm", managers=managerlist.list_for_certificate(nodes))
    (tmp_path / "file").write_bytes(context.build_archive("ci", "", known, issued, key))
    docker("context", "import", "prod", str(tmp_path / "file"))
    yield SimpleNamespace(m1=m1, m2=m2, m3=m3, nodes=nodes, root=root)
    for manager in (m1, m2, m3):
        manager.stop()


def open_client(host=None, **options):
    return connect(argparse.Namespace(host=host, context=None), changes=False, **options)


def chosen_host(**options):
    with open_client(**options) as client:
        return client.target.host


def known_names():
    return [manager.name for manager in contextfile.read_managers(resolve()).managers]


def test_a_healthy_command_waits_for_one_batch_and_contacts_nobody_else(swarm, monkeypatch, capsys):
    sent, real_connect = [], SocketTransport.connect

    class Counting(socket.socket):
        def sendall(self, data):
            sent.append(data)
            super().sendall(data)

    monkeypatch.setattr(SocketTransport, "connect", lambda self: Counting(fileno=real_connect(self).detach()))
    before = context_file("prod").stat().st_ino
    assert chosen_host() == swarm.m1.url
    assert (len(sent), swarm.m2.requests, swarm.m3.requests) == (1, [], [])
    assert (capsys.readouterr().err, context_file("prod").stat().st_ino) == ("", before)


@pytest.mark.parametrize("failure", ["refuses", "silent", "waits for a leader", "Unavailable", "NotInSwarm"])
def test_another_manager_stands_in(swarm, failure, monkeypatch, capsys):
    swarm.m2.stop()
    if failure == "refuses":
        swarm.m1.stop()
    elif failure in ("Unavailable", "NotInSwarm"):
        swarm.m1.errors["/nodes"] = failure
    else:
        monkeypatch.setattr(failover, "HEAD_START_S", 0)
        monkeypatch.setattr(failover, "GRACE_S", 0)
        swarm.m1.waits_at = "/version" if failure == "silent" else "/nodes"
    with open_client() as client:
        client.request("POST", "/change")
        environment = client.environment
    assert ("POST /change" in swarm.m1.requests, swarm.m3.requests.count("POST /change")) == (False, 1)
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("using the manager m3 instead of m1 (")
    assert line.endswith("shoal node use m3")
    assert resolve().host == swarm.m1.url
    subprocess.run([newer("docker"), "version"], env=environment, capture_output=True, check=False)
    assert any(request.endswith("/_ping") for request in swarm.m3.requests)  # so it has passed both TLS checks


def test_a_client_switches_managers_only_if_its_own_stays_away_and_never_repeats_a_change(swarm):
    swarm.m1.loses_changes = True
    with open_client() as client, client.on_unavailable(lambda: failover.replace_manager(client)):
        with pytest.raises(Unreachable):
            client.request("POST", "/change")
        assert (client.target, swarm.m2.requests) == (resolve(), [])
        swarm.m1.errors["/nodes"] = "Unavailable"
        swarm.m2.swarm_id = "another"
        with pytest.raises(Unreachable):
            client.request("POST", "/change")
        assert (client.target.host, client.target.is_substitute) == (swarm.m3.url, True)
        assert "POST /change" not in swarm.m3.requests
        client.request("POST", "/change")
        assert swarm.m3.requests[-1] == "POST /change"
        swarm.m3.errors["/nodes"] = "Unavailable"
        assert not failover.replace_manager(client)
        del swarm.m1.errors["/nodes"]
        assert failover.replace_manager(client)
        assert client.target.host == swarm.m1.url
    assert known_names() == ["m1", "m2", "m3"]


def test_a_slow_manager_is_not_given_up(swarm, monkeypatch):
    monkeypatch.setattr(failover, "HEAD_START_S", 0)
    monkeypatch.setattr(failover, "OTHERS_S", 0)
    swarm.m2.stop()
    swarm.m1.waits_at, swarm.m3.errors["/nodes"] = "/version", "Unavailable"
    real_wait = failover._Race.wait

    def release_after_the_others(race, timeout_s):
        if len(race.ended) == 2:
            swarm.m1.release.set()
        return real_wait(race, timeout_s)

    monkeypatch.setattr(failover._Race, "wait", release_after_the_others)
    assert chosen_host() == swarm.m1.url


def test_without_any_leader_the_command_stays_with_its_manager(swarm):
    for manager in (swarm.m1, swarm.m2, swarm.m3):
        manager.errors["/nodes"] = "Unavailable"
    assert chosen_host() == swarm.m1.url
    assert known_names() == ["m1", "m2", "m3"]


def test_neither_another_swarm_nor_another_authority_is_accepted(swarm):
    swarm.m1.stop()
    swarm.m2.swarm_id = "other"
    swarm.m3.certify(create_client_root(time.time_ns()), swarm.root)
    with pytest.raises(Unavailable, match=r"(?s)refused.*m2 at .*another swarm.*m3 at .*CERTIFICATE_VERIFY_FAILED"):
        chosen_host()
    assert swarm.m3.requests == []


def test_a_refusal_is_final(swarm):
    swarm.m1.errors["/version"] = "Forbidden"
    with pytest.raises(Forbidden):
        chosen_host()
    assert swarm.m2.requests == swarm.m3.requests == []


def test_a_change_whose_response_is_lost_goes_nowhere_else(swarm):
    swarm.m1.loses_changes = True
    with open_client() as client, pytest.raises(Unreachable):
        client.request("POST", "/change")
    assert (swarm.m1.requests.count("POST /change"), swarm.m2.requests, swarm.m3.requests) == (1, [], [])


def test_what_names_one_daemon_stays_there(swarm, monkeypatch, capsys):
    swarm.m1.stop()
    monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")
    monkeypatch.setenv("DOCKER_CERT_PATH", str(resolve().tls.directory))
    for words in (["ls", "-H", swarm.m1.url], ["version"], ["open", "--key", "--context=prod"]):
        main(words)
        assert "cannot reach the daemon" in capsys.readouterr().err
    assert swarm.m2.requests == swarm.m3.requests == []


@pytest.mark.parametrize("metadata", [{"Description": "of 0.9.0"}, None, {"Shoal": "damaged"}])
def test_the_list_is_learned_and_follows_the_swarm(swarm, metadata):
    path = context_file("prod")
    path.write_text(json.dumps(json.loads(path.read_text()) | {"Metadata": metadata}))
    assert (chosen_host(), known_names()) == (swarm.m1.url, ["m1", "m2", "m3"])
    del swarm.nodes[:2]
    swarm.m1.stop()
    swarm.m2.stop()
    assert [chosen_host(), known_names(), chosen_host()] == [swarm.m3.url, ["m1", "m3"], swarm.m3.url]
    assert swarm.m1.url in docker("context", "inspect", "prod")


def test_a_context_that_was_pointed_elsewhere_forgets_its_swarm(swarm):
    docker("context", "update", "prod", "--docker=host=ssh://staging")
    assert known_names() == []


@pytest.mark.parametrize("host", ["tcp://m2:2375", "unix:///run/docker.sock", "ssh://a:b@m2"])
def test_an_entry_cannot_avoid_the_checks_of_the_context(host):
    assert Target("ssh://m1", "prod").at(host) is None


def test_node_use_switches_the_context_and_keeps_its_certificate(swarm, capsys):
    swarm.m1.stop()
    swarm.m2.swarm_id = "other"
    assert (main(["node", "use", "m2"]), main(["node", "use", "m9"]), resolve().host) == (1, 1, swarm.m1.url)
    assert "another swarm" in capsys.readouterr().err
    assert main(["node", "use", "m3"]) == 0
    assert docker("context", "inspect", "prod", "--format={{.Endpoints.docker.Host}}").strip() == swarm.m3.url
    assert (chosen_host(), known_names()) == (swarm.m3.url, ["m3", "m1", "m2"])


def test_a_stream_notices_a_host_that_has_lost_power(swarm):
    with SocketTransport(Target(swarm.m1.url)).connect() as stream:
        options = (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
        idle, interval, count = (stream.getsockopt(socket.IPPROTO_TCP, option) for option in options)
        assert stream.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    assert idle + interval * count == 60


NODES = [
    node("m1", "10.0.0.1", "root@one.example.com"),
    node("m2", "10.0.0.2", "ubuntu@[2001:db8::2]:2222"),
    node("m3", "10.0.0.3", "-oProxyCommand=x"),
]


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        (
            "ssh://root@m1/s",
            "root@one.example.com/s root@10.0.0.1/s ubuntu@[2001:db8::2]:2222/s ubuntu@10.0.0.2:2222/s root@10.0.0.3/s",
        ),
        (
            "ssh://ann@m1/r",
            "ann@one.example.com/r ann@10.0.0.1/r ann@[2001:db8::2]:2222/r ann@10.0.0.2:2222/r ann@10.0.0.3/r",
        ),
        (
            "ssh://alias:23",
            "one.example.com root@one.example.com 10.0.0.1 "
            "[2001:db8::2]:2222 ubuntu@[2001:db8::2]:2222 10.0.0.2:2222 10.0.0.3:23",
        ),
    ],
)
def test_ssh_keeps_a_colleagues_user_and_socket(url, expected):
    hosts = [manager.host for manager in managerlist.list_for_ssh(NODES, url, "id-m1")]
    assert hosts == [f"ssh://{host}" for host in expected.split()]


def test_a_certificate_gets_the_public_and_the_advertised_addresses():
    hosts = ["one.example.com", "10.0.0.1", "[2001:db8::2]", "10.0.0.2", "10.0.0.3"]
    assert [entry.host for entry in managerlist.list_for_certificate(NODES)] == [f"tcp://{host}:2378" for host in hosts]


def pin_image(*, local, running, is_substitute=True, builds=None):
    def spec(labels):
        template = TaskSpec(container_spec=ContainerSpec(image="app", labels=labels))
        return ServiceSpec(name="web", labels={IMAGE: "app"}, task_template=template)

    image = ImageBrief(id=local, repo_tags=[], repo_digests=[], config={}) if local else None
    client = SimpleNamespace(target=Target("ssh://m2", "prod", is_substitute=is_substitute))
    lookups, service = (
        SimpleNamespace(client=client, find_local_image=lambda name: image),
        StackService(spec=spec({}), after=[]),
    )
    current = Deployed("id", 1, spec({IMAGE_ID: running})) if running else None
    warning = images.pin(lookups, service, current, builds or {}, images.Digests(), pull=False)
    return service.spec.task_template.container_spec.labels[IMAGE_ID], bool(warning)


def test_an_image_name_of_the_contexts_manager_is_not_looked_up_on_another():
    assert pin_image(local="new", running="live", builds={"app:latest": "private"}) == ("new", False)
    assert pin_image(local="new", running="live", is_substitute=False) == ("new", False)
    for local, running in (("old", "live"), ("", "live"), ("live", "live"), ("old", "")):
        with pytest.raises(InvalidArgument, match="shoal node use"):
            pin_image(local=local, running=running)


@pytest.mark.parametrize(
    ("constraints", "location", "is_refused"),
    [
        ([], Location(name="/srv/db", node_id="m2"), True),
        ([], Location(name="/srv/db", node_id="m2", replaces="m2"), False),
        ([], Location(name="/srv/db", node_id="w1"), False),
        ([], Location(name="shop_data", node_id="m2"), False),
        (["node.hostname==m2"], Location(name="/srv/db", node_id="m2"), False),
        (["node.role==manager"], Location(name="/srv/db", node_id="m2"), True),
        (["node.hostname!=m3"], Location(name="/srv/db", node_id="m2"), True),
    ],
)
def test_a_path_of_the_contexts_manager_is_not_moved_to_another(constraints, location, is_refused):
    spec = with_constraints(ServiceSpec(name="db", labels={LOCATION_LABEL: location.name}), constraints)
    stack = Stack(name="shop", services=[StackService(spec=spec, after=[])], this_node="m2")
    assert bool(substitute.list_refusals(stack, {}, [location])) == is_refused


def test_a_command_that_needs_no_leader_waits_for_none(swarm):
    swarm.m1.errors["/nodes"] = "Unavailable"
    assert chosen_host(needs_leader=False) == swarm.m1.url
    assert known_names() == ["m1", "m2", "m3"]
    swarm.m1.stop()
    assert chosen_host(needs_leader=False) != swarm.m1.url
