"""Containers and execs as clients of API 1.25 to 1.44 use them, and what older ones see of the same."""

import json
import time
from pathlib import Path
from typing import Any

import pytest

from tests.integration.shoald import Api
from tests.support.streams import ready
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]
BODY = "containers.create.body."


def gone(api: Api, container: str) -> bool:
    deadline = time.monotonic() + DEADLINE_S
    while api("GET", f"/containers/{container}/json").status != 404:
        assert time.monotonic() < deadline, "the container is still there"
        time.sleep(0.02)
    return True


@pytest.mark.promise("1.25/containers.create.body.HostConfig.AutoRemove")
def test_the_daemon_removes_containers_with_autoremove(api: Api) -> None:
    host = {"AutoRemove": True}
    container = api.create("", "sh", "-c", "exit 3", host=host, Volumes={"/anonymous": {}})
    with api.hijack("POST", f"/containers/{container}/wait", condition="removed") as waiting:
        api.ok("POST", f"/containers/{container}/start")
        assert b'{"StatusCode":3}' in waiting.until(b"}\n")
    assert api("GET", f"/containers/{container}/json").status == 404
    assert api.ok("GET", "/volumes")["Volumes"] == []
    missing = api.create("", "/nosuch", host=host)
    assert api("POST", f"/containers/{missing}/start").status in (400, 404)
    assert gone(api, missing)  # a start that fails is an end, too
    both = {"AutoRemove": True, "RestartPolicy": {"Name": "always"}}
    refused = api("POST", "/containers/create", {"Image": "busybox", "HostConfig": both})
    assert (refused.status, refused.message) == (400, "can't create 'AutoRemove' container with restart policy")
    old = api.at("1.24").run("", "true", host=host)  # before 1.25 that is the client's work
    api.ok("POST", f"/containers/{old}/wait")
    assert api.inspect(old)["State"]["Status"] == "exited"


def test_wait_works_after_a_container_was_removed_automatically(api: Api) -> None:
    """SDKs wait when their start was answered: a short program is gone by then."""
    container = api.run("", "sh", "-c", "exit 3", host={"AutoRemove": True})
    assert gone(api, container)
    assert api.ok("POST", f"/containers/{container}/wait") == {"StatusCode": 3}
    removed = api.create("", "true")
    api.ok("DELETE", f"/containers/{removed}")
    assert api("POST", f"/containers/{removed}/wait").status == 404


@pytest.mark.promise(
    "1.30/containers.wait.query.condition", "1.30/containers.wait.headers-at-once", "1.42/containers.wait.status.400"
)
def test_a_wait_is_registered_once_its_response_headers_arrive(api: Api) -> None:
    """`docker run` waits before it starts: an end that comes at once must not be missed."""
    for _ in range(5):
        container = api.create("", "true")
        with api.hijack("POST", f"/containers/{container}/wait", condition="next-exit") as waiting:
            assert waiting.status == 200
            api.ok("POST", f"/containers/{container}/start")
            assert b'{"StatusCode":0}' in waiting.until(b"}\n")
    assert api.ok("POST", f"/containers/{container}/wait") == {"StatusCode": 0}  # it does not run
    assert api("POST", f"/containers/{container}/wait", condition="odd").status == 400
    assert api.at("1.24")("POST", f"/containers/{container}/wait", condition="odd").status == 200


@pytest.mark.promise(
    "1.25/containers.prune.post",
    *(f"1.28/{kind}.prune.query.filters.until" for kind in ("containers",)),
    *(f"1.29/containers.prune.query.filters.{name}" for name in ("label", "label!")),
    "1.41/misc.events.response.events.container.prune",
)
def test_container_prune_removes_matching_stopped_containers(api: Api) -> None:
    runs = api.run("runs")
    api.create("kept", Labels={"keep": "yes"})
    ended = api.run("ended", "sh", "-c", "head -c 100000 /dev/zero >/f")
    api.ok("POST", f"/containers/{ended}/wait")
    assert api.ok("POST", "/containers/prune", filters={"until": ["1h"]})["ContainersDeleted"] is None
    assert api.ok("POST", "/containers/prune", filters={"label": ["absent"]})["ContainersDeleted"] is None
    report = api.ok("POST", "/containers/prune", filters={"label!": ["keep"]})
    assert report["ContainersDeleted"] == [ended]
    assert report["SpaceReclaimed"] >= 100_000
    assert api("POST", "/containers/prune", filters={"odd": ["1"]}).status == 400
    api.ok("POST", "/containers/prune")
    assert [item["Id"] for item in api.ok("GET", "/containers/json", all=1)] == [runs]
    events = api("GET", "/events", since="1", until=str(time.time()), filters={"event": ["prune"]}).body
    assert json.loads(events.splitlines()[0])["Actor"]["Attributes"]["reclaimed"].isdecimal()


