"""Plugins as clients of API 1.25 to 1.44 use them, the docker CLI of today among them, and what 1.24 sees of them."""

import json
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lab.paths import program, tool_environment
from tests.integration.cli import Cli
from tests.integration.shoald import Api
from tests.plugin_archive import LOG_DRIVER, LOG_PROGRAM, archive, config
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]
NAME = "127.0.0.1:5000/acme/vols"
FULL = f"{NAME}:latest"
REGISTRY = """
version: 0.1
log: {level: info}
storage: {filesystem: {rootdirectory: %s}}
http: {addr: "127.0.0.1:5000"}
"""


@pytest.fixture(autouse=True)
def _no_plugins(api: Api) -> Iterator[None]:
    yield
    for volume in api.ok("GET", "/volumes")["Volumes"]:
        api.ok("DELETE", f"/volumes/{volume['Name']}")
    for plugin in api.ok("GET", "/plugins"):
        api("DELETE", f"/plugins/{plugin['Name']}", force=1)


@pytest.fixture
def registry(api: Api, tmp_path: Path) -> Iterator[None]:
    """One on the daemon's own loopback."""
    (tmp_path / "registry.yml").write_text(REGISTRY % (tmp_path / "registry"))
    log = tmp_path / "registry.log"
    argv = ["nsenter", "-t", str(api.pid), "--net", str(program("docker-registry")), "serve"]
    with open(log, "wb") as output:
        process = subprocess.Popen(
            [*argv, str(tmp_path / "registry.yml")], stdout=output, stderr=output, env=tool_environment()
        )
    try:
        until(lambda: "listening on" in log.read_text(), what="the registry to listen")
        yield
    finally:
        process.kill()
        process.wait()


def create(api: Api, name: str = NAME, **changes: Any) -> None:
    assert api("POST", "/plugins/create", archive(**changes), name=name).status == 204


def publish(api: Api, name: str = NAME, **changes: Any) -> None:
    """It is in the registry, and not on the host."""
    create(api, name, **changes)
    assert b"errorDetail" not in api("POST", f"/plugins/{name}/push").body
    assert api("DELETE", f"/plugins/{name}").status == 200


def names(api: Api, **filters: list[str]) -> list[str]:
    return [plugin["Name"] for plugin in api.ok("GET", "/plugins", filters=filters)]


@pytest.mark.promise(
    "1.25/plugins.create.post",
    "1.25/plugins.inspect.get",
    *(f"1.25/plugins.inspect.response.{part}" for part in ("Settings", "Config", "Enabled")),
    "1.26/plugins.inspect.response.PluginReference",
    *(f"1.29/plugins.inspect.response.Config.{part}" for part in ("IpcHost", "PidHost", "DockerVersion")),
    "1.38/plugins.inspect.response.Config.Interface.ProtocolScheme",
    "1.25/plugins.set.post",
)
def test_reported_fields_of_a_plugin(api: Api) -> None:
    interface = {"Types": ["docker.volumedriver/1.0"], "Socket": "vols.sock", "ProtocolScheme": "moby.plugins.http/v1"}
    create(api, "acme/vols", Interface=interface, IpcHost=True, DockerVersion="28.5.2")
    assert api("POST", "/plugins/acme/vols/set", ["FAIL=1"]).status == 204
    plugin = api.ok("GET", "/plugins/acme/vols/json")
    assert api.ok("GET", "/plugins") == [plugin]
    assert plugin.keys() == {"Id", "Name", "Enabled", "Settings", "PluginReference", "Config"}
    assert (plugin["Name"], plugin["PluginReference"]) == ("acme/vols:latest",) * 2
    assert plugin["Enabled"] is False
    settings, description = plugin["Settings"], plugin["Config"]
    assert (settings["Env"], settings["Args"], settings["Devices"][0]["Path"]) == (
        ["FAIL=1", "FIXED=1"],
        [],
        "/dev/zero",
    )
    said = config()
    assert description["Interface"] == interface
    assert description["Linux"]["Capabilities"] == said["Linux"]["Capabilities"]
    assert [variable["Value"] for variable in description["Env"]] == ["", "1"]
    for key in ("Description", "Documentation", "Entrypoint", "WorkDir", "User", "Network", "PropagatedMount"):
        assert description[key] == said[key], key
    assert (description["IpcHost"], description["PidHost"], description["DockerVersion"]) == (True, False, "28.5.2")
    assert (description["rootfs"]["type"], len(description["rootfs"]["diff_ids"])) == ("layers", 1)

    older = api.at("1.28").ok("GET", "/plugins/acme/vols/json")["Config"]
    assert description.keys() - older.keys() == {"IpcHost", "PidHost", "DockerVersion"}
    assert "ProtocolScheme" not in older["Interface"]
    first = api.at("1.24")
    old = first.ok("GET", "/plugins/acme/vols")
    assert first.ok("GET", "/plugins") == [old]
    assert old.keys() == {"Id", "Name", "Tag", "Active", "Config", "Manifest"}
    assert (old["Name"], old["Tag"], old["Active"]) == ("acme/vols", "latest", False)
    assert old["Config"]["Env"] == ["FAIL=1", "FIXED=1"]
    assert old["Manifest"]["Interface"] == {"Types": interface["Types"], "Socket": "vols.sock"}


