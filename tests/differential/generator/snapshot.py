"""What an engine has after a sequence, and what its containers see, as one JSON value; and how it is emptied again."""

import json
import re
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import quote

from api.wire.stdcopy import Deframer
from lab.dockerd import load
from lab.unixhttp import Answer, ask
from tests.differential import normalize
from tests.differential.compare import Outcome
from tests.differential.images import archives
from tests.differential.run import Engine

LOOK = (Path(__file__).parent / "probe.sh").read_text()
"""A script for containers."""
_NAMELESS = re.compile(r"[0-9a-f]{64}")
_PREDEFINED = {"bridge", "host", "none"}
_OF_ONE_RUN = ("name", "execDuration", "imageID")
"""Attributes of events. The image is one that a commit has just made."""
_END_TOLD_S = 5
"""How long to wait for the event of a container's end."""
_CHOSEN6 = re.compile(r"\bfd[0-9a-f]{2}:[0-9a-f:]+")
"""IPv6 addresses that an engine has chosen by itself."""
_CHOSEN_MAC = re.compile(r"(?<=link/ether )(?!92:d0:c6:)[0-9a-f:]{17}")
"""The same of MAC addresses; values.txt asks for the one that is left."""
_HOST_SIDE = re.compile(r"\b(sv[0-9a-f]{12}|veth[0-9a-f]{7})\b")
"""The host's end of a container's link, which `--network host` shows. Each start gives it a new name."""


def parse_look_output(text: str) -> dict[str, dict[str, Any]]:
    """The output of `LOOK` by topic and name; several lines of one name are a list."""
    topics: dict[str, dict[str, Any]] = {}
    text = text.replace("\r", "").replace(
        " tentative ", " "
    )  # for a second, the kernel looks for others with an address
    for line in _CHOSEN_MAC.sub("(chosen)", _CHOSEN6.sub("(chosen)", text)).splitlines():
        if line.startswith("== "):
            topic = topics[line[3:]] = {}  # of a log with several runs, the last one counts
        elif topics and not _HOST_SIDE.search(line):
            name, _, value = line.partition("\t")
            value = " ".join(value.split())
            topic[name] = value if name not in topic else [*_listed(topic[name]), value]
    return topics


def structure_outcome(outcome: Outcome) -> Outcome:
    """A step's outcome, with what `LOOK` told as JSON."""
    return (
        Outcome(outcome.code, json.dumps(parse_look_output(outcome.out)), outcome.err)
        if "== mounts" in outcome.out
        else outcome
    )


def events(found: list[dict[str, Any]]) -> dict[str, list[str]]:
    """Events by object and action; the time between them is of one run only."""
    by_key: dict[str, list[str]] = {}
    made = {event["Actor"]["ID"] for event in found if event["Action"] == "create"}
    for event in found:
        if event["Type"] == "container" and event["Action"] == "destroy" and event["Actor"]["ID"] not in made:
            continue  # dockerd takes back a container that could not be made; here it was none
        attributes = event["Actor"].get("Attributes") or {}
        name = _NAMELESS.sub("(unnamed)", attributes.get("name") or event["Actor"]["ID"])
        shown = " ".join(f"{key}={value}" for key, value in sorted(attributes.items()) if key not in _OF_ONE_RUN)
        same = by_key.setdefault(f"{event['Type']} {name} {event['Action']}", [])
        # A stop without a timeout sends SIGKILL, too: whether the program has ended before is chance.
        if not (same and event["Action"] == "kill" and attributes.get("signal") == "9"):
            same.append(shown)
    # Unnamed volumes are mounted as an engine's map happens to be walked.
    return {
        name: sorted(actions, key=normalize.text) if "(unnamed)" in name else actions
        for name, actions in by_key.items()
    }


def untold(found: list[dict[str, Any]], ended: Sequence[str]) -> list[str]:
    """The containers that have ended and whose last start has no end among the events."""
    last = {event["Actor"]["ID"]: event["Action"] for event in found if event["Action"] in ("start", "die")}
    return [container for container in ended if last.get(container) == "start"]


