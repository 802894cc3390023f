"""The Debian package on three hosts like rented ones, from a laptop. Each test continues the one before."""

import contextlib
import json
import re
import shlex
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.guide import FIRST_GUIDE, adapt_commands
from tests.hosts.rented import RentedSite
from tests.hosts.site import ADDRESSES, LONG_S
from tests.support import alertreceiver
from tests.support.laptop import SHOAL
from tests.support.waiting import DEADLINE_S, until
from tests.support.web_ui import CHANGE_STACK

pytestmark = [pytest.mark.root, pytest.mark.timeout(3600)]

A, B, C = (f"ann@{address}" for address in ADDRESSES.values())
STOPPED_DOCKERD = "[Service]\nExecStart=/bin/true\n"
BEHIND_A_PROXY = """
services:
  app:
    image: busybox
    init: true
    command: [nc, -ll, -p, "80", -e, sh, -c, 'read request; echo "HTTP/1.0 $$STATUS X"; echo; sleep 0.1']
    environment: {STATUS: "${STATUS}"}
    deploy:
      labels: {shoal.port-check: "false"}  # the readiness probe would keep the broken version from visitors
  proxy:
    image: busybox
    init: true
    command: [nc, -ll, -p, "80", -e, nc, app, "80"]
    depends_on: [app]
    deploy:
      labels: {shoal.http.host: blog.test, shoal.http.port: "80", shoal.http.tls: internal}
"""
FILLING = """
services:
  report:
    image: busybox
    init: true
    command: sleep 1d
    deploy: {placement: {constraints: [node.hostname==c]}}
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        site = RentedSite(stack, tmp_path_factory.mktemp("packaged"))
        (site.laptop.directory / "bin/shoal").symlink_to(SHOAL)
        receiver = [sys.executable, alertreceiver.__file__, "8025", str(site.laptop.directory / "alerts")]
        stack.callback(stack.enter_context(subprocess.Popen(site.laptop.command(receiver))).kill)
        site.machines["b"].write("/etc/systemd/system/docker.service", STOPPED_DOCKERD)
        site.shell("c", "mount -t tmpfs -o size=500m tmpfs /var/lib/shoal")
        for name in ADDRESSES:
            site.shell(name, "mkdir /srv/backups; ufw allow 8080/tcp")
        yield site


@pytest.fixture(scope="module")
def guide(package):
    stand_ins = {
        "shoal node add root@m1.example.com": f"shoal node add --yes --package {package} {A}",
        "http://m1.example.com": f"http://{ADDRESSES['a']}",
        "shoal http set --acme-directory https://acme-v02.api.letsencrypt.org/directory --accept-terms\n": "",
        'shoal.http.port: "80"': 'shoal.http.port: "80"\n        shoal.http.tls: internal',
        "https://shop.example.com": f"-k --resolve shop.example.com:443:{ADDRESSES['c']} https://shop.example.com",
        "https://ntfy.sh/YOUR-SECRET-TOPIC": "http://10.0.0.100:8025/",
        "s3:s3.example.com/my-bucket": "/srv/backups --yes",
        "shoal env import\nshoal deploy": "shoal env import\nshoal deploy --yes",
        "--replace": "--replace --yes",
        "--volumes": "--volumes --yes",
    }
    return adapt_commands(FIRST_GUIDE, stand_ins)


def paste(site, commands):
    return site.laptop.run("bash", "-ec", f"cd shop 2>/dev/null || true\n{commands}", timeout_s=LONG_S)


def test_the_first_guide_with_two_hosts_that_are_added_at_once(site, guide, package):
    add_first, deploy, update, _add_others, *rest = guide
    paste(site, add_first)
    assert "version 1" in paste(site, deploy)
    assert re.findall(r"^version \d$", paste(site, update), re.MULTILINE) == ["version 2", "version 1"]
    with ThreadPoolExecutor() as pool:
        added = list(pool.map(lambda host: site.node("add", host, "--manager", "--package", str(package)), (B, C)))
    assert ["belongs to another engine" in output for output in added] == [True, False]
    assert ADDRESSES["c"] in site.shell("b", "ufw status")
    assert ADDRESSES["b"] in site.shell("c", "ufw status")
    assert "first order" in "".join(paste(site, block) for block in rest)


def test_plain_docker_reaches_shoal_except_beside_a_docker_unit(site, package):
    def check(host):
        site.laptop.run("ssh", host, "docker ps && sudo docker ps")
        assert "Shoal" in site.laptop.run("docker", "-H", f"ssh://{host}", "version")

    check(A)
    check(C)
    site.shell("b", "[ ! -L /run/docker.sock ]")
    site.shell("a", "rm /run/docker.sock; systemd-tmpfiles --create --boot --prefix /run/docker.sock")  # as at a boot
    check(A)

    # As release 0.9.0 has left a worker.
    site.shell("c", "rm /run/docker.sock /etc/tmpfiles.d/shoal*; gpasswd -d ann docker; apt-get remove -y docker-cli")
    started = "systemctl show --property=ActiveEnterTimestampMonotonic shoald.socket shoald.service"
    before = site.shell("c", started)
    assert "already has" in site.node("upgrade", "--package", str(package), "c")
    assert site.shell("c", started) == before
    check(C)


def test_the_leader_rolls_back_the_broken_version_of_a_cancelled_job(site):
    laptop = site.laptop

    def get_status():
        address = ("--resolve", f"blog.test:443:{ADDRESSES['a']}", "https://blog.test")
        return laptop.run("curl", "-sk", "-o", "/dev/null", "-w", "%{http_code}", *address)

    (laptop.directory / "compose.yaml").write_text(BEHIND_A_PROXY)
    laptop.run("env", "STATUS=200", "shoal", "deploy", "blog")
    added = laptop.shoal("access", "add", "ci", "--stack", "blog", "--yes", "-o", "ci.dockercontext")
    assert "port 2378/tcp is open in ufw on a" in added
    laptop.run("docker", "context", "import", "prod", "ci.dockercontext")
    job = laptop.command(["env", "STATUS=500", "shoal", "--context", "prod", "deploy", "blog", "--atomic", "--prune"])
    with subprocess.Popen(job, cwd=laptop.directory, env=laptop.environment, stderr=subprocess.PIPE, text=True) as ci:
        until(lambda: get_status() == "500", what="the broken version")
        ci.send_signal(signal.SIGINT)
        assert "The leader checks them" in ci.communicate(timeout=DEADLINE_S)[1]
    until(lambda: "checked by the leader" in laptop.shoal("history", "blog"), what="the leader's verdict")
    assert json.loads(laptop.shoal("history", "blog", "--json"))[-1]["Result"] == "reverted"
    assert get_status() == "200"


def test_the_web_ui_of_a_host_deploys_rolls_back_and_removes(site):
    site.machines["a"].write("/etc/shoal/daemon.json", '{"ui": "127.0.0.1:9400"}')
    site.shell("a", "systemctl restart shoald")
    until(lambda: site.machines["a"].ask("docker", "node", "ls").returncode == 0, what="the manager")

    def change(verb, hostname=""):
        text = f"services: {{web: {{image: busybox, init: true, command: httpd -f, hostname: {hostname}}}}}"
        link = site.shell("a", "shoal open --key").strip()
        return site.machines["a"].run("python3", "-c", CHANGE_STACK, link, verb, text)

    assert "shop is deployed" in change("deploy", "first")
    assert "shop is deployed" in change("deploy", "second")
    assert "shop is back at revision" in change("rollback")
    assert change("remove").strip() == ""
    assert "shop_web" not in site.laptop.run("docker", "service", "ls")


def test_a_full_disk_is_cleared_by_the_command_in_its_alert(site):
    laptop = site.laptop
    (laptop.directory / "compose.yaml").write_text(FILLING)
    laptop.shoal("deploy", "exports")
    laptop.shoal("exec", "exports_report", "--", "sh", "-c", "cat /dev/zero >/tmp/big || true")
    alerts = laptop.directory / "alerts"
    (command,) = until(
        lambda: set(re.findall(r"run (shoal restart \w+)", alerts.read_text())) or None, what="the alert"
    )
    assert "restarted exports_report" in laptop.run(*shlex.split(command))
    assert int(site.shell("c", "df --output=avail -m /var/lib/shoal").split()[-1]) > 200
    assert "rollback" not in laptop.shoal("status", "--all")
