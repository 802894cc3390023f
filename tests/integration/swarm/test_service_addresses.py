"""Where the published ports of services answer: on all addresses of a host, IPv6 included, or on chosen ones."""

import json
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest

from tests.integration.shoald import Api, running
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.root
ONE, OTHER, SIX = "192.0.2.1", "192.0.2.2", "2001:db8::1"
LINKS = f"""
ip link add wan type bridge && ip link set wan up && ip address add {ONE}/24 dev wan
ip link add lan type bridge && ip link set lan up && ip address add {OTHER}/32 dev lan
ip address add {SIX}/64 dev lan nodad
"""
ASK = """
import json, socket, sys
found = []
for host in sys.argv[2:]:
    try:
        with socket.create_connection((host, int(sys.argv[1])), 3) as link:
            link.sendall(b"GET /where HTTP/1.0\\r\\n\\r\\n")
            text = b"".join(iter(lambda: link.recv(999), b""))
            if text.endswith(b"here"):
                found.append(host)
    except OSError:
        pass
print(json.dumps(found))
"""


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with running() as found:
        inside(found, "sh", "-ec", LINKS)
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield found.at("1.44")


def inside(api: Api, *command: str) -> str:
    return subprocess.check_output(["nsenter", "-t", str(api.pid), "-n", *command], text=True)


def answering(api: Api, port: int) -> list[str]:
    hosts = ("127.0.0.1", ONE, OTHER, SIX, "::1")
    return list(json.loads(inside(api, sys.executable, "-I", "-c", ASK, str(port), *hosts)))


def answers(api: Api, port: int, wanted: list[str]) -> None:
    """In the end the port answers at these addresses, and at no other."""
    until(lambda: answering(api, port) == wanted, what=f"port {port} at {wanted}")


def web(api: Api, name: str, port: int, mode: str = "ingress") -> dict[str, Any]:
    script = "mkdir /w; printf here >/w/where; exec httpd -f -h /w"
    spec = {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Args": ["sh", "-c", script], "StopGracePeriod": 1}},
        "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": port, "PublishMode": mode}]},
    }
    api.ok("POST", "/services/create", spec)
    return spec


def relabel(api: Api, name: str, labels: dict[str, str]) -> None:
    now = api.ok("GET", f"/services/{name}")
    api.ok("POST", f"/services/{now['ID']}/update", now["Spec"] | {"Labels": labels}, version=now["Version"]["Index"])


def test_the_mesh_answers_by_ipv6_too_and_on_chosen_addresses(api: Api) -> None:
    web(api, "mesh", 8080)
    answers(api, 8080, ["127.0.0.1", ONE, OTHER, SIX, "::1"])
    relabel(api, "mesh", {"shoal.publish.8080": ONE})
    answers(api, 8080, [ONE])
    relabel(api, "mesh", {"shoal.publish.8080": "lan"})
    answers(api, 8080, [OTHER, SIX])
    relabel(api, "mesh", {"shoal.publish.8080": "node.labels.public"})
    answers(api, 8080, [])
    (node,) = api.ok("GET", "/nodes")
    spec = node["Spec"] | {"Labels": {"public": f"{ONE},127.0.0.1"}}
    api.ok("POST", f"/nodes/{node['ID']}/update", spec, version=node["Version"]["Index"])
    answers(api, 8080, ["127.0.0.1", ONE])
    relabel(api, "mesh", {"shoal.publish.8080": "0.0.0.0"})
    answers(api, 8080, ["127.0.0.1", ONE, OTHER])
    relabel(api, "mesh", {})
    answers(api, 8080, ["127.0.0.1", ONE, OTHER, SIX, "::1"])
    api.ok("DELETE", "/services/mesh")
    answers(api, 8080, [])


def test_a_port_of_the_host_answers_on_its_address_alone(api: Api) -> None:
    spec = web(api, "own", 8081, mode="host")
    answers(api, 8081, ["127.0.0.1", ONE, OTHER, SIX, "::1"])
    api.ok("DELETE", "/services/own")
    api.ok("POST", "/services/create", spec | {"Name": "wan", "Labels": {"shoal.publish.8081": "wan"}})
    answers(api, 8081, [ONE])
    api.ok("DELETE", "/services/wan")
    api.ok("POST", "/services/create", spec | {"Name": "no", "Labels": {"shoal.publish.8081": "eth7"}})
    why = "no address here for 'eth7'"
    until(lambda: why in json.dumps(api.ok("GET", "/tasks")), what="the reason")
    api.ok("DELETE", "/services/no")


RETRY = """
import socket, sys
print(flush=True)
while True:
    try:
        with socket.create_connection((sys.argv[1], int(sys.argv[2])), 20) as link:
            link.sendall(b"GET /where HTTP/1.0\\r\\n\\r\\n")
            if link.recv(4) == b"HTTP":
                break
    except ConnectionError:
        pass
"""


@pytest.mark.parametrize(("mode", "port"), [("ingress", 8190), ("host", 8191)])
def test_a_client_that_connects_while_a_port_is_published_does_not_hang(api: Api, mode: str, port: int) -> None:
    command = ["nsenter", "-t", str(api.pid), "-n", sys.executable, "-I", "-c", RETRY, ONE, str(port)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as client:
        try:
            client.stdout.readline()
            web(api, f"early-{mode}", port, mode)
            assert client.wait(2 * DEADLINE_S) == 0
        finally:
            client.kill()
    api.ok("DELETE", f"/services/early-{mode}")
