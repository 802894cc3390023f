"""Plays a sequence on one engine, and compares what two engines made of it."""

import contextlib
import json
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import quote

from lab.dockerd import load
from lab.lab import running
from lab.state import Engine as Kind
from lab.unixhttp import Answer, ask
from lab.wait import until
from tests.differential import compare
from tests.differential.compare import Difference, Outcome
from tests.differential.generator.references.accepted import ACCEPTED
from tests.differential.generator.references.draw import NODE, SURVEY, VERSION
from tests.differential.generator.references.spelling import filled, with_names, without_ids
from tests.differential.generator.sequence import Command
from tests.differential.images import archives

API = "1.51"
CLEAR_S = 60.0
LEAKED_S = 3.0
"""After a failed start, dockerd may never release the container's address on an overlay."""
_KEPT = {"bridge", "host", "none", "ingress", "docker_gwbridge"}


@contextlib.contextmanager
def swarm(name: str, kind: Kind) -> Iterator[Path]:
    """The socket of a new swarm of one node. It has no registry, and asks none."""
    with running(name, engine=kind, registry=False) as lab:
        load(lab.socket(NODE), archives()[0])
        lab.docker(NODE, "swarm", "init", "--advertise-addr", lab.host(NODE).address)
        yield lab.socket(NODE)


class Player:
    """Uses an engine that nobody else uses, and leaves it as it was."""

    def __init__(self, socket: Path) -> None:
        self._socket = socket
        self._is_dockerd = "Shoal" not in self._ask("GET", "/_ping").headers["server"]
        self._read_given()

    def _read_given(self) -> None:
        self._given = {("network", row["Name"]): row["Id"] for row in self._get("/networks") if row["Name"] in _KEPT}
        self._given["image", "busybox"] = self._get("/images/busybox/json")["Id"].removeprefix("sha256:")
        self._given["node", NODE] = self._get(f"/nodes/{NODE}")["ID"]
        self._ids = dict(self._given)

    def play(self, sequence: Sequence[Command]) -> list[Outcome]:
        """An outcome for each request."""
        self._ids = dict(self._given)
        try:
            return [self._step(request) for request in sequence]
        finally:
            self._clear()

    def _step(self, request: Command) -> Outcome:
        if request == SURVEY:
            return self._outcome(200, self._survey())
        method, path, body = (filled(text, self._ids) for text in request.filled({}))
        if VERSION in path:
            present = self._get(path.partition("/update")[0]).get("Version", {"Index": 1})
            path = path.replace(VERSION, str(present["Index"]))
        answer = self._ask(method, path, body)
        if answer.status >= 400:
            return Outcome(answer.status, "", without_ids(answer.message, self._names()))
        if answer.status == 201:
            name = path.partition("?name=")[2] or json.loads(body).get("Name", "")
            self._ids[path.split("/")[1].removesuffix("s"), name] = answer.value.get("Id") or answer.value["ID"]
        if method != "GET":
            return Outcome(answer.status, "", "")
        rows = answer.value if isinstance(answer.value, list) else [answer.value]
        return self._outcome(answer.status, sorted(map(_name_of, rows)))

    def _survey(self) -> dict[str, Any]:
        containers = (self._get(f"/containers/{row['Id']}/json") for row in self._get("/containers/json?all=1"))
        node = self._get(f"/nodes/{NODE}")["Spec"]
        return {
            "containers": {container["Name"][1:]: self._container(container) for container in containers},
            "services": {row["Spec"]["Name"]: self._service(row["Spec"]) for row in self._get("/services")},
            "secrets": sorted(map(_name_of, self._get("/secrets"))),
            "configs": sorted(map(_name_of, self._get("/configs"))),
            "node": [node["Role"], node["Availability"]],
        }

    def _container(self, container: dict[str, Any]) -> dict[str, Any]:
        """Before a container has joined a network, either engine may show the client's reference to it."""
        networks = container["NetworkSettings"]["Networks"]
        names = {ref: self._get(f"/networks/{ref}").get("Name", ref) for ref in networks}
        return {
            "running": container["State"]["Running"],
            "image": container["Image"],
            "networks": {names[ref]: _endpoint(endpoint) for ref, endpoint in networks.items()},
            "host": {field: container["HostConfig"].get(field) for field in ("PidMode", "VolumesFrom")},
        }

    def _service(self, spec: dict[str, Any]) -> dict[str, Any]:
        template, endpoint = spec["TaskTemplate"], spec.get("EndpointSpec") or {}
        aliases: dict[str, list[str]] = {}
        for attachment in template.get("Networks") or ():
            name = self._get(f"/networks/{attachment['Target']}?scope=swarm")["Name"]
            aliases.setdefault(name, []).extend(attachment.get("Aliases") or ())
        return {
            "aliases": aliases,
            "mounts": template["ContainerSpec"].get("Mounts"),
            "restart": (template.get("RestartPolicy") or {}).get("Condition"),
            "mode": endpoint.get("Mode"),
            "ports": endpoint.get("Ports"),
            "update": [(spec.get("UpdateConfig") or {}).get(field) for field in ("Order", "FailureAction")],
        }

    def _clear(self) -> None:
        for row in self._get("/containers/json?all=1"):
            self._ask("DELETE", f"/containers/{row['Id']}?force=1&v=1")
        for kinds in ("services", "secrets", "configs"):
            for row in self._get(f"/{kinds}"):
                self._ask("DELETE", f"/{kinds}/{row['ID']}")
        node = self._get(f"/nodes/{NODE}")
        if node["Spec"]["Availability"] != "active":
            active = json.dumps(node["Spec"] | {"Availability": "active"})
            self._ask("POST", f"/nodes/{node['ID']}/update?version={node['Version']['Index']}", active)
        # A swarm releases the addresses of removed containers in the background.
        deadline = time.monotonic() + (LEAKED_S if self._is_dockerd else CLEAR_S)
        while left := [row["Id"] for row in self._get("/networks") if row["Name"] not in _KEPT]:
            refused = [answer for full in left if (answer := self._ask("DELETE", f"/networks/{full}")).status >= 400]
            if refused and self._is_dockerd and time.monotonic() > deadline:
                self._form_swarm_again()
            elif refused:
                assert time.monotonic() < deadline, refused[0].message
                time.sleep(0.05)

    def _form_swarm_again(self) -> None:
        address = self._get("/info")["Swarm"]["NodeAddr"]
        self._ask("POST", "/swarm/leave?force=1")
        answer = self._ask("POST", "/swarm/init", json.dumps({"ListenAddr": address, "AdvertiseAddr": address}))
        assert answer.status == 200, answer.message
        until(lambda: "Description" in self._get(f"/nodes/{NODE}"), timeout_s=CLEAR_S, what="the new swarm's node")
        self._read_given()

    def _names(self) -> dict[str, str]:
        return {full: name for (_, name), full in self._ids.items()}

    def _outcome(self, status: int, value: Any) -> Outcome:
        return Outcome(status, without_ids(json.dumps(value), self._names()), "")

    def _get(self, path: str) -> Any:
        return self._ask("GET", path).value

    def _ask(self, method: str, path: str, body: str = "") -> Answer:
        headers = {"Content-Type": "application/json"} if body else {}
        return ask(self._socket, method, f"/v{API}{quote(path, safe='/?&=')}", body or None, headers)


