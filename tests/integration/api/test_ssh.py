"""`docker -H ssh://`: the CLI runs `docker system dial-stdio` on the engine's host, by a real sshd."""

import hashlib
import os
from collections.abc import Iterator

import pytest

from tests.integration.shoald import NEWEST, running
from tests.integration.sshhost import SSHD, SshHost

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not SSHD.exists(), reason="openssh-server is not in .tools: run script/bootstrap --test"),
]


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshHost]:
    with running() as api:
        made = SshHost(api, tmp_path_factory.mktemp("ssh"))
        with made.serving():
            yield made


def test_commands_reach_the_engine(host: SshHost) -> None:
    done = host.docker("version", "--format", "{{.Server.APIVersion}}")
    assert (done.stdout.decode().strip(), done.stderr) == (NEWEST, b"")
    named = host.docker("info", "--format", "{{.ID}}", path=str(host.api.path))
    assert named.stdout == host.docker("info", "--format", "{{.ID}}").stdout != b""
    absent = host.docker("version", path="/nowhere.sock")
    assert absent.returncode != 0


def test_the_end_of_input_is_reported_and_output_goes_on(host: SshHost) -> None:
    """In attach and exec: what the command says after its input has ended comes back, and so does its status."""
    data = os.urandom(2_000_000)
    script = "cat >/data; echo got all; sha256sum </data; exit 7"
    expected = [b"got", b"all", hashlib.sha256(data).hexdigest().encode(), b"-"]
    attached = host.docker("run", "--rm", "-i", "busybox", "sh", "-c", script, data=data)
    assert (attached.returncode, attached.stdout.split()) == (7, expected), attached.stderr
    container = host.api.run("stays")
    done = host.docker("exec", "-i", container, "sh", "-c", script, data=data)
    assert (done.returncode, done.stdout.split()) == (7, expected), done.stderr
    back = host.docker("exec", "-i", container, "cat", data=data)
    assert back.stdout == data


def test_a_reader_connects_by_the_path_of_its_socket(host: SshHost) -> None:
    path = str(host.api.path.parent / "run/reader/shoal.sock")
    assert b"busybox" in host.docker("images", path=path).stdout
    assert b"the reader role does not allow" in host.docker("volume", "create", "data", path=path).stderr
