"""Every file of the data root is removed, emptied, cut, or put back to an older state, one by one. The engine starts,
what runs goes on, and nothing that was there is lost.

CI takes the files of the records. SHOAL_LONG=1 takes all files.
"""

import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from lab.lab import Lab, running
from lab.paths import LabError
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.e2e.hoststate import differences
from tests.support.waiting import until

LONG = os.environ.get("SHOAL_LONG", "") == "1"
DATA = "/var/lib/shoal"
PAST = "/var/lib/yesterday"
HARM = {
    "removed": 'rm "$1"',
    "emptied": ': > "$1"',
    "cut": 'truncate -s $(($(stat -c %s "$1") / 2)) "$1"',
    "older": f'cp --no-preserve=timestamps "{PAST}/${{1#{DATA}/}}" "$1"',
}


@pytest.fixture(scope="module")
def host() -> Iterator[Lab]:
    """One engine with a bit of everything, and yesterday's backup of its data."""
    with running(f"{RUN}-lost", registry=False) as lab:
        docker = Docker(lab.socket("m1"))
        docker.ok("run", "-d", "--name", "old", "-v", "old:/data", "busybox", "sleep", "99999")
        docker.ok("network", "create", "own")
        lab.stop("m1")
        lab.run("m1", "cp", "-a", DATA, PAST)
        lab.start("m1")
        docker.ok("rm", "-f", "old")
        docker.ok("volume", "rm", "old")
        docker.ok(
            *("run", "-d", "--name", "web", "--network", "own", "-p", "8080:80", "-v", "data:/data", "--label", "a=b"),
            *("--restart", "always", "busybox", "sh", "-c", "echo kept > /data/file; exec sleep 99999"),
        )
        docker.ok("run", "--name", "ended", "-v", "/anonymous", "busybox", "sh", "-c", "echo mine > /mine")
        docker.ok("commit", "ended", "mine:1")
        docker.ok("tag", "busybox", "other:2")
        filed = ("grep", "-rq", "other:2", f"{DATA}/records/image_references")
        until(lambda: lab.run("m1", *filed).returncode == 0, what="the last record's second copy")
        yield lab


def engine_state(docker: Docker) -> dict[str, Any]:
    """All that a user counts on."""
    containers = {
        container["Names"][0]: docker.http("GET", f"/v1.24/containers/{container['Id']}/json").value
        for container in docker.http("GET", "/v1.24/containers/json?all=1").value
    }
    return {
        "containers": {
            name: (
                *(
                    container["Id"],
                    container["State"]["Pid"],
                    container["State"]["ExitCode"],
                    container["Config"]["Labels"],
                    container["Image"],
                ),
                *(container["HostConfig"]["RestartPolicy"], container["NetworkSettings"]["Ports"], container["Mounts"]),
                {key: value["IPAddress"] for key, value in container["NetworkSettings"]["Networks"].items()},
            )
            for name, container in containers.items()
        },
        "volumes": {volume["Name"] for volume in docker.http("GET", "/v1.24/volumes").value["Volumes"]},
        "networks": {network["Name"]: network["Id"] for network in docker.http("GET", "/v1.24/networks").value},
        "images": {
            image["Id"]: sorted(image["RepoTags"] or ()) for image in docker.http("GET", "/v1.24/images/json").value
        },
        "data": docker.ok("exec", "web", "cat", "/data/file"),
        "changed": {path["Path"] for path in docker.http("GET", "/v1.24/containers/ended/changes").value},
    }


def harmed(lab: Lab, docker: Docker, file: str, harm: str) -> dict[str, Any]:
    """What the engine tells after it was killed and a file was harmed."""
    lab.kill("m1")
    done = lab.run("m1", "sh", "-c", HARM[harm], "sh", file)
    lab.start("m1")
    assert done.returncode == 0, done.stderr
    disagreement(lab, docker)
    return engine_state(docker)


def disagreement(lab: Lab, docker: Docker) -> list[str]:
    """In what records and reality still differ after a while. What an exec leaves is cleared away just after its client
    has heard of the end."""
    with suppress(LabError):
        # duration: after some kinds of harm a difference is expected to stay
        until(lambda: not differences(lab, docker), timeout_s=8, what="records and reality to agree", interval_s=0.2)
    return differences(lab, docker)


