"""Settings of dockerd that reach every container: seen from inside one."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.shoald import Api, running

pytestmark = pytest.mark.root
SETTINGS = {
    "bip": "10.77.0.1/16",
    "default-ipc-mode": "shareable",
    "default-shm-size": "8M",
    "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 333, "Hard": 444}},
    "fixed-cidr": "10.77.5.0/24",
    "fixed-cidr-v6": "fd00:77::/64",
    "host-gateway-ip": "10.9.9.9",
    "icc": False,
    "init": True,
    "ipv6": True,
    "no-new-privileges": True,
    "storage-driver": "overlay2",
}
TOLD = """
ulimit -n; ulimit -Hn; df -m /dev/shm | tail -1; grep NoNewPrivs /proc/self/status; grep there /etc/hosts
ip addr show eth0
"""


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    file: Path = tmp_path_factory.mktemp("settings") / "daemon.json"
    file.write_text(json.dumps(SETTINGS))
    with running("--config-file", str(file)) as found:
        yield found


def test_the_default_init_is_not_written_into_a_container(api: Api) -> None:
    newer = api.at("1.44")
    container = newer.run()
    assert "docker-init" in newer.exec(container, "cat", "/proc/1/cmdline")[1]
    assert newer.inspect(container)["HostConfig"].get("Init") is None
    assert newer.output("cat", "/proc/1/cmdline", host={"Init": False}).startswith("cat")
    newer.ok("DELETE", f"/containers/{container}", force=1)


def test_containers_get_the_defaults_of_the_daemon_configuration(api: Api) -> None:
    words = api.output("sh", "-c", TOLD, host={"ExtraHosts": ["there:host-gateway"]}).split()
    assert words[:2] == ["333", "444"]
    assert "8" in words[2:5], "MB of /dev/shm"
    assert words[words.index("NoNewPrivs:") + 1] == "1"
    assert words[words.index("there") - 1] == "10.9.9.9"
    inside = [word for word in words if "/" in word]
    assert any(word.startswith("10.77.5.") for word in inside)
    assert any(word.startswith("fd00:77::") for word in inside)


def test_the_default_ipc_mode_applies_to_current_clients(api: Api) -> None:
    v1_44 = api.at("1.44")
    assert v1_44.inspect(v1_44.create("shares"))["HostConfig"]["IpcMode"] == "shareable"


def test_containers_do_not_reach_one_another(api: Api) -> None:
    api.run("other", "sleep", "60")
    address = api.inspect("other")["NetworkSettings"]["IPAddress"]
    ask = "ping -c 1 -W 1 {} > /dev/null && echo yes || echo no"
    assert api.output("sh", "-c", ask.format("10.77.0.1")) == "yes\n", "their gateway they reach"
    assert api.output("sh", "-c", ask.format(address)) == "no\n"