@pytest.mark.promise(
    f"1.42/{BODY}HostConfig.ConsoleSize", "1.42/exec.create.body.ConsoleSize", "1.42/exec.start.body.ConsoleSize"
)
def test_a_terminal_has_its_size_from_the_start(api: Api) -> None:
    size = {"ConsoleSize": [33, 44]}
    assert api.output("stty", "size", Tty=True, host=size).strip() == "33 44"
    assert "33 44" not in api.at("1.41").output("stty", "size", Tty=True, host=size)
    container = api.run("")
    # crun sets the size of an exec's terminal while the command starts; until then, `stty` prints nothing.
    shown = ["sh", "-c", "until stty size 2>/dev/null | grep .; do sleep 0.01; done"]
    assert api.exec(container, *shown, Tty=True, **size)[1].strip() == "33 44"
    made = api.ok("POST", f"/containers/{container}/exec",
                  {"Cmd": shown, "Tty": True, "AttachStdout": True, **size})["Id"]  # fmt: skip
    assert b"5 6" in api("POST", f"/exec/{made}/start", {"Tty": True, "ConsoleSize": [5, 6]}).body
    odd = api("POST", f"/containers/{container}/exec", {"Cmd": ["true"], "ConsoleSize": [1]})
    assert odd.status == 400
    assert "ConsoleSize" in odd.message


