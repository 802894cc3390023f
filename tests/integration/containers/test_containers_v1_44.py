"""Containers and execs as clients of API 1.25 to 1.44 use them, and what older ones see of the same."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any

import pytest

from tests.integration.shoald import Api
from tests.support.streams import ready

pytestmark = pytest.mark.root
BODY = "containers.create.body."


def gone(api: Api, container: str) -> bool:
    deadline = time.monotonic() + 20
    while api("GET", f"/containers/{container}/json").status != 404:
        assert time.monotonic() < deadline, "the container is still there"
        time.sleep(0.02)
    return True


@pytest.mark.promise("1.25/containers.create.body.HostConfig.AutoRemove")
def test_the_daemon_removes(v1_44: Api) -> None:
    host = {"AutoRemove": True}
    container = v1_44.create("", "sh", "-c", "exit 3", host=host, Volumes={"/anonymous": {}})
    with v1_44.taken("POST", f"/containers/{container}/wait", condition="removed") as waiting:
        v1_44.ok("POST", f"/containers/{container}/start")
        assert b'{"StatusCode":3}' in waiting.until(b"}\n")
    assert v1_44("GET", f"/containers/{container}/json").status == 404
    assert v1_44.ok("GET", "/volumes")["Volumes"] == []
    missing = v1_44.create("", "/nosuch", host=host)
    assert v1_44("POST", f"/containers/{missing}/start").status in (400, 404)
    assert gone(v1_44, missing)  # a start that fails is an end, too
    both = {"AutoRemove": True, "RestartPolicy": {"Name": "always"}}
    refused = v1_44("POST", "/containers/create", {"Image": "busybox", "HostConfig": both})
    assert (refused.status, refused.message) == (400, "can't create 'AutoRemove' container with restart policy")
    old = v1_44.at("1.24").run("", "true", host=host)  # before 1.25 that is the client's work
    v1_44.ok("POST", f"/containers/{old}/wait")
    assert v1_44.inspect(old)["State"]["Status"] == "exited"


def test_a_wait_may_come_after_a_container_that_went_by_itself(v1_44: Api) -> None:
    """SDKs wait when their start was answered: a short program is gone by then."""
    container = v1_44.run("", "sh", "-c", "exit 3", host={"AutoRemove": True})
    assert gone(v1_44, container)
    assert v1_44.ok("POST", f"/containers/{container}/wait") == {"StatusCode": 3}
    removed = v1_44.create("", "true")
    v1_44.ok("DELETE", f"/containers/{removed}")
    assert v1_44("POST", f"/containers/{removed}/wait").status == 404


@pytest.mark.promise(
    "1.30/containers.wait.query.condition", "1.30/containers.wait.headers-at-once", "1.42/containers.wait.status.400"
)
def test_a_wait_is_registered_when_its_head_is_there(v1_44: Api) -> None:
    """`docker run` waits before it starts: an end that comes at once must not be missed."""
    for _ in range(5):
        container = v1_44.create("", "true")
        with v1_44.taken("POST", f"/containers/{container}/wait", condition="next-exit") as waiting:
            assert waiting.status == 200
            v1_44.ok("POST", f"/containers/{container}/start")
            assert b'{"StatusCode":0}' in waiting.until(b"}\n")
    assert v1_44.ok("POST", f"/containers/{container}/wait") == {"StatusCode": 0}  # it does not run
    assert v1_44("POST", f"/containers/{container}/wait", condition="odd").status == 400
    assert v1_44.at("1.24")("POST", f"/containers/{container}/wait", condition="odd").status == 200


@pytest.mark.promise(
    "1.25/containers.prune.post",
    *(f"1.28/{kind}.prune.query.filters.until" for kind in ("containers",)),
    *(f"1.29/containers.prune.query.filters.{name}" for name in ("label", "label!")),
    "1.41/misc.events.response.events.container.prune",
)
def test_prune(v1_44: Api) -> None:
    runs = v1_44.run("runs")
    v1_44.create("kept", Labels={"keep": "yes"})
    ended = v1_44.run("ended", "sh", "-c", "head -c 100000 /dev/zero >/f")
    v1_44.ok("POST", f"/containers/{ended}/wait")
    assert v1_44.ok("POST", "/containers/prune", filters={"until": ["1h"]})["ContainersDeleted"] is None
    assert v1_44.ok("POST", "/containers/prune", filters={"label": ["absent"]})["ContainersDeleted"] is None
    report = v1_44.ok("POST", "/containers/prune", filters={"label!": ["keep"]})
    assert (report["ContainersDeleted"], report["SpaceReclaimed"] >= 100_000) == ([ended], True)
    assert v1_44("POST", "/containers/prune", filters={"odd": ["1"]}).status == 400
    v1_44.ok("POST", "/containers/prune")
    assert [item["Id"] for item in v1_44.ok("GET", "/containers/json", all=1)] == [runs]
    events = v1_44("GET", "/events", since="1", until=str(time.time()), filters={"event": ["prune"]}).body
    assert json.loads(events.splitlines()[0])["Actor"]["Attributes"]["reclaimed"].isdecimal()


@pytest.mark.promise(
    f"1.42/{BODY}HostConfig.ConsoleSize", "1.42/exec.create.body.ConsoleSize", "1.42/exec.start.body.ConsoleSize"
)
def test_a_terminal_has_its_size_from_the_start(v1_44: Api) -> None:
    size = {"ConsoleSize": [33, 44]}
    assert v1_44.output("stty", "size", Tty=True, host=size).strip() == "33 44"
    assert "33 44" not in v1_44.at("1.41").output("stty", "size", Tty=True, host=size)
    container = v1_44.run("")
    # crun sets the size of an exec's terminal while the command starts; until then, `stty` fails.
    shown = ["sh", "-c", "until stty size 2>/dev/null; do sleep 0.01; done"]
    assert v1_44.exec(container, *shown, Tty=True, **size)[1].strip() == "33 44"
    made = v1_44.ok("POST", f"/containers/{container}/exec",
                  {"Cmd": shown, "Tty": True, "AttachStdout": True, **size})["Id"]  # fmt: skip
    assert b"5 6" in v1_44("POST", f"/exec/{made}/start", {"Tty": True, "ConsoleSize": [5, 6]}).body
    odd = v1_44("POST", f"/containers/{container}/exec", {"Cmd": ["true"], "ConsoleSize": [1]})
    assert (odd.status, "ConsoleSize" in odd.message) == (400, True)


def test_what_is_read_only_is_so_whatever_it_is(v1_44: Api, tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_text("a file\n")
    typed = {"Type": "bind", "Source": str(file), "Target": "/etc/typed", "ReadOnly": True}
    host = {"Binds": [f"{file}:/etc/bound:ro", f"{tmp_path}:/tree:ro"], "Mounts": [typed]}
    script = "cat /etc/bound /etc/typed /tree/file; for f in /etc/bound /etc/typed /tree/file; do : >>$f; done"
    assert v1_44.output("sh", "-c", script, host=host).startswith(
        "a file\n" * 3 + "sh: can't create /etc/bound: Read-only"
    )
    assert file.read_text() == "a file\n"


@pytest.mark.promise("1.42/containers.stop.query.signal", "1.42/containers.restart.query.signal")
def test_a_stop_by_another_signal(v1_44: Api) -> None:
    script = "trap 'exit 5' USR1; echo ready; while :; do sleep 0.05; done"
    for api, code, patience_s in ((v1_44, 5, 20), (v1_44.at("1.41"), 137, 1)):
        container = api.run("", "sh", "-c", script)
        ready(api, container)  # a signal that comes before the trap is lost
        api.ok("POST", f"/containers/{container}/stop", signal="USR1", t=patience_s)
        assert api.inspect(container)["State"]["ExitCode"] == code


@pytest.mark.promise("1.41/containers.create.query.platform")
def test_a_platform(v1_44: Api) -> None:
    def create(api: Api, platform: str) -> Any:
        return api("POST", "/containers/create", {"Image": "busybox"}, platform=platform)

    assert create(v1_44, "linux").status == 201
    refused = create(v1_44, "linux/s390x")
    assert (refused.status, "does not match the specified platform" in refused.message) == (404, True)
    assert create(v1_44, "a b").status == 400
    assert create(v1_44.at("1.40"), "linux/s390x").status == 201


@pytest.mark.promise("1.41/containers.stats.query.one-shot")
def test_one_reading_at_once(v1_44: Api) -> None:
    container = v1_44.run()
    took = []
    for _ in range(3):  # the machine may be busy once; a second reading would take a second each time
        before = time.monotonic()
        document = v1_44.ok("GET", f"/containers/{container}/stats", **{"stream": 0, "one-shot": 1})
        took.append(time.monotonic() - before)
    assert min(took) < 1
    assert document["precpu_stats"]["cpu_usage"]["total_usage"] == 0
    assert v1_44("GET", f"/containers/{container}/stats", **{"stream": 1, "one-shot": 1}).status == 400


@pytest.mark.promise("1.42/general.multiplexed-stream")
def test_streams_say_whether_they_have_frames(v1_44: Api) -> None:
    upgrade = "Connection: Upgrade\r\nUpgrade: tcp\r\n"
    for tty, kind in ((False, b"multiplexed"), (True, b"raw")):
        container = v1_44.create("", "true", Tty=tty)
        with v1_44.taken("POST", f"/containers/{container}/attach", head=upgrade, stream=1, stdout=1) as stream:
            assert b"application/vnd.docker." + kind + b"-stream" in stream.head
        v1_44.ok("POST", f"/containers/{container}/start")
        logs = v1_44("GET", f"/containers/{container}/logs", stdout=1)
        assert logs.headers["content-type"] == f"application/vnd.docker.{kind.decode()}-stream"
        old = v1_44.at("1.41")("GET", f"/containers/{container}/logs", stdout=1)
        assert old.headers["content-type"] == "application/vnd.docker.raw-stream"


@pytest.mark.promise(
    "1.40/containers.create.body.HostConfig.IpcMode.default",
    "1.42/containers.create.body.HostConfig.Mounts.options-match-type",
    "1.44/containers.create.body.HostConfig.Mounts.BindOptions.ReadOnlyForceRecursive",
    "1.44/containers.create.body.NetworkingConfig.EndpointsConfig.several",
)
def test_defaults_go_by_the_version_that_creates(v1_44: Api) -> None:
    """And are kept: whoever inspects sees what was settled."""

    def made(version: str, **host: Any) -> Any:
        return v1_44.at(version)("POST", "/containers/create", {"Image": "busybox", "HostConfig": host})

    assert v1_44.inspect(made("1.44").value["Id"])["HostConfig"]["IpcMode"] == "private"
    assert v1_44.inspect(made("1.39").value["Id"])["HostConfig"]["IpcMode"] == "shareable"
    assert v1_44.inspect(made("").value["Id"])["HostConfig"]["IpcMode"] == "private"
    odd = {"Type": "tmpfs", "Target": "/x", "BindOptions": {"Propagation": "shared"}}
    assert (made("1.41", Mounts=[odd]).status, made("1.42", Mounts=[odd]).status) == (201, 400)
    force = {"Type": "bind", "Source": "/tmp", "Target": "/x", "ReadOnly": True}
    force["BindOptions"] = {"ReadOnlyForceRecursive": True, "Propagation": "rprivate"}
    assert (made("1.43", Mounts=[force]).status, made("1.44", Mounts=[force]).status) == (400, 201)
    for name in ("one", "two"):
        v1_44.ok("POST", "/networks/create", {"Name": name})
    body = {"Image": "busybox", "Cmd": ["sleep", "99"], "HostConfig": {"NetworkMode": "one"}}
    body["NetworkingConfig"] = {"EndpointsConfig": {"one": {}, "two": {"Aliases": ["second"]}}}
    refused = v1_44.at("1.43")("POST", "/containers/create", body)
    assert "multiple network endpoints: one, two" in refused.message
    container = v1_44.ok("POST", "/containers/create", body)["Id"]
    v1_44.ok("POST", f"/containers/{container}/start")
    assert sorted(v1_44.inspect(container)["NetworkSettings"]["Networks"]) == ["one", "two"]


def test_networks_beside_a_mode_that_is_not_among_them_replace_it(v1_44: Api) -> None:
    """Programs name an internal network and leave the mode out: the default bridge would lead outside."""
    v1_44.ok("POST", "/networks/create", {"Name": "closed", "Internal": True})

    def networks(**host: Any) -> list[str]:
        body = {"Image": "busybox", "Cmd": ["sleep", "99"], "HostConfig": host}
        body["NetworkingConfig"] = {"EndpointsConfig": {"closed": {}}}
        container = v1_44.ok("POST", "/containers/create", body)["Id"]
        before = sorted(v1_44.inspect(container)["NetworkSettings"]["Networks"])
        v1_44.ok("POST", f"/containers/{container}/start")
        assert sorted(v1_44.inspect(container)["NetworkSettings"]["Networks"]) == before
        return before

    assert networks() == networks(NetworkMode="default") == networks(NetworkMode="none") == ["closed"]
    body = {"Image": "busybox", "NetworkDisabled": True, "NetworkingConfig": {"EndpointsConfig": {"closed": {}}}}
    alone = v1_44.ok("POST", "/containers/create", body)["Id"]
    v1_44.ok("POST", f"/containers/{alone}/start")
    assert v1_44.inspect(alone)["NetworkSettings"]["Networks"] == {}


def test_an_older_client_sees_what_it_knows(v1_44: Api) -> None:
    container = v1_44.create("", host={"NanoCpus": 100_000_000, "Annotations": {"a": "b"}})
    new, old = v1_44.inspect(container)["HostConfig"], v1_44.at("1.24").inspect(container)["HostConfig"]
    assert (new["NanoCpus"], new["Annotations"], "/proc/keys" in new["MaskedPaths"]) == (100_000_000, {"a": "b"}, True)
    assert not {"NanoCpus", "Annotations", "MaskedPaths", "CgroupnsMode", "Mounts"} & old.keys()
    assert "KernelMemory" in old
    assert "KernelMemory" not in new
    bare = v1_44.at("").inspect(container)["HostConfig"]
    assert new.keys() | old.keys() == bare.keys()


def test_a_missing_device_is_reported_before_a_missing_group(v1_44: Api) -> None:
    wish = {"Devices": [{"PathOnHost": "/dev/nosuch"}], "GroupAdd": ["nosuch"]}
    made = v1_44.create("", host=wish)
    assert "gathering device information" in v1_44("POST", f"/containers/{made}/start").message
    v1_44.ok("DELETE", f"/containers/{made}")
