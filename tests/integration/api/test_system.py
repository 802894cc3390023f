"""What clients of API 1.25 to 1.44 ask of the engine itself, and what older ones see of the same."""

import json
import platform
import time
from typing import Any

import pytest

from api.wire.versions import DOCKER_RELEASE
from daemon import VERSION
from tests.integration.shoald import NEWEST, Api, running
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]


def read_events(api: Api, since: float, **filters: list[str]) -> list[dict[str, Any]]:
    """Events up to now."""
    answer = api("GET", "/events", since=f"{since:.9f}", until=f"{time.time():.9f}", filters=filters)
    assert answer.status == 200, answer.body
    return [json.loads(line) for line in answer.body.splitlines()]


@pytest.mark.promise("1.25/general.version-prefix", "1.25/general.headers.Api-Version", "1.28/general.headers.OSType")
def test_api_paths_and_response_headers(api: Api) -> None:
    assert "CDISpecDirs" in api.at("").ok("GET", "/info")  # as the newest version has it
    for version in ("1.44", "1.24", ""):
        for path in ("/version", "/nosuch"):
            headers = api.at(version)("GET", path).headers
            assert (headers["api-version"], headers["ostype"]) == (NEWEST, "linux")


@pytest.mark.promise("1.34/general.unsupported-version.text")
def test_a_too_new_api_version_is_refused(api: Api) -> None:
    refused = api.at("1.99")("GET", "/info")
    assert refused.message == f"client version 1.99 is too new. Maximum supported API version is {NEWEST}"


@pytest.mark.promise("1.39/misc.ping.headers.Builder-Version")
def test_ping_advertises_the_classic_builder(api: Api) -> None:
    """The classic one: buildx would ask for sessions."""
    assert api("GET", "/_ping").headers["builder-version"] == "1"


@pytest.mark.promise(
    *(f"1.25/misc.info.response.{name}" for name in ("SecurityOptions", "Isolation", "InitBinary", "RuncCommit")),
    "1.25/misc.info.response.ContainerdCommit", "1.25/misc.info.response.InitCommit",
    "1.30/misc.info.response.Plugins.Log", "1.32/misc.info.response.GenericResources",
    "1.39/misc.info.response.Warnings", "1.42/misc.info.response.KernelMemory", "1.44/misc.info.response.CDISpecDirs",
    *(f"1.41/misc.info.response.{name}" for name in ("ClusterStore", "ClusterAdvertise", "SystemStatus")),
    *(f"1.41/misc.info.response.{name}" for name in ("CgroupVersion", "OSVersion")),
)  # fmt: skip
def test_response_of_the_info_endpoint(api: Api) -> None:
    info, older, first = (api.at(version).ok("GET", "/info") for version in ("1.44", "1.40", "1.24"))
    assert (info["SecurityOptions"], first["SecurityOptions"]) == (["name=seccomp,profile=builtin"], ["seccomp"])
    assert (info["Isolation"], info["GenericResources"]) == ("", None)
    assert info["CDISpecDirs"] == ["/etc/cdi", "/var/run/cdi"]
    assert info["InitBinary"] in ("docker-init", "tini-static", "")
    assert info["RuncCommit"]["ID"] == info["RuncCommit"]["Expected"] != ""
    assert info["ContainerdCommit"].keys() == info["InitCommit"].keys() == {"ID", "Expected"}
    assert {"json-file", "local", "syslog"} <= set(info["Plugins"]["Log"])
    assert isinstance(info["Warnings"], list)
    assert info["CgroupVersion"] in ("1", "2")
    assert info["OSVersion"] == platform.freedesktop_os_release().get("VERSION_ID", "")
    gone = {"ClusterStore", "ClusterAdvertise", "SystemStatus", "KernelMemory"}
    assert not gone & info.keys()
    assert gone <= older.keys()
    assert not {"Isolation", "InitBinary", "RuncCommit", "GenericResources", "CgroupVersion", "Warnings"} & first.keys()
    assert "Log" not in first["Plugins"]


