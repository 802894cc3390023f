"""The manual's recipes for a CDN and for a host that only builds, with their commands."""

import re
import subprocess
import textwrap

import pytest
import yaml

from lab.lab import running
from lab.paths import HTTP_TOOLS, ROOT
from tests.e2e.conftest import RUN
from tests.support.laptop import SHOAL
from tests.support.sshlab import laptop_for
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.timeout(900)
VISITOR = "203.0.113.7"
CDN = """\
defaults
  mode http
  timeout connect 5s
  timeout client 30s
  timeout server 30s
listen cdn
  bind 127.0.0.1:8080
  http-request add-header X-Forwarded-For {visitor}
  server origin {node}:443 ssl verify required ca-file origin.pem sni req.hdr(host) verifyhost www.example.com
"""


def blocks(page, language):
    text = (ROOT / "docs/guides" / page).read_text()
    return [textwrap.dedent(block) for block in re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)]


def run(laptop, script):
    return laptop.run("bash", "-ec", f'shoal() {{ {SHOAL} "$@"; }}\n{script}')


def write_project(laptop, labels):
    (laptop.directory / "Dockerfile").write_text("FROM busybox\nRUN mkdir /www && echo hello >/www/index.html\n")
    (laptop.directory / ".dockerignore").write_text("*\n")
    web = {"build": ".", "command": ["httpd", "-f", "-p", "8000", "-h", "/www"], "stop_signal": "KILL"}
    web["deploy"] = {"replicas": 3, "labels": labels, "update_config": {"monitor": "100ms"}}
    (laptop.directory / "compose.yaml").write_text(yaml.safe_dump({"name": "shop", "services": {"web": web}}))


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with running(f"{RUN}-recipes", managers=3, workers=0) as lab:
        laptop = laptop_for(lab, tmp_path_factory.mktemp("laptop"))
        for name, flag in (("m1", "--no-wireguard"), ("m2", "--manager"), ("m3", "--manager")):
            laptop.shoal("node", "add", f"root@{lab.host(name).address}", "--yes", flag)
        yield lab, laptop


def test_behind_a_cdn_the_origin_is_verified_and_visitors_keep_their_addresses(site):
    lab, laptop = site
    store, trust = blocks("cdn.md", "sh")
    names = "subjectAltName=DNS:example.com,DNS:*.example.com"
    files = "-keyout origin.key -out origin.pem"
    run(laptop, f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=origin -addext {names} {files}")
    run(laptop, store)
    write_project(laptop, yaml.safe_load(blocks("cdn.md", "yaml")[0]))
    assert re.search(r"https://example.com +200 OK", shown := laptop.shoal("deploy")), shown
    (laptop.directory / "cdn.txt").write_text(f"2001:db8::/32\n{lab.host('registry').address}/32")
    run(laptop, trust)
    (laptop.directory / "cdn.cfg").write_text(CDN.format(visitor=VISITOR, node=lab.host("m1").address))
    command = laptop.command(["env", "-C", str(laptop.directory), str(HTTP_TOOLS / "haproxy"), "-f", "cdn.cfg"])
    with subprocess.Popen(command, env=laptop.environment) as cdn:
        try:
            visit = "curl -s --retry 20 --retry-connrefused -H 'Host: www.example.com' http://127.0.0.1:8080"

            def is_logged():
                assert run(laptop, visit).strip() == "hello"
                return VISITOR in laptop.shoal("logs", "--access")

            until(is_logged, what="the visitor's address in the access log", interval_s=1)
        finally:
            cdn.terminate()
            cdn.wait(DEADLINE_S)


def test_a_drained_manager_builds_and_serves_nothing(site):
    lab, laptop = site
    run(laptop, blocks("nodes.md", "sh")[-1])
    write_project(laptop, {"shoal.http.host": "shop.test", "shoal.http.port": "8000", "shoal.http.tls": "off"})
    laptop.shoal("deploy", "--yes", "--no-cache")
    assert laptop.run("docker", "info", "--format={{.Name}}").strip() == "m3"
    assert "shop-web" in laptop.run("docker", "image", "ls")
    until(lambda: not laptop.run("docker", "ps", "-q").strip(), what="no container on m3")
    request = ("curl", "-s", "-H", "Host: shop.test")
    assert laptop.run(*request, f"http://{lab.host('m1').address}").strip() == "hello"
    laptop.run(*request, f"http://{lab.host('m3').address}", status=7)
