"""The API over TLS, as `docker context` and remote clients use it."""

import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import UnixStreamServer

import pytest

from lab.paths import base_environment, newer
from tests.integration.shoald import NEWEST, Api, running
from tests.support.waiting import DEADLINE_S, until
from tests.unit.authority import Authority

pytestmark = pytest.mark.root
PORT = 2376


class Remote:
    """The docker CLI of today, in the daemon's network, with a client's certificate or without."""

    def __init__(self, api: Api, directory: Path) -> None:
        self._enter = ["nsenter", "-t", str(api.pid), "-n"]
        self.api, self._directory = api, directory

    def shoal(self, *words: str, data: bytes = b"", certified: bool = True) -> subprocess.CompletedProcess[bytes]:
        """With a docker context."""
        name, at = f"certified-{certified}", self._directory
        files = f"ca={at}/ca.pem" + f",cert={at}/client.pem,key={at}/client.key" * certified
        environment = base_environment() | {"DOCKER_CONFIG": str(at / "config")}
        create = [newer("docker"), "context", "create", name, "--docker", f"host=tcp://localhost:{PORT},{files}"]
        subprocess.run(create, env=environment, capture_output=True, check=False)
        command = [*self._enter, sys.executable, "-m", "cli", "--context", name, *words]
        return subprocess.run(command, input=data, capture_output=True, env=environment, timeout=DEADLINE_S)

    def run(self, *args: str, data: bytes = b"", certified: bool = True) -> subprocess.CompletedProcess[bytes]:
        files = ["--tlscacert", str(self._directory / "ca.pem")]
        if certified:
            files += ["--tlscert", str(self._directory / "client.pem"), "--tlskey", str(self._directory / "client.key")]
        command = [str(newer("docker")), "-H", f"tcp://localhost:{PORT}", "--tlsverify", *files, *args]
        environment = {k: v for k, v in base_environment().items() if k != "DOCKER_API_VERSION"}
        return subprocess.run(
            [*self._enter, *command], input=data, capture_output=True, env=environment, timeout=DEADLINE_S
        )


@contextmanager
def serving(directory: Path, *more: str, before: str = "") -> Iterator[Remote]:
    authority = Authority.make()
    authority.write(directory / "ca.pem")
    for who in ("localhost", "client"):
        authority.issue(who, directory / f"{who}.pem", directory / f"{who}.key")
    files = {"--tlscacert": "ca.pem", "--tlscert": "localhost.pem", "--tlskey": "localhost.key"}
    flags = [word for flag, name in files.items() for word in (flag, str(directory / name))]
    with running("-H", f"tcp://localhost:{PORT}", "--tlsverify", *flags, *more, before=before) as api:
        yield Remote(api, directory)


@pytest.fixture(scope="module")
def remote(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Remote]:
    with serving(tmp_path_factory.mktemp("tls")) as found:
        yield found


class ReadOnlyClient(BaseHTTPRequestHandler):
    """An authorization plugin that lets the user `client` only read, and all others do anything."""

    def do_POST(self) -> None:
        asked = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        restricted = (asked.get("User"), asked.get("UserAuthNMethod")) == ("client", "TLS")
        allowed = not restricted or asked["RequestMethod"] in ("GET", "HEAD")
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n")
        self.wfile.write(json.dumps({"Implements": ["authz"], "Allow": allowed, "Msg": "read only"}).encode())


def test_an_authorization_plugin_gets_the_name_in_the_certificate(tmp_path: Path) -> None:
    path = tmp_path / "roles.sock"
    before = f"mount -t tmpfs tmpfs /run; mkdir -p /run/docker/plugins; ln -s {path} /run/docker/plugins; "
    with UnixStreamServer(str(path), ReadOnlyClient) as plugin, ThreadPoolExecutor(1) as pool:
        pool.submit(plugin.serve_forever)
        try:
            with serving(tmp_path, "--authorization-plugin=roles", before=before) as remote:
                assert b"read only" in remote.run("volume", "create", "data").stderr
                listed = remote.run("volume", "ls", "-q")
                assert (listed.returncode, listed.stdout) == (0, b"")
        finally:
            plugin.shutdown()


def test_a_client_with_a_certificate_is_served_and_no_other(remote: Remote) -> None:
    assert remote.run("version", "--format", "{{.Server.APIVersion}}").stdout.decode().strip() == NEWEST
    refused = remote.run("version", certified=False)
    assert refused.returncode != 0
    assert b"certificate" in refused.stderr


def test_the_end_of_input_is_reported_and_output_goes_on(remote: Remote) -> None:
    data = os.urandom(3_000_000)
    script = "cat >/data; echo got all; sha256sum /data"
    done = remote.run("run", "--rm", "-i", "busybox", "sh", "-c", script, data=data)
    assert done.returncode == 0, done.stderr
    assert done.stdout.split() == [b"got", b"all", hashlib.sha256(data).hexdigest().encode(), b"/data"]
    back = remote.run("run", "--rm", "-i", "busybox", "cat", data=data)
    assert back.stdout == data


def test_shoal_uses_the_certificates_of_a_context(remote: Remote) -> None:
    remote.api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
    assert remote.run("service", "create", "-d", "--init", "--name=app", "busybox", "sleep", "1d").returncode == 0
    until(lambda: b"1/1" in remote.shoal("status").stdout or None, what="the task")
    data = os.urandom(3_000_000)
    done = remote.shoal("exec", "app", "--", "cat", data=data)
    assert done.returncode == 0, done.stderr
    assert done.stdout == data, done.stderr
    refused = remote.shoal("status", certified=False)
    assert refused.returncode == 1, refused
    assert b"cannot reach the daemon" in refused.stderr, refused