class Surveyor:
    """Looks at one engine that nobody else uses. It asks the API: that takes a tenth of a docker command's time."""

    def __init__(self, engine: Engine) -> None:
        """The engine has the images that every sequence starts with, and nothing else is kept."""
        self._engine = engine
        self._images = {name for name in self._names() if not name.startswith("sha256:")}

    def get(self, path: str) -> Any:
        answer = self._ask("GET", path)
        return answer.value if answer.status == 200 else {"status": answer.status}

    def look(self, container: str) -> str:
        """What `LOOK` tells of a running container, or why it can't be asked."""
        asked = {"AttachStdout": True, "Cmd": ["sh", "-c", LOOK]}
        made = self._ask("POST", f"/containers/{container}/exec", asked)
        if made.status != 201:
            return f"== refused\n{made.value['message']}"
        frames = self._ask("POST", f"/exec/{made.value['Id']}/start", {"Detach": False}).body
        log_text = b"".join(payload for _, payload in Deframer().receive_data(frames)).decode(errors="backslashreplace")
        return f"== refused\nruntime\t{log_text}" if log_text.startswith("OCI runtime") else log_text

    def survey(self, since: float) -> Outcome:
        """All objects, what running containers see, and the events since then."""
        rows = self.get("/containers/json?all=1")
        inspected = {row["Names"][0]: self.get(f"/containers/{row['Id']}/json") for row in rows}
        # A container with `--rm` may go between the list and the look.
        containers = {
            name: _in_small_letters(container) for name, container in inspected.items() if container != {"status": 404}
        }
        event_rows = self._events(
            since, [container["Id"] for container in containers.values() if container["State"]["Status"] == "exited"]
        )
        rows = self.get("/containers/json?all=1")  # for a moment after its end, dockerd lists a container as running
        found = {
            "events": events(event_rows),
            "rows": {row["Names"][0]: row | {"Ports": sorted(row["Ports"], key=_port)} for row in rows},
            "containers": containers,
            "networks": {
                row["Name"]: members_by_name(self.get(f"/networks/{row['Id']}")) for row in self.get("/networks")
            },
            "volumes": self._volumes(),
            "images": self._made_images(),
            "sees": {
                name: parse_look_output(self.look(container["Id"]))
                for name, container in containers.items()
                if container["State"]["Running"] and not container["State"]["Paused"]
            },
        }
        return Outcome(0, _CHOSEN6.sub("(chosen)", json.dumps(found)), "")

    def _events(self, since: float, ended: Sequence[str]) -> list[dict[str, Any]]:
        """All events so far. dockerd tells the end of a container after its state, and after the response to `wait`."""
        deadline = time.monotonic() + _END_TOLD_S
        while True:
            found = self._json_lines(since)
            if not untold(found, ended) or time.monotonic() > deadline:
                return found
            time.sleep(0.02)

    def _json_lines(self, since: float) -> list[dict[str, Any]]:
        path = f"/events?since={since:.9f}&until={time.time():.9f}"
        return [json.loads(line) for line in self._ask("GET", path).body.splitlines()]

    def made_in_vain(self, since: float) -> Outcome:
        """After a creation that failed: what became of volumes that were made since then, if no container was."""
        event_counts = Counter((event["Type"], event["Action"]) for event in self._json_lines(since))
        made = 0 if event_counts["container", "create"] else event_counts["volume", "create"]
        return Outcome(0, f"{made} made, {made - event_counts['volume', 'destroy']} left" if made else "", "")

    def counts_removed(self) -> bool:
        """Whether the engine counts a container that it no longer lists."""
        return bool(self.get("/info")["Containers"] != len(self.get("/containers/json?all=1")))

    def clear(self) -> Outcome:
        """Remove all containers with their volumes; tell what is left of both; then remove everything."""
        with ThreadPoolExecutor() as pool:  # most of the time nothing happens
            list(pool.map(self._remove, self.get("/containers/json?all=1")))
        stuck = {row["Names"][0]: row["State"] for row in self.get("/containers/json?all=1")}
        left = {"containers": stuck, "volumes": self._volumes()}
        for volume in self.get("/volumes")["Volumes"] or []:
            self._ask("DELETE", f"/volumes/{volume['Name']}?force=1")
        for row in self.get("/networks"):
            if row["Name"] not in _PREDEFINED:
                self._ask("DELETE", f"/networks/{row['Id']}")
        for name in self._names() - self._images:
            self._ask("DELETE", f"/images/{quote(name)}?force=1")
        if self._images - self._names():
            for tar in archives():
                load(self._engine.socket, tar)
        return Outcome(0, json.dumps(left), "")

    def _remove(self, row: dict[str, Any]) -> None:
        """One container of the list."""
        if row["State"] == "paused":
            self._ask("POST", f"/containers/{row['Id']}/unpause")
        self._ask("DELETE", f"/containers/{row['Id']}?force=1&v=1")

    def _made_images(self) -> dict[str, Any]:
        """Without what says when they were made."""
        made = {name: self.get(f"/images/{quote(name)}/json") for name in self._names() - self._images}
        return {
            name: _in_small_letters({key: resource[key] for key in ("Config", "Author", "Comment") if key in resource})
            for name, resource in made.items()
        }

    def _volumes(self) -> dict[str, Any]:
        rows = self.get("/volumes")["Volumes"] or []
        unnamed = [{key: row[key] for key in ("Driver", "Labels", "Options")} for row in rows if len(row["Name"]) == 64]
        return {row["Name"]: row for row in rows if len(row["Name"]) < 64} | {"unnamed": sorted(unnamed, key=str)}

    def _ask(self, method: str, path: str, body: Any = None) -> Answer:
        text, headers = (None, {}) if body is None else (json.dumps(body), {"Content-Type": "application/json"})
        return ask(self._engine.socket, method, f"/v{self._engine.version}{path}", text, headers)

    def _names(self) -> set[str]:
        return {name for row in self.get("/images/json") for name in row["RepoTags"] or [row["Id"]]}


def _port(found: dict[str, Any]) -> tuple[int, str, str]:
    return found["PrivatePort"], found["Type"], found.get("IP", "")


def members_by_name(network: dict[str, Any]) -> dict[str, Any]:
    """With its subnets in one order: that of IPv4 first."""
    subnets = sorted(network["IPAM"]["Config"] or [], key=lambda each: ":" in each.get("Subnet", ""))
    members = {container["Name"]: container for container in network["Containers"].values()}
    return network | {"Containers": members, "IPAM": network["IPAM"] | {"Config": subnets}}


def _in_small_letters(found: dict[str, Any]) -> dict[str, Any]:
    """A container or image. Protocols of exposed ports are kept by one engine as they were asked for."""
    if ports := (found["Config"] or {}).get("ExposedPorts"):
        found["Config"]["ExposedPorts"] = {port.lower(): value for port, value in ports.items()}
    return found


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]
