"""Beside Debian 13's firewalld. It runs in the daemon's namespaces, with a D-Bus daemon and a root of its own."""

import contextlib
import subprocess
from collections.abc import Iterator

import pytest

from tests.integration.shoald import NEWEST, Api, running
from tests.support.doctor import doctor, inside
from tests.support.firewalls import FILES, ROOT, SET_UP
from tests.support.waiting import until

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not FILES.exists(), reason="firewalld is not in .tools: run script/bootstrap --test"),
]

SERVE = ("httpd", "-f", "-h", "/etc")


class Host:
    """With a neighbor at 10.99.0.2, which serves HTTP."""

    def __init__(self, api: Api) -> None:
        self.api = api.at(NEWEST)
        self.neighbor = self.api.run("neighbor", *SERVE, host={"NetworkMode": "none"})
        pid = self.api.inspect(self.neighbor)["State"]["Pid"]
        self.run(f"ip link add eth0 type veth peer name eth0 netns {pid}")
        for enter, number in (("", 1), (f"nsenter -t {pid} -n", 2)):
            self.run(f"{enter} ip addr add 10.99.0.{number}/24 dev eth0; {enter} ip link set eth0 up")
        self.run(f"nsenter -t {pid} -n ip route add default via 10.99.0.1")

    def run(self, script: str) -> str:
        done = subprocess.run([*inside(self.api), "sh", "-ec", script], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout.strip()

    def start_firewalld(self) -> None:
        self.run(
            f"env -i PATH=/usr/bin $(command -v chroot) {ROOT} /usr/sbin/firewalld --log-target file >/dev/null 2>&1"
        )
        until(lambda: self.firewall_cmd("--state 2>&1 || true") == "running")

    def stop_firewalld(self) -> None:
        self.run(
            f"pid=$(cat {ROOT}/var/run/firewalld.pid); kill $pid; while [ -e /proc/$pid/exe ]; do sleep 0.05; done"
        )

    def firewall_cmd(self, arguments: str) -> str:
        return self.run(f"env -i PATH=/usr/bin $(command -v chroot) {ROOT} firewall-cmd {arguments}")

    def bridges(self) -> set[str]:
        return set(self.firewall_cmd("--zone shoal --list-interfaces 2>/dev/null || true").split())

    def reaches(self, container: str, address: str) -> bool:
        return self.api.exec(container, "timeout", "5", "wget", "-qO-", f"http://{address}/hostname")[0] == 0


@contextlib.contextmanager
def host_with(settings: dict[str, str]) -> Iterator[Host]:
    """firewalld is not started yet."""
    changes = "".join(
        f"sed -i 's/^{key}=.*/{key}={value}/' {ROOT}/etc/firewalld/firewalld.conf\n" for key, value in settings.items()
    )
    with running(before=f"mount -t tmpfs tmpfs /run\n{SET_UP}{changes}") as api:
        yield Host(api)


def test_containers_reach_other_hosts_and_their_own() -> None:
    """firewalld owns its table by default."""
    with host_with({}) as host:
        host.api.run("on-host", "httpd", "-f", "-p", "9000", "-h", "/etc", host={"NetworkMode": "host"})
        host.start_firewalld()
        host.api.run("client")
        until(lambda: host.reaches("client", "10.99.0.2"))
        assert host.reaches("client", "10.99.0.1:9000")
        assert not host.reaches("neighbor", "10.99.0.1:9000"), "firewalld still protects the host"


@pytest.mark.parametrize("owner", ["yes", "no"])
def test_reloads_restarts_and_new_networks(owner: str) -> None:
    with host_with({"NftablesTableOwner": owner}) as host:
        api = host.api
        api.run("on-host", "httpd", "-f", "-p", "9000", "-h", "/etc", host={"NetworkMode": "host"})
        api.run("web", *SERVE, host={"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}}, ExposedPorts={"80/tcp": {}})
        address = api.inspect("web")["NetworkSettings"]["IPAddress"]

        def check() -> None:
            until(lambda: host.reaches("web", "10.99.0.2"))
            assert host.reaches("web", "10.99.0.1:9000")
            assert host.reaches("neighbor", "10.99.0.1:8080")
            assert not host.reaches("neighbor", "10.99.0.1:9000"), "firewalld still protects the host"

        host.start_firewalld()
        host.firewall_cmd("--add-port 8080/tcp")
        host.firewall_cmd("--permanent --add-port 8080/tcp")
        until(lambda: host.bridges() == {"shoal0"})
        check()
        assert api.exec("neighbor", "ping", "-c1", "-W1", address)[0] != 0, "containers are still isolated"
        assert "firewall" not in doctor(api)[1]
        host.firewall_cmd("--reload")
        check()
        host.stop_firewalld()
        host.start_firewalld()
        check()

        routed = {"com.docker.network.bridge.gateway_mode_ipv4": "nat-unprotected"}
        bridge = "br-" + api.ok("POST", "/networks/create", {"Name": "open", "Options": routed})["Id"][:12]
        api.run("open", *SERVE, host={"NetworkMode": "open"})
        address = api.inspect("open")["NetworkSettings"]["Networks"]["open"]["IPAddress"]
        assert host.reaches("neighbor", address), "by the policy"
        assert host.bridges() == {"shoal0", bridge}
        api.ok("DELETE", "/containers/open", force=1)
        api.ok("DELETE", "/networks/open")
        assert host.bridges() == {"shoal0"}


def test_a_zone_that_the_administrator_chose_stays() -> None:
    with host_with({}) as host:
        host.start_firewalld()
        until(lambda: host.bridges() == {"shoal0"})
        host.firewall_cmd("--zone dmz --add-interface theirs0")
        options = {"com.docker.network.bridge.name": "theirs0"}
        host.api.ok("POST", "/networks/create", {"Name": "theirs", "Options": options})
        assert host.firewall_cmd("--get-zone-of-interface theirs0") == "dmz"