@pytest.mark.promise(
    "1.28/plugins.list.query.filters.capability",
    "1.28/plugins.list.query.filters.enabled",
    "1.25/plugins.enable.query.timeout",
    "1.25/plugins.disable.query.force",
    "1.25/plugins.remove.query.force",
)
def test_plugin_filters_and_states(api: Api) -> None:
    create(api, "acme/on")
    create(api, "acme/off")
    create(api, "acme/authz", Interface={"Types": ["docker.authz/1.0"], "Socket": "a.sock"})
    # duration: a parameter of the API
    assert api("POST", "/plugins/acme/on/enable", timeout=30).status == 200
    assert names(api, enabled=["true"]) == ["acme/on:latest"]
    assert names(api, enabled=["false"]) == ["acme/authz:latest", "acme/off:latest"]
    assert names(api, capability=["volumedriver"]) == ["acme/off:latest", "acme/on:latest"]
    assert names(api, capability=["authz"], enabled=["true"]) == []
    for wrong in ({"enabled": ["maybe"]}, {"colour": ["red"]}):
        assert api("GET", "/plugins", filters=wrong).status == 400

    api.ok("POST", "/volumes/create", {"Name": "used", "Driver": "acme/on"})
    assert api("POST", "/plugins/acme/on/disable").status == 409
    assert api("POST", "/plugins/acme/on/disable", force=1).status == 200
    assert api("POST", "/plugins/acme/on/enable").status == 200
    assert api("DELETE", "/volumes/used").status == 204
    assert api("DELETE", "/plugins/acme/on").status == 500
    assert api("DELETE", "/plugins/acme/on", force=1).status == 200


def test_a_plugin_that_does_not_listen_in_time(api: Api) -> None:
    create(api, "acme/mute", Entrypoint=["/usr/bin/sleep", "99"])
    began = time.monotonic()
    refused = api("POST", "/plugins/acme/mute/enable", timeout=1)
    assert refused.status == 500
    assert "does not listen on vols.sock after 1 s" in refused.message
    assert time.monotonic() - began < 20
    assert api("POST", "/plugins/acme/mute/enable", timeout=-1).status == 400
    assert names(api, enabled=["true"]) == []


@pytest.mark.promise(
    "1.25/plugins.privileges.get", "1.25/plugins.pull.query.remote", "1.25/plugins.pull.body", "1.25/plugins.push.post"
)
@pytest.mark.usefixtures("registry")
def test_granted_privileges_must_match_the_requested_ones_exactly(api: Api) -> None:
    publish(api, Network={"Type": "host"})
    asked = api.ok("GET", "/plugins/privileges", remote=NAME)
    assert {privilege["Name"] for privilege in asked} == {"network", "mount", "device", "capabilities"}
    assert api.ok("GET", "/plugins") == []

    def pull(granted: Any) -> Any:
        return api("POST", "/plugins/pull", granted, remote=NAME, name="mine")

    more = {"Name": "host pid namespace", "Description": "", "Value": ["true"]}
    other = [{**asked[0], "Value": ["none"]}, *asked[1:]]
    for granted in (None, [], asked[1:], asked[:-1], [*asked, more], [*asked, asked[0]], [more, *asked[1:]], other):
        refused = pull(granted)
        assert refused.status == 400, granted
        assert "incorrect privileges" in refused.message, granted
        assert api.ok("GET", "/plugins") == []
    assert "not granted: network [host]" in pull(asked[1:]).message

    done = pull(asked[::-1])
    said = [json.loads(line) for line in done.body.splitlines()]
    assert (done.status, said[0]["status"]) == (200, "Pulling from acme/vols")
    assert not any("error" in message for message in said)
    plugin = api.ok("GET", "/plugins/mine/json")
    assert (plugin["Name"], plugin["PluginReference"], plugin["Enabled"]) == ("mine:latest", FULL, False)
    assert pull(asked).status == 409
    assert api("POST", "/plugins/pull", asked).status == 400

    first = api.at("1.24")("POST", "/plugins/pull", name=NAME)  # asks nobody, and tells
    assert (first.status, first.value) == (200, asked)