@pytest.mark.promise("1.41/misc.info.response.DefaultAddressPools", "1.39/misc.info.response.Warnings")
def test_info_reports_the_daemons_settings() -> None:
    flags = ("--default-address-pool", "base=10.201.0.0/16,size=24", "-H", "tcp://0.0.0.0:2399")
    with running(*flags) as api:
        info = api.at("1.44").ok("GET", "/info")
        assert info["DefaultAddressPools"] == [{"Base": "10.201.0.0/16", "Size": 24}]
        assert any("without encryption" in warning for warning in info["Warnings"])
        api.ok("POST", "/networks/create", {"Name": "own"})
        assert api.ok("GET", "/networks/own")["IPAM"]["Config"][0]["Subnet"].startswith("10.201.")


@pytest.mark.promise(
    "1.25/misc.version.response.MinAPIVersion", "1.35/misc.version.response.Components",
    "1.35/misc.version.response.Platform", "1.35/misc.version.response.Platform.Name",
)  # fmt: skip
def test_response_of_the_version_endpoint(api: Api) -> None:
    found = api.ok("GET", "/version")
    engine, runtime, shoal = found["Components"]
    info = api.ok("GET", "/info")
    assert found["Version"] == info["ServerVersion"] == DOCKER_RELEASE
    assert shoal["Version"] == info["ShoalVersion"] == VERSION
    assert (shoal["Name"], info["ProductLicense"]) == ("Shoal", f"Shoal {VERSION}")
    for earlier in (api.at("1.24"), api.at("")):
        assert earlier.ok("GET", "/version")["Version"] == earlier.ok("GET", "/info")["ServerVersion"] == VERSION
    assert (found["MinAPIVersion"], found["Platform"]) == ("1.24", {"Name": "Shoal"})
    assert (engine["Name"], engine["Version"]) == ("Engine", found["Version"])
    assert engine["Details"]["ApiVersion"] == found["ApiVersion"] == NEWEST
    assert all(found[name] == text for name, text in engine["Details"].items() if name != "Experimental")
    assert runtime["Version"] != ""
    assert not {"MinAPIVersion", "Platform", "Components"} & api.at("1.24").ok("GET", "/version").keys()


@pytest.mark.promise(
    "1.30/misc.events.response.scope", "1.30/misc.events.query.filters.scope",
    "1.36/misc.events.response.events.container.exec_die", "1.41/misc.events.response.events.image.prune",
    "1.41/misc.events.response.events.builder.prune",
)  # fmt: skip
def test_response_of_the_events_endpoint(api: Api) -> None:
    began = time.time()
    container = api.run("web")
    assert api.exec(container, "sh", "-c", "exit 3")[0] == 3
    (died,) = until(lambda: read_events(api, began, event=["exec_die"]) or None, what="the end of the command")
    attributes = died["Actor"]["Attributes"]
    assert (died["Actor"]["ID"], attributes["exitCode"], len(attributes["execID"])) == (container, "3", 64)
    api.ok("POST", "/images/prune", filters={"until": ["2001-01-01"]})
    api.ok("POST", "/build/prune", filters={"id": ["nosuch"]})
    assert [event["Type"] for event in read_events(api, began, event=["prune"])] == ["image", "builder"]
    everything = read_events(api, began)
    assert {event["scope"] for event in everything} == {"local"}
    assert read_events(api, began, scope=["local"]) == everything
    assert read_events(api, began, scope=["swarm"]) == []
    assert read_events(api, began, status=["start"]) == everything  # an unknown filter
    assert not any("scope" in event for event in read_events(api.at("1.24"), began))


@pytest.mark.promise("1.39/misc.auth.status.401")
def test_login_with_a_wrong_password(api: Api) -> None:
    page = "mkdir -p /w/v2 && echo {} >/w/v2/index.html && echo /:user:secret >/conf"
    serve = f"{page} && exec httpd -f -p 127.0.0.1:5099 -h /w -c /conf"
    api.run("", "sh", "-c", serve, host={"NetworkMode": "host"})

    def status(password: str) -> int:
        login = {"username": "user", "password": password, "serveraddress": "127.0.0.1:5099"}
        return api("POST", "/auth", login).status

    until(lambda: status("secret") == 200, what="the registry to take the password")
    assert status("wrong") == 401