def _name_of(row: dict[str, Any]) -> str:
    if "Description" in row:
        return str(row["Description"]["Hostname"])
    return str(row["Names"][0] if "Names" in row else row.get("Spec", row).get("Name"))


def _endpoint(endpoint: dict[str, Any]) -> dict[str, Any]:
    address = endpoint["IPAddress"] or (endpoint.get("IPAMConfig") or {}).get("IPv4Address", "")
    # Sequences ask for addresses above 100. The engines choose lower ones, each in its own way.
    is_requested = address.startswith("10.77.") and int(address.rpartition(".")[2]) > 100
    return {"aliases": sorted(endpoint.get("Aliases") or ()), "address": address if is_requested else ""}


def differences(sequence: Sequence[Command], ours: Sequence[Outcome], theirs: Sequence[Outcome]) -> list[Difference]:
    """What is not accepted, up to the first step after which the engines' states may differ."""
    names = map(_place_of, sequence)
    commands = tuple(" ".join(request.filled({})) for request in sequence)
    for count, (name, left, right) in enumerate(zip(names, ours, theirs, strict=True), 1):
        if left.code >= 400 and right.code >= 400:
            continue  # the other comparisons cover statuses and texts of errors
        if left.code != right.code:
            found = [Difference(f"{name}.status", f"{left.code} {left.err}", f"{right.code} {right.err}")]
        else:
            found = [replace(each, place=name + each.place[1:]) for each in compare.differences(0, left, right)]
        found = [replace(each, commands=commands[:count]) for each in found]
        entries = {each: next((entry for entry in ACCEPTED if entry.covers(each)), None) for each in found}
        if any(entry is not None and entry.ends for entry in entries.values()):
            break
        if new := [each for each, entry in entries.items() if entry is None]:
            return new
    return []


def _place_of(request: Command) -> str:
    """Such as `POST networks connect`, or `GET secrets name` for a list with that filter."""
    method, target = request.verb
    path, _, filters = target.partition("filters=")
    words = [word for word in path.partition("?")[0].split("/") if word.isalpha()]
    return " ".join((method, *words, *json.loads(filters or "{}")))


def by_name(sequence: Sequence[Command]) -> list[Command]:
    """The same sequence, with names in the requests that put containers on networks and take them off."""

    def respelled(request: Command) -> Command:
        method, path = request.verb
        if method != "POST" or not path.startswith(("/containers/", "/networks/")):
            return request
        flags = tuple(tuple(map(with_names, flag)) for flag in request.flags)
        return replace(request, verb=(method, with_names(path)), flags=flags)

    return list(map(respelled, sequence))


def play_both(sequence: Sequence[Command], dockerd: Player, shoald: Player) -> list[Difference]:
    """dockerd resolves a network's ID in some places only, and elsewhere fails or drops the settings. So shoald must do
    what dockerd does either with the names, or with the same spellings."""
    named = by_name(sequence)
    with ThreadPoolExecutor(2) as pool:
        theirs, ours = pool.map(Player.play, (dockerd, shoald), (named, sequence))
    found = differences(sequence, ours, theirs)
    if found and named != list(sequence) and not differences(sequence, ours, dockerd.play(sequence)):
        return []
    return found