RECORDS = [
    *((f"{DATA}/engine.db", harm) for harm in HARM),
    (f"{DATA}/engine.db-wal", "removed"),
    (f"{DATA}/engine.db-wal", "cut"),
]


def test_the_engine_starts_after_its_records_are_lost(host: Lab) -> None:
    docker = Docker(host.socket("m1"))
    before = engine_state(docker)
    assert before["containers"]["/web"][1]
    for file, harm in RECORDS:
        assert harmed(host, docker, file, harm) == before, f"{file} {harm}"
        assert disagreement(host, docker) == []
    assert docker.ok("run", "--rm", "mine:1", "cat", "/mine") == "mine"


@pytest.mark.skipif(not LONG, reason="several minutes: each file takes four starts (SHOAL_LONG=1)")
@pytest.mark.timeout(3600)
def test_the_engine_starts_after_the_loss_of_any_file(host: Lab) -> None:
    """Files that users wrote or images brought are not ours to guard. An image without its configuration is missing
    until that blob is back."""
    docker = Docker(host.socket("m1"))
    before = engine_state(docker)
    theirs = " ".join(f"-not -path '*/{directory}/*'" for directory in ("merged", "upper", "_data", "diff"))
    wrong = []
    for file in host.run("m1", "sh", "-c", f"find {DATA} -type f {theirs}").stdout.splitlines():
        for harm in HARM:
            host.run("m1", "cp", "-a", file, "/var/lib/safe")
            if harm == "older" and host.run("m1", "test", "-e", file.replace(DATA, PAST)).returncode:
                continue
            now = harmed(host, docker, file, harm)
            counts = before.keys() - ({"images"} if "/blobs/" in file else set())
            wrong += [f"{file} {harm}: {what} {now[what]}" for what in counts if now[what] != before[what]]
            host.kill("m1")
            host.run("m1", "cp", "-a", "/var/lib/safe", file)
            host.start("m1")
    assert wrong == []
    assert engine_state(docker) == before


def test_containers_without_records_keep_running_until_an_operator_stops_them(host: Lab) -> None:
    """The records are lost with their mirror copies, as on a host that has only ever run an earlier release."""
    docker = Docker(host.socket("m1"))
    web = docker.http("GET", "/v1.24/containers/web/json").value
    host.kill("m1")
    host.run("m1", "sh", "-c", f"rm -r {DATA}/engine.db* {DATA}/records {DATA}/containers/*/container.json")
    host.start("m1")
    assert docker.ok("ps", "-aq") == ""
    assert host.run("m1", "kill", "-0", str(web["State"]["Pid"])).returncode == 0
    assert host.run("m1", "cat", f"{DATA}/volumes/data/_data/file").stdout == "kept\n"
    assert "data" in docker.ok("volume", "ls", "-q").split()

    assert f"container {web['Id']} has no record: running" in command(host, "recover")
    assert "containers have no record (1 running)" in command(host, "doctor")
    assert "pass --yes" in host.run("m1", sys.executable, "-m", "cli", "recover", "--remove-all").stderr
    assert f"removed {web['Id']}" in command(host, "recover", "--yes", "--remove", web["Id"][:12])
    assert host.run("m1", "kill", "-0", str(web["State"]["Pid"])).returncode != 0
    command(host, "recover", "--yes", "--remove-all")
    assert "No missing records or unknown containers." in command(host, "recover")
    until(lambda: host.run("m1", "ls", f"{DATA}/containers").stdout == "", what="their files to go")
    assert docker.ok("run", "--rm", "-v", "data:/data", "busybox", "cat", "/data/file") == "kept"


def command(lab: Lab, *words: str) -> str:
    """What an operator's command says."""
    done = lab.run("m1", sys.executable, "-m", "cli", *words)
    assert done.stderr == ("There is no way back\n" if {"--remove", "--remove-all"} & {*words} else "")
    return done.stdout
