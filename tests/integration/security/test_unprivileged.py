"""What reads bytes of strangers runs in unprivileged processes, and is back when such a process was killed."""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from base import interpreter
from base.unprivileged import User
from lab.paths import tool
from tests.integration.shoald import Api, running
from tests.support.deploy import docker_with_compose
from tests.support.metrics import metrics
from tests.support.waiting import DEADLINE_S
from tests.support.web_ui import CHANGE_STACK, VISIT, key_link

pytestmark = pytest.mark.root
PAGE, METRICS = 9400, 9323


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with docker_with_compose() as programs, pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
        with running("--ui", f"127.0.0.1:{PAGE}", "--metrics-addr", f"127.0.0.1:{METRICS}") as found:
            yield found.at("1.44")


def descendants(pid: int) -> list[int]:
    try:
        children = [int(child_pid) for child_pid in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    except FileNotFoundError, ProcessLookupError:
        return []  # has ended meanwhile
    return [*children, *(deeper for child in children for deeper in descendants(child))]


def holders(api: Api, socket: str) -> list[int]:
    """Processes of the daemon, without the daemon, that have this socket open."""
    found = []
    for pid in descendants(api.pid):
        with contextlib.suppress(FileNotFoundError):  # it changes meanwhile
            links = [os.readlink(path) for path in Path(f"/proc/{pid}/fd").iterdir()]
            found += [pid] if f"socket:[{socket}]" in links else []
    return found


def listening(table: str, address: str) -> str:
    """The number of the listening socket on this address, in the kernel's table."""
    (found,) = [words[9] for line in table.splitlines() if (words := line.split())[3] == "0A" and address in words[1]]
    return found


def on_port(api: Api, port: int) -> str:
    return listening(Path(f"/proc/{api.pid}/net/tcp").read_text(), f"0100007F:{port:04X}")


def waited(find: Callable[[], list[int]], *, other: int = 0) -> int:
    """The process that is found, and is not `other`."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        if (found := find()) and found != [other]:
            (pid,) = found
            if rights(pid)["Uid"] != "0":
                return pid  # has finished its preparations
        assert time.monotonic() < deadline
        time.sleep(0.05)


def rights(pid: int) -> dict[str, str]:
    """The first word of each field of its status."""
    text = Path(f"/proc/{pid}/status").read_text()
    return dict(re.findall(r"^(\w+):\s*(\S+)", text, re.MULTILINE))


def without_rights(pid: int) -> None:
    now = rights(pid)
    for capabilities in ("CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb"):
        assert int(now[capabilities], 16) == 0, capabilities
    assert now["NoNewPrivs"] == "1"
    assert int(now["Uid"]) > 0
    assert int(now["Gid"]) > 0
    assert not list(Path(f"/proc/{pid}/root").iterdir()), "it sees files"
    assert rights(int(now["PPid"]))["Uid"] == "0"


def tunnel(api: Api) -> str:
    """The id of the engine that the web UI shows."""
    enter = ["nsenter", "-t", str(api.pid), "-n", sys.executable, "-I", "-c", VISIT, key_link(api)]
    return str(json.loads(subprocess.run(enter, capture_output=True, text=True, check=True).stdout)["ID"])


def test_the_web_ui_runs_unprivileged(api: Api) -> None:
    identity = api.ok("GET", "/info")["ID"]
    socket = on_port(api, PAGE)
    server = waited(lambda: holders(api, socket))
    without_rights(server)
    assert tunnel(api) == identity
    assert os.readlink(f"/proc/{server}/ns/net") != os.readlink(f"/proc/{api.pid}/ns/net"), "it can connect to others"
    os.kill(server, signal.SIGKILL)
    assert tunnel(api) == identity
    without_rights(waited(lambda: holders(api, socket), other=server))


def test_a_compose_file_of_the_web_ui_reads_no_files_of_roots(api: Api, tmp_path: Path) -> None:
    api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})

    def fetch_output(verb: str, file: Path) -> str:
        services = "services: {web: {image: busybox, configs: [note], deploy: {replicas: 0}}}"
        text = f"version: '3.8'\nconfigs: {{note: {{file: {file}}}}}\n{services}"
        enter = [
            "nsenter",
            "-t",
            str(api.pid),
            "-n",
            sys.executable,
            "-I",
            "-c",
            CHANGE_STACK,
            key_link(api),
            verb,
            text,
        ]
        return subprocess.run(enter, capture_output=True, text=True, check=True).stdout

    marker = tmp_path / "marker"
    marker.write_text("harmless")
    marker.chmod(0o600)
    assert "permission denied" in fetch_output("plan", marker).lower()
    assert "permission denied" in fetch_output("deploy", marker).lower()
    assert api.ok("GET", "/configs") == []
    assert "create service shop_web" in fetch_output("plan", Path("/etc/hostname"))
    assert "shop is deployed" in fetch_output("deploy", Path("/etc/hostname"))
    assert len(api.ok("GET", "/configs")) == 2, "the note, and the compose file"


def test_with_compose_the_web_ui_runs_shoal_deploy_without_privileges(monkeypatch: pytest.MonkeyPatch) -> None:
    def fetch_output(verb: str, keys: str) -> str:
        text = (
            f"services: {{web: {{image: busybox, init: true, deploy: {{replicas: 0}}, {keys}}}}}\nvolumes: {{data: }}"
        )
        enter = [
            "nsenter",
            "-t",
            str(api.pid),
            "-n",
            sys.executable,
            "-I",
            "-c",
            CHANGE_STACK,
            key_link(api),
            verb,
            text,
        ]
        return subprocess.run(enter, capture_output=True, text=True, check=True).stdout

    with docker_with_compose() as programs:
        monkeypatch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
        (marker := programs / "marker").write_text("A=harmless")
        marker.chmod(0o600)
        with running("--ui", f"127.0.0.1:{PAGE}") as api:
            api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
            assert "permission denied" in fetch_output("deploy", f"env_file: {marker}")
            # A bind of the web UI's temporary directory would lose its data.
            assert "keep ./data in the volume" in fetch_output("plan", "volumes: ['./data:/data']")
            assert "create service shop_web" in fetch_output("plan", "volumes: ['data:/data']")
            assert "shop is deployed" in fetch_output("deploy", "volumes: ['data:/data']")
            assert api.ok("GET", "/services/shop_web")["Spec"]["Labels"]["shoal.volumes"] == "stay"
            assert api.ok("GET", "/swarm/stacks/shop/revisions")["Revisions"][0]["User"].startswith("web UI: ")
            assert "shop is deployed" in fetch_output("deploy", "volumes: ['data:/data'], hostname: other")
            assert "shop is back at revision 1" in fetch_output("rollback", "")
            assert "stopped shop_web" in fetch_output("stop", "")
            assert "started shop_web" in fetch_output("start", "")
            assert (fetch_output("remove", "").strip(), api.ok("GET", "/services")) == ("", [])


def test_the_docker_cli_may_lie_in_a_private_directory(tmp_path: Path) -> None:
    (private := tmp_path / "private").mkdir(mode=0o700)
    docker = Path(shutil.copy(tool("docker"), private))
    command = interpreter.command("base.runas", User.STACKS, str(docker), "--version")
    assert subprocess.run(command, capture_output=True, check=False).returncode == 0
    docker.chmod(0o700)
    refusal = subprocess.run(command, capture_output=True, text=True, check=False).stderr
    assert f"cannot run {docker} as the unprivileged user 65523: Permission denied" in refusal


def test_the_metrics_server_runs_unprivileged(api: Api) -> None:
    socket = on_port(api, METRICS)
    server = waited(lambda: holders(api, socket))
    without_rights(server)
    assert metrics(api)["shoal_images"] == 1
    os.kill(server, signal.SIGKILL)
    assert metrics(api)["shoal_images"] == 1
    without_rights(waited(lambda: holders(api, socket), other=server))


def test_each_helper_process_has_its_own_user(api: Api) -> None:
    servers = [waited(lambda port=port: holders(api, on_port(api, port))) for port in (PAGE, METRICS)]
    assert len({rights(server)["Uid"] for server in servers}) == 2


def test_the_dns_server_runs_unprivileged(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "blue"})
    web = api.run("web", host={"NetworkMode": "blue"})
    address = api.inspect(web)["NetworkSettings"]["Networks"]["blue"]["IPAddress"]
    socket = listening(api.exec(web, "cat", "/proc/net/tcp")[1], "0B00007F:")

    def resolved() -> bool:
        status, told = api.exec(web, "nslookup", "web", "127.0.0.11")
        return status == 0 and address in told

    assert resolved()
    server = waited(lambda: holders(api, socket))
    without_rights(server)
    os.kill(server, signal.SIGKILL)
    assert resolved()
    without_rights(waited(lambda: holders(api, socket), other=server))
    api.ok("DELETE", f"/containers/{web}", force=1)
    assert holders(api, socket) == []
