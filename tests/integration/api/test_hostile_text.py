"""Odd text in every field of every request: a response that blames the client, or one that took it as a value.

Never an error of the server's, a traceback (the daemon's log is looked at when it ends), or a file outside its folders.
"""

import contextlib
import json
import random
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec import inspect

from api.types.container import CreateBody, UpdateBody
from api.types.exec import ExecBody
from api.types.network import NetworkConnect, NetworkCreate
from api.types.volume import VolumeCreate
from lab import cgroups
from tests.integration.shoald import Api

pytestmark = [pytest.mark.api_version("1.44"), pytest.mark.root]
SEED = 20261218
ODD = (
    "../../../../odd-escape",
    "/../../odd-escape",
    "a\nb: c",
    "a\r\nx",
    "nul\0byte",
    "\x1b[2J",
    "%x%s%n%d",
    "a'b\"c`d$(e);f|g&h",
    "x" * 5000,
    "9" * 5000,
    "grüße-☃-\U0001f433",
    "\ud83d",
    "*",
    " ",
    "-",
    "a b",
    "{{.ID}}",
    "0",
    "-1",
)


@pytest.fixture(autouse=True, scope="module")
def _groups() -> Iterator[None]:
    """A cgroup that containers were put below stays when they go, as with dockerd: take those of the odd names away."""
    yield
    for hierarchy in cgroups.hierarchies():
        for name in ODD:
            with contextlib.suppress(OSError, ValueError):
                (hierarchy.mount / name).rmdir()