@pytest.mark.promise("1.26/plugins.upgrade.post")
@pytest.mark.usefixtures("registry")
def test_an_upgrade_keeps_settings_and_data(api: Api) -> None:
    publish(api, f"{NAME}:2", Description="the second")
    create(api, "mine")
    assert api("POST", "/plugins/mine/set", ["args=unused"]).status == 204
    assert api("POST", "/plugins/mine/enable").status == 200
    api.ok("POST", "/volumes/create", {"Name": "kept", "Driver": "mine"})
    api.output("sh", "-c", "echo x >/v/f", host={"Binds": ["kept:/v"]})
    asked = api.ok("GET", "/plugins/privileges", remote=f"{NAME}:2")

    def upgrade(granted: Any, name: str = "mine") -> Any:
        return api("POST", f"/plugins/{name}/upgrade", granted, remote=f"{NAME}:2")

    running = upgrade(asked)
    assert running.status == 409
    assert "must be disabled before upgrading" in running.message
    assert api("POST", "/plugins/mine/disable", force=1).status == 200
    before = api.ok("GET", "/plugins/mine/json")
    assert upgrade(asked[1:]).status == 400
    assert upgrade(asked, "nosuch").status == 404
    assert api.ok("GET", "/plugins/mine/json") == before

    written = api.path.parent / "lib/plugins/installed" / before["Id"] / "upper/of-the-first"
    written.write_text("")
    done = upgrade(asked)
    assert done.status == 200
    assert b"errorDetail" not in done.body
    after = api.ok("GET", "/plugins/mine/json")
    assert (after["Id"], after["Name"], after["Settings"]) == (before["Id"], before["Name"], before["Settings"])
    assert (after["Config"]["Description"], after["PluginReference"]) == ("the second", f"{NAME}:2")
    assert api("POST", "/plugins/mine/enable").status == 200
    assert api.output("cat", "/v/f", host={"Binds": ["kept:/v"]}) == "x\n"
    assert not written.exists()  # it belongs to a root that is no more


@pytest.mark.usefixtures("registry")
def test_the_docker_cli_manages_plugins(api: Api, tmp_path: Path) -> None:
    cli = Cli(api, tmp_path)
    since = str(time.time())
    source = tmp_path / "source"
    (source / "rootfs").mkdir(parents=True)
    (source / "config.json").write_text(json.dumps(config()))
    program_file = Path(__file__).parents[2] / "volume_plugin.py"
    (source / "rootfs/plugin.py").write_bytes(program_file.read_bytes())
    cli("plugin", "create", NAME, str(source))
    assert "digest: sha256:" in cli("plugin", "push", NAME)
    cli("plugin", "rm", NAME)

    cli("plugin", "install", "--grant-all-permissions", "--alias", "vols", NAME, "FAIL=")
    assert cli("plugin", "ls", "--format", "{{.Name}} {{.Enabled}}") == "vols:latest true\n"
    assert cli("plugin", "ls", "-q", "--filter", "enabled=false", "--filter", "capability=volumedriver") == ""
    cli("volume", "create", "-d", "vols", "data")
    assert cli("run", "--rm", "-v", "data:/v", "busybox", "sh", "-c", "echo x >/v/f; cat /v/f") == "x\n"
    cli("volume", "rm", "data")
    cli("plugin", "disable", "vols")
    cli("plugin", "set", "vols", "FAIL=")
    cli("plugin", "upgrade", "--grant-all-permissions", "vols")
    cli("plugin", "enable", "--timeout", "20", "vols")
    assert cli("plugin", "inspect", "-f", "{{.PluginReference}} {{.Enabled}}", "vols") == f"{FULL} true\n"
    cli("plugin", "rm", "-f", "vols")
    events = api("GET", "/events", since=since, until=str(time.time()), filters={"type": ["plugin"]}).body
    told = [json.loads(line)["Action"] for line in events.splitlines()]
    assert told == ["create", "push", "remove", "pull", "enable", "disable", "pull", "enable", "remove"]


def test_a_log_driver_plugin(api: Api, tmp_path: Path) -> None:
    cli = Cli(api, tmp_path)
    assert api("POST", "/plugins/create", archive(LOG_PROGRAM, Interface=LOG_DRIVER), name="acme/logs").status == 204
    refused = cli.run_with_stderr("run", "--log-driver", "acme/logs", "busybox", "true")
    assert refused[0] == 125
    assert "plugin acme/logs:latest is disabled" in refused[1]
    cli("plugin", "enable", "acme/logs")
    home = api.path.parent / "lib/plugins/installed" / api.ok("GET", "/plugins/acme/logs/json")["Id"]

    refused = cli.run_with_stderr("run", "--log-driver", "acme/logs", "--log-opt", "refuse=1", "busybox", "true")
    words = "failed to initialize logging driver: error creating logger: refuse is no option of mine"
    assert refused[0] == 125
    assert words in refused[1]
    cli(
        "run",
        "-d",
        "--name",
        "talks",
        "--log-driver",
        "acme/logs",
        "busybox",
        "sh",
        "-c",
        "echo a; echo b >&2; exec sleep 99",
    )
    lines = home / "propagated-mount/lines.log"
    until(lambda: lines.exists() and len(lines.read_text().splitlines()) == 2, what="the lines to arrive")
    assert sorted(lines.read_text().splitlines()) == ["/talks stderr b", "/talks stdout a"]
    assert cli("logs", "talks") == "a\n"
    in_use = cli.run_with_stderr("plugin", "disable", "acme/logs")
    assert in_use[0] == 1
    assert "in use by containers - [talks]" in in_use[1]
    cli("rm", "-f", "talks")
    assert "StopLogging" in (home / "propagated-mount/calls.log").read_text().splitlines()[-1]
    assert list((home / "logging").iterdir()) == []
    cli("plugin", "disable", "acme/logs")