def test_read_only_applies_to_mounted_files_and_directories(api: Api, tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_text("a file\n")
    typed = {"Type": "bind", "Source": str(file), "Target": "/etc/typed", "ReadOnly": True}
    host = {"Binds": [f"{file}:/etc/bound:ro", f"{tmp_path}:/tree:ro"], "Mounts": [typed]}
    script = "cat /etc/bound /etc/typed /tree/file; for f in /etc/bound /etc/typed /tree/file; do : >>$f; done"
    assert api.output("sh", "-c", script, host=host).startswith(
        "a file\n" * 3 + "sh: can't create /etc/bound: Read-only"
    )
    assert file.read_text() == "a file\n"


@pytest.mark.promise("1.42/containers.stop.query.signal", "1.42/containers.restart.query.signal")
def test_stop_with_a_custom_signal(api: Api) -> None:
    script = "trap 'exit 5' USR1; echo ready; while :; do sleep 0.05; done"
    for version, code, patience_s in (("1.44", 5, 20), ("1.41", 137, 1)):
        container = api.run("", "sh", "-c", script)
        ready(api, container)  # a signal that comes before the trap is lost
        api.at(version).ok("POST", f"/containers/{container}/stop", signal="USR1", t=patience_s)
        assert api.inspect(container)["State"]["ExitCode"] == code


@pytest.mark.promise("1.41/containers.create.query.platform")
def test_create_with_a_platform(api: Api) -> None:
    def create(api: Api, platform: str) -> Any:
        return api("POST", "/containers/create", {"Image": "busybox"}, platform=platform)

    assert create(api, "linux").status == 201
    refused = create(api, "linux/s390x")
    assert refused.status == 404
    assert "does not match the specified platform" in refused.message
    assert create(api, "a b").status == 400
    assert create(api.at("1.40"), "linux/s390x").status == 201


@pytest.mark.timed
@pytest.mark.promise("1.41/containers.stats.query.one-shot")
def test_one_shot_stats_return_at_once(api: Api) -> None:
    container = api.run()
    took = []
    for _ in range(3):  # the machine may be busy once; a second reading would take a second each time
        before = time.monotonic()
        document = api.ok("GET", f"/containers/{container}/stats", **{"stream": 0, "one-shot": 1})
        took.append(time.monotonic() - before)
    assert min(took) < 1
    assert document["precpu_stats"]["cpu_usage"]["total_usage"] == 0
    assert api("GET", f"/containers/{container}/stats", **{"stream": 1, "one-shot": 1}).status == 400


@pytest.mark.promise("1.42/general.multiplexed-stream")
def test_the_content_type_says_whether_a_stream_is_multiplexed(api: Api) -> None:
    upgrade = "Connection: Upgrade\r\nUpgrade: tcp\r\n"
    for tty, kind in ((False, b"multiplexed"), (True, b"raw")):
        container = api.create("", "true", Tty=tty)
        with api.hijack("POST", f"/containers/{container}/attach", head=upgrade, stream=1, stdout=1) as stream:
            assert b"application/vnd.docker." + kind + b"-stream" in stream.head
        api.ok("POST", f"/containers/{container}/start")
        logs = api("GET", f"/containers/{container}/logs", stdout=1)
        assert logs.headers["content-type"] == f"application/vnd.docker.{kind.decode()}-stream"
        old = api.at("1.41")("GET", f"/containers/{container}/logs", stdout=1)
        assert old.headers["content-type"] == "application/vnd.docker.raw-stream"


@pytest.mark.promise(
    "1.40/containers.create.body.HostConfig.IpcMode.default",
    "1.42/containers.create.body.HostConfig.Mounts.options-match-type",
    "1.44/containers.create.body.HostConfig.Mounts.BindOptions.ReadOnlyForceRecursive",
    "1.44/containers.create.body.NetworkingConfig.EndpointsConfig.several",
)
def test_defaults_depend_on_the_api_version_of_the_create_request(api: Api) -> None:
    """And are kept: whoever inspects sees what was settled."""

    def made(version: str, **host: Any) -> Any:
        return api.at(version)("POST", "/containers/create", {"Image": "busybox", "HostConfig": host})

    assert api.inspect(made("1.44").value["Id"])["HostConfig"]["IpcMode"] == "private"
    assert api.inspect(made("1.39").value["Id"])["HostConfig"]["IpcMode"] == "shareable"
    assert api.inspect(made("").value["Id"])["HostConfig"]["IpcMode"] == "private"
    odd = {"Type": "tmpfs", "Target": "/x", "BindOptions": {"Propagation": "shared"}}
    assert (made("1.41", Mounts=[odd]).status, made("1.42", Mounts=[odd]).status) == (201, 400)
    force = {"Type": "bind", "Source": "/tmp", "Target": "/x", "ReadOnly": True}
    force["BindOptions"] = {"ReadOnlyForceRecursive": True, "Propagation": "rprivate"}
    assert (made("1.43", Mounts=[force]).status, made("1.44", Mounts=[force]).status) == (400, 201)
    for name in ("one", "two"):
        api.ok("POST", "/networks/create", {"Name": name})
    body = {"Image": "busybox", "Cmd": ["sleep", "99"], "HostConfig": {"NetworkMode": "one"}}
    body["NetworkingConfig"] = {"EndpointsConfig": {"one": {}, "two": {"Aliases": ["second"]}}}
    refused = api.at("1.43")("POST", "/containers/create", body)
    assert "multiple network endpoints: one, two" in refused.message
    container = api.ok("POST", "/containers/create", body)["Id"]
    api.ok("POST", f"/containers/{container}/start")
    assert sorted(api.inspect(container)["NetworkSettings"]["Networks"]) == ["one", "two"]


def test_endpoint_settings_replace_a_network_mode_that_they_do_not_include(api: Api) -> None:
    """Programs name an internal network and leave the mode out: the default bridge would lead outside."""
    api.ok("POST", "/networks/create", {"Name": "closed", "Internal": True})

    def networks(**host: Any) -> list[str]:
        body = {"Image": "busybox", "Cmd": ["sleep", "99"], "HostConfig": host}
        body["NetworkingConfig"] = {"EndpointsConfig": {"closed": {}}}
        container = api.ok("POST", "/containers/create", body)["Id"]
        before = sorted(api.inspect(container)["NetworkSettings"]["Networks"])
        api.ok("POST", f"/containers/{container}/start")
        assert sorted(api.inspect(container)["NetworkSettings"]["Networks"]) == before
        return before

    assert networks() == networks(NetworkMode="default") == networks(NetworkMode="none") == ["closed"]
    body = {"Image": "busybox", "NetworkDisabled": True, "NetworkingConfig": {"EndpointsConfig": {"closed": {}}}}
    alone = api.ok("POST", "/containers/create", body)["Id"]
    api.ok("POST", f"/containers/{alone}/start")
    assert api.inspect(alone)["NetworkSettings"]["Networks"] == {}


def test_an_older_client_sees_only_the_fields_of_its_api_version(api: Api) -> None:
    container = api.create("", host={"NanoCpus": 100_000_000, "Annotations": {"a": "b"}})
    new, old = api.inspect(container)["HostConfig"], api.at("1.24").inspect(container)["HostConfig"]
    assert new["NanoCpus"] == 100_000_000
    assert new["Annotations"] == {"a": "b"}
    assert "/proc/keys" in new["MaskedPaths"]
    assert not {"NanoCpus", "Annotations", "MaskedPaths", "CgroupnsMode", "Mounts"} & old.keys()
    assert "KernelMemory" in old
    assert "KernelMemory" not in new
    bare = api.at("").inspect(container)["HostConfig"]
    assert new.keys() | old.keys() == bare.keys()


def test_a_missing_device_is_reported_before_a_missing_group(api: Api) -> None:
    wish = {"Devices": [{"PathOnHost": "/dev/nosuch"}], "GroupAdd": ["nosuch"]}
    made = api.create("", host=wish)
    assert "gathering device information" in api("POST", f"/containers/{made}/start").message
    api.ok("DELETE", f"/containers/{made}")
