"""cAdvisor and a log shipper in containers, with the mounts that their documentation for Docker names."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.shoald import NEWEST, Api, running
from tests.support import programs
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.timeout(900)]

MIB = 1 << 20
SOCKET = "/var/run/docker.sock:/var/run/docker.sock"
RSYSLOG = """
global(workDirectory="/out")
module(load="imdocker" PollingInterval="1" RetrieveNewLogsFromStart="on")
module(load="imfile")
input(type="imfile" File="/var/lib/docker/containers/*/*-json.log" Tag="file" Ruleset="files")
template(name="named" type="string" string="%$!metadata!Names% %rawmsg%\\n")
template(name="raw" type="string" string="%rawmsg%\\n")
ruleset(name="files") { action(type="omfile" file="/out/files" template="raw") }
action(type="omfile" file="/out/api" template="named")
"""


@pytest.fixture
def api() -> Iterator[Api]:
    with running("--replace-docker") as found:
        yield found.at(NEWEST)
        found.clear()


def test_cadvisor_reports_containers_by_name(api: Api) -> None:
    programs.import_image(api, programs.debian("bullseye", "cadvisor"), "cadvisor")  # later releases do not have it
    work = "dd if=/dev/zero of=/file bs=1M count=3; dd if=/dev/zero of=/dev/shm/x bs=1M count=9; exec sleep 1d"
    api.run("early", "sh", "-c", work, host={"Memory": 64 * MIB}, Labels={"tier": "web"})
    binds = ["/:/rootfs:ro", "/sys:/sys:ro", "/var/lib/docker:/var/lib/docker:ro", SOCKET]
    command = ("/usr/bin/cadvisor", "--docker_only", "--logtostderr", "--housekeeping_interval=1s")
    api.run("cadvisor", *command, host={"Binds": binds, "Privileged": True, "NetworkMode": "none"}, Image="cadvisor")
    api.run("client", host={"NetworkMode": "container:cadvisor"})

    def metrics(name: str) -> dict[str, float]:
        text = api.exec("client", "wget", "-qO-", "http://127.0.0.1:8080/metrics")[1]
        samples = re.findall(rf'^container_(\w+)\{{(.*name="{name}".*)\}} (\S+)', text, re.MULTILINE)
        return {metric: float(value) for metric, labels, value in samples if 'container_label_tier="web"' in labels}

    until(lambda: metrics("early").get("fs_usage_bytes", 0) >= 3 * MIB, timeout_s=180, what="the writable layer")
    found = metrics("early")
    assert found["spec_memory_limit_bytes"] == 64 * MIB
    assert 9 * MIB <= found["memory_usage_bytes"] <= 64 * MIB
    assert found["cpu_usage_seconds_total"] > 0
    assert "network_receive_bytes_total" in found

    api.run("late", Labels={"tier": "web"})
    until(lambda: "memory_usage_bytes" in metrics("late"), what="a new container")
    api.ok("DELETE", "/containers/early", force=1)
    until(lambda: not metrics("early"), what="the end of a container")


def test_rsyslog_ships_logs_from_the_api_and_from_the_files(api: Api, tmp_path: Path) -> None:
    programs.import_image(api, programs.debian("trixie", "rsyslog-docker", "base-files"), "rsyslog")
    (tmp_path / "rsyslog.conf").write_text(RSYSLOG)
    binds = [f"{tmp_path}:/out", "/var/lib/docker/containers:/var/lib/docker/containers:ro", SOCKET]
    command = ("/usr/sbin/rsyslogd", "-n", "-iNONE", "-f", "/out/rsyslog.conf")
    api.run("shipper", *command, host={"Binds": binds, "NetworkMode": "none"}, Image="rsyslog")
    until(lambda: (tmp_path / "api").exists(), what="the shipper's own first line")
    api.run("talker", "sh", "-c", "seq 50 | sed 's/^/line /'; seq 50 | sed 's/^/error /' >&2; exec sleep 1d")
    said = {(stream, f"{word} {n}") for stream, word in (("stdout", "line"), ("stderr", "error")) for n in range(1, 51)}

    def lines(name: str) -> set[str]:
        return set((tmp_path / name).read_text().split("\n")[:-1]) if (tmp_path / name).exists() else set()

    def from_files() -> set[tuple[str, str]]:
        return {(entry["stream"], entry["log"].rstrip()) for entry in map(json.loads, lines("files"))}

    until(lambda: said <= from_files(), what="all lines from the files")
    until(lambda: {f"talker {line}" for _, line in said} <= lines("api"), what="all lines from the API")