def texts(kind: inspect.Type, path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    """The way to every text in a type; `*` is a map's key, `[]` an item of a list."""
    match kind:
        case inspect.UnionType():
            for member_type in kind.types:
                yield from texts(member_type, path)
        case inspect.StructType():
            for field in kind.fields:
                yield from texts(field.type, (*path, field.encode_name))
        case inspect.DictType():
            yield (*path, "*")
            yield from texts(kind.value_type, (*path, "key"))
        case inspect.ListType():
            yield from texts(kind.item_type, (*path, "[]"))
        case inspect.StrType():
            yield path


def placed(path: tuple[str, ...], value: str) -> Any:
    """A body with `value` at the end of the way."""
    if not path:
        return value
    if path[0] == "*":
        return {value: {} if path[1:] else "1"}
    return [placed(path[1:], value)] if path[0] == "[]" else {path[0]: placed(path[1:], value)}


def merged(base: dict[str, Any], more: dict[str, Any]) -> dict[str, Any]:
    both = dict(base)
    for key, value in more.items():
        old = both.get(key)
        both[key] = merged(old, value) if isinstance(old, dict) and isinstance(value, dict) else value
    return both


def encoded(body: Any) -> bytes:
    return json.dumps(body).encode()


def cases(kind: type[msgspec.Struct], count: int) -> list[tuple[tuple[str, ...], str]]:
    """So many pairs of a field and a text, each field at least once."""
    chance = random.Random(SEED)
    ways = list(dict.fromkeys(texts(inspect.type_info(kind))))
    whole = [(way, odd) for way in ways for odd in ODD]
    first = [(way, chance.choice(ODD)) for way in ways]
    return first + chance.sample(whole, max(0, min(count - len(first), len(whole))))


def post(api: Api, path: str, body: Any, **query: str) -> Any:
    """The response; the server is never at fault."""
    answer = api("POST", path, encoded(body), headers={"Content-Type": "application/json"}, **query)
    assert answer.status < 500 or answer.status == 501, (path, str(body)[:300], answer.body[:400])
    return answer


def test_hostile_text_in_containers(api: Api) -> None:
    base = {"Image": "busybox", "Cmd": ["true"], "HostConfig": {}}
    for way, odd in cases(CreateBody, 300):
        if way in (("Image",), ("HostConfig", "Runtime")) or (way[-1] == "VolumeDriver" and odd == "0"):
            continue  # a volume driver that may be called so is given time to appear
        answer = post(api, "/containers/create", merged(base, placed(way, odd)))
        if answer.status == 201:
            post(api, f"/containers/{answer.value['Id']}/start", {})
            assert api("GET", f"/containers/{answer.value['Id']}/json").status == 200
            api.ok("DELETE", f"/containers/{answer.value['Id']}", force=1, v=1)
    assert api("GET", "/containers/json", all=1).status == 200
    assert not list(Path("/").glob("odd-escape*"))


def test_hostile_text_in_execs_and_updates(api: Api) -> None:
    container = api.run()
    for way, odd in cases(ExecBody, 60):
        answer = post(api, f"/containers/{container}/exec", merged({"Cmd": ["true"]}, placed(way, odd)))
        if answer.status == 201:
            post(api, f"/exec/{answer.value['Id']}/start", {"Detach": True})
            assert api("GET", f"/exec/{answer.value['Id']}/json").status == 200
    for way, odd in cases(UpdateBody, 60):
        post(api, f"/containers/{container}/update", placed(way, odd))


def test_hostile_text_in_networks_and_volumes(api: Api) -> None:
    container = api.run()
    for way, odd in cases(NetworkCreate, 200):
        answer = post(api, "/networks/create", merged({"Name": "odd"}, placed(way, odd)))
        if answer.status == 201:
            assert api("GET", f"/networks/{answer.value['Id']}").status == 200
            assert api("DELETE", f"/networks/{answer.value['Id']}").status == 204
    network = api.ok("POST", "/networks/create", {"Name": "plain"})["Id"]
    for way, odd in cases(NetworkConnect, 100):
        post(api, f"/networks/{network}/connect", merged({"Container": container}, placed(way, odd)))
        api("POST", f"/networks/{network}/disconnect", {"Container": container, "Force": True})
    for way, odd in cases(VolumeCreate, 100):
        if way == ("Driver",) and odd == "0":
            continue
        answer = post(api, "/volumes/create", merged({"Name": "odd"}, placed(way, odd)))
        if answer.status == 201:
            name = urllib.parse.quote(answer.value["Name"], safe="")
            assert api("DELETE", f"/volumes/{name}").status == 204


PATHS = (
    "GET /containers/{}/json",
    "GET /containers/{}/top",
    "POST /containers/{}/start",
    "POST /containers/{}/kill",
    "DELETE /containers/{}",
    "GET /images/{}/json",
    "GET /images/{}/history",
    "GET /images/{}/get",
    "POST /images/{}/tag",
    "DELETE /images/{}",
    "GET /networks/{}",
    "DELETE /networks/{}",
    "GET /volumes/{}",
    "DELETE /volumes/{}",
    "GET /exec/{}/json",
    "GET /plugins/{}/json",
    "POST /plugins/{}/enable",
    "DELETE /plugins/{}",
)
QUERIES = (
    "POST /containers/create?name=",
    "POST /containers/one/rename?name=",
    "POST /containers/one/kill?signal=",
    "POST /containers/one/stop?t=",
    "POST /containers/one/restart?t=",
    "POST /containers/one/resize?h=1&w=",
    "GET /containers/one/top?ps_args=",
    "GET /containers/one/logs?stdout=1&tail=",
    "GET /containers/one/logs?stdout=1&since=",
    "GET /containers/one/archive?path=",
    "HEAD /containers/one/archive?path=",
    "POST /commit?container=one&repo=",
    "POST /commit?container=one&repo=x&tag=",
    "POST /commit?container=one&author=",
    "POST /commit?container=one&changes=",
    "POST /images/busybox/tag?repo=",
    "POST /images/busybox/tag?repo=x&tag=",
    "GET /images/get?names=",
    "GET /images/json?filter=",
    "GET /containers/json?limit=",
    "GET /containers/json?since=",
    "GET /events?until=1&since=",
    "POST /containers/create?platform=",
    "POST /containers/one/wait?condition=",
    "POST /containers/one/stop?t=0&signal=",
    "GET /system/df?type=",
    "POST /build/cancel?id=",
    "POST /build/prune?keep-storage=",
)
FILTERS = {
    "/containers/json": ("name", "id", "label", "ancestor", "volume", "network", "status", "before", "exited"),
    "/images/json": ("label", "reference", "before", "since", "dangling"),
    "/networks": ("name", "id", "driver", "type", "label"),
    "/volumes": ("name", "driver", "dangling", "label"),
}
PRUNED = ("containers", "images", "networks", "volumes", "build")


def test_hostile_text_in_names_queries_and_filters(api: Api) -> None:
    api.run("one", "sh", "-c", "trap exit TERM; while :; do sleep 0.1; done")  # a time of -1 waits for ever
    quoted = [urllib.parse.quote(odd, errors="surrogatepass", safe="") for odd in ODD]
    requests = [template.replace("{}", odd) for template in PATHS for odd in quoted]
    requests += [template + odd for template in QUERIES for odd in quoted]
    for path, names in FILTERS.items():
        for name in names:
            requests += [f"GET {path}?filters={urllib.parse.quote(encoded({name: [odd]}).decode())}" for odd in ODD]
    for kind in PRUNED:
        for name in ("until", "label", "label!"):
            wanted = [json.dumps({name: [odd], "label": ["none"]}) for odd in ODD]
            requests += [f"POST /{kind}/prune?filters={urllib.parse.quote(text)}" for text in wanted]
    for text in requests:
        method, _, path = text.partition(" ")
        answer = api(method, path)
        assert answer.status < 500 or answer.status == 501, (text[:300], answer.body[:300])
