"""Contexts from real Git servers on loopback, by each protocol. Plain HTTP is in tests/e2e."""

import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

from lab.paths import base_environment
from tests.integration.cli import Cli
from tests.integration.runtime.test_userns import OWN_ETC
from tests.integration.shoald import NEWEST, running
from tests.integration.sshhost import PORT, SSHD, SshHost
from tests.support.privateca import issue_certificate
from tests.support.waiting import until

pytestmark = pytest.mark.root

GIT_PORT = 9418
HTTPS_PORT = 8443
SERVE_HTTPS = f"""
import http.server, ssl, sys
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(sys.argv[1] + "/public.crt", sys.argv[1] + "/private.key")
server = http.server.ThreadingHTTPServer(("127.0.0.1", {HTTPS_PORT}), http.server.SimpleHTTPRequestHandler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    """A directory with the repository `app.git`."""
    directory = tmp_path_factory.mktemp("served")
    (directory / "Dockerfile").write_text("FROM busybox\nCOPY file /file\n")
    (directory / "file").write_text("from the server")
    script = (
        "git init -q; git add .; git -c user.name=test -c user.email=test@example.com commit -qm first; "
        "git clone -q --bare . app.git; git -C app.git update-server-info"
    )
    subprocess.run(["sh", "-ec", script], cwd=directory, env=base_environment(), check=True)
    return directory


@pytest.fixture(scope="module")
def api():
    """The daemon has its own /etc, which the tests change."""
    with running(before=OWN_ETC) as started:
        yield started.at(NEWEST)


def find_on_host(api, path):
    return Path(f"/proc/{api.pid}/root{path}")


@contextlib.contextmanager
def serving(api, port, *command, directory):
    enter = ["nsenter", f"--target={api.pid}", "--net", "unshare", "--pid", "--fork", "--kill-child"]
    listener = f"0100007F:{port:04X} 00000000:0000 0A"
    with subprocess.Popen([*enter, *command], cwd=directory, env=base_environment()) as server:
        try:
            until(lambda: listener in Path(f"/proc/{api.pid}/net/tcp").read_text(), what="the server")
            yield
        finally:
            server.kill()


def build_file(api, remote):
    response = api("POST", "/build", remote=remote, t="built")
    assert b"Successfully built" in response.body, response.body
    return api.output("cat", "/file", Image="built")


def serving_git(api, served):
    options = ["--listen=127.0.0.1", "--reuseaddr", "--export-all", f"--base-path={served}"]
    return serving(api, GIT_PORT, "git", "daemon", *options, directory=served)


def test_build_context_over_the_git_protocol(api, served):
    with serving_git(api, served):
        assert build_file(api, "git://localhost/app.git") == "from the server"


def test_a_host_on_which_bubblewrap_cannot_run(served, tmp_path):
    (tmp_path / "bwrap").write_text("#!/bin/sh\necho 'bwrap: pivot_root: Invalid argument' >&2; exit 1\n")
    (tmp_path / "bwrap").chmod(0o755)
    with running(before=f"PATH={tmp_path}:$PATH; ") as api, serving_git(api, served):
        response = api("POST", "/build", remote="git://localhost/app.git")
        assert b"pivot_root: Invalid argument" in response.body
        assert b"Successfully built" not in response.body


def test_https_with_an_authority_that_the_host_trusts(api, served, tmp_path):
    issue_certificate(tmp_path / "tls")
    remote = f"https://127.0.0.1:{HTTPS_PORT}/app.git"
    with serving(api, HTTPS_PORT, sys.executable, "-c", SERVE_HTTPS, tmp_path / "tls", directory=served):
        assert b"certificate" in api("POST", "/build", remote=remote).body
        with find_on_host(api, "/etc/ssl/certs/ca-certificates.crt").open("a") as bundle:
            bundle.write((tmp_path / "tls/ca.crt").read_text())
        assert build_file(api, remote) == "from the server"


@pytest.mark.skipif(not SSHD.exists(), reason="openssh-server is not in .tools: run script/bootstrap --test")
def test_ssh_with_the_clients_agent_and_the_hosts_known_hosts(api, served, tmp_path):
    docker = Cli(api, tmp_path)
    build = ("build", "--tag=over-ssh", f"ssh://root@localhost:{PORT}{served}/app.git")
    with_key = (*build, f"--ssh=default={tmp_path}/user")
    with SshHost(api, tmp_path).serving():
        assert "Host key verification failed" in docker.run_with_stderr(*with_key)[1]
        find_on_host(api, "/etc/ssh/ssh_known_hosts").write_text((tmp_path / "known").read_text())
        assert "Permission denied" in docker.run_with_stderr(*build, f"--ssh=default={tmp_path}/host")[1]
        docker(*with_key)
    assert api.output("cat", "/file", Image="over-ssh") == "from the server"
