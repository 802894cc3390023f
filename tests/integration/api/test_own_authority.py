"""The user's own CA: revocation lists, reloading, and slips in a reader's subject."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.api.test_tls import PORT, Remote
from tests.integration.shoald import NEWEST, Api, running
from tests.support.waiting import DEADLINE_S, until
from tests.unit.authority import Authority

pytestmark = pytest.mark.root
UI_PORT = 9400
UNITS = {"ann": "", "bob": "", "eve": "shoal:reader", "slip": "shoal-reader"}
CLIENT = """
import http.client, json, ssl, sys
directory, port, path, key = sys.argv[1:]
context = ssl.create_default_context(cafile=f"{directory}/ca.pem")
context.verify_flags &= ~ssl.VERIFY_X509_STRICT
context.load_cert_chain(f"{directory}/client.pem", f"{directory}/client.key")
connection = http.client.HTTPSConnection("localhost", int(port), context=context)
headers = {"X-Shoal-Page": "1", "Content-Type": "application/json"}
if key:
    connection.request("POST", "/session", json.dumps({"Key": key}), headers)
    response = connection.getresponse()
    response.read()
    headers["Cookie"] = response.getheader("Set-Cookie", "").partition(";")[0]
connection.request("GET", path, headers=headers)
response = connection.getresponse()
print(response.status, flush=True)
print(response.read().decode())
"""


class Site:
    def __init__(self, api: Api, directory: Path, authority: Authority) -> None:
        self.api, self.directory, self.authority = api.at(NEWEST), directory, authority

    def docker(self, user: str, *words: str) -> subprocess.CompletedProcess[bytes]:
        return Remote(self.api, self.directory / user).run(*words)

    def request(self, user: str, port: int, path: str, key: str = "") -> subprocess.Popen[str]:
        words = [sys.executable, "-c", CLIENT, str(self.directory / user), str(port), path, key]
        command = ["nsenter", "-t", str(self.api.pid), "-n", *words]
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)

    def in_ui(self, user: str, path: str) -> str:
        """With an administrator's link."""
        key = self.api.ok("POST", "/ui/keys", {})["Key"]
        return self.request(user, UI_PORT, path, key).communicate(timeout=DEADLINE_S)[0]

    def warnings(self) -> str:
        return "\n".join(self.api.ok("GET", "/info")["Warnings"] or ())

    def trust(self, more: bytes) -> None:
        self.authority.write(self.directory / "ca.pem")
        with (self.directory / "ca.pem").open("ab") as file:
            file.write(more)

    def reload(self) -> None:
        os.kill(self.api.pid, signal.SIGHUP)
        until(lambda: "wait for a reload" not in self.warnings(), what="the reload")


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    authority = Authority.make()
    authority.write(tmp_path / "ca.pem")
    authority.issue("localhost", tmp_path / "server.pem", tmp_path / "server.key")
    for name, unit in UNITS.items():
        (tmp_path / name).mkdir()
        authority.write(tmp_path / name / "ca.pem")
        authority.issue(name, tmp_path / name / "client.pem", tmp_path / name / "client.key", unit)
    files = [f"--tlscacert={tmp_path}/ca.pem", f"--tlscert={tmp_path}/server.pem", f"--tlskey={tmp_path}/server.key"]
    with running("-H", f"tcp://localhost:{PORT}", "--tlsverify", f"--ui=127.0.0.1:{UI_PORT}", *files) as api:
        yield Site(api, tmp_path, authority)


def test_a_reload_applies_a_revocation_list_and_ends_connections(site: Site) -> None:
    with site.request("bob", PORT, "/events") as revoked, site.request("ann", PORT, "/events") as other:
        try:
            assert (revoked.stdout.readline(), other.stdout.readline()) == ("200\n", "200\n")
            site.trust(site.authority.revocation_list(site.directory / "bob/client.pem"))
            assert "wait for a reload" in site.warnings()
            site.reload()
            revoked.wait(DEADLINE_S)
            assert b"has been revoked" in site.docker("bob", "ps").stderr
            assert "has been revoked" in site.in_ui("bob", "/api/info")
            assert (site.docker("ann", "ps").returncode, other.poll()) == (0, None)
            assert site.in_ui("ann", "/api/info").startswith("200")

            site.trust(b"-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n")
            site.reload()
            assert "the earlier TLS files stay in force" in site.warnings()
            assert (site.docker("ann", "ps").returncode, site.docker("bob", "ps").returncode) == (0, 1)

            Authority.make().write(site.directory / "ca.pem")
            site.reload()
            other.wait(DEADLINE_S)
            assert site.docker("ann", "ps").returncode == 1
        finally:
            revoked.kill()
            other.kill()


def test_a_subject_that_nearly_names_the_role_gets_a_warning(site: Site) -> None:
    assert b"shoal.client.role=reader" in site.docker("eve", "info").stdout
    assert "administrator's" not in site.warnings()
    info = site.docker("slip", "info")
    assert b"shoal.client.role=admin" in info.stdout
    assert b"needs OU=shoal:reader" in info.stderr
    assert any("shoal-reader" in text for text in site.api.ok("GET", "/debug/pending-settings"))


def test_the_web_ui_applies_the_role_of_the_browsers_certificate(site: Site) -> None:
    site.api.create("app", Env=["PASSWORD=planted"])
    assert "PASSWORD=planted" in site.in_ui("ann", "/api/containers/app/json")
    assert "PASSWORD=<hidden>" in site.in_ui("eve", "/api/containers/app/json")
    assert '"ReadOnly":true' in site.in_ui("eve", "/session")
