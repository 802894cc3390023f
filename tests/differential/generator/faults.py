"""`python -m tests.differential.generator.faults [GROUP ...]`: requests with one fault and with two, on both engines.

Prints where one engine refuses what the other takes, and where they name another one of two faults. The words may
differ: `shoald` and dockerd are compared by the fault that each of them names. Unknown drivers are left out: dockerd
looks for them for many seconds.
"""

import json
import re
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import combinations
from typing import Any

from lab.unixhttp import ask
from tests.differential.engines import arena, latest
from tests.differential.run import Engine

Body = dict[str, Any]


@dataclass(frozen=True)
class Group:
    """Faults of one request. Each is what makes the good `body` impossible, or odd."""

    path: str
    body: Body
    faults: Mapping[str, Body]
    undo: str = ""
    """Where an object is removed that came to be, by its `Id` or `Name`."""


def _subnet(**settings: Any) -> Body:
    return {"IPAM": {"Config": [settings]}}


def _option(name: str, value: str) -> Body:
    return {"Options": {f"com.docker.network.{name}": value}}


TAKEN = (
    ("/networks/create", {"Name": "taken", "IPAM": {"Config": [{"Subnet": "10.77.0.0/24"}]}}),
    ("/volumes/create", {"Name": "taken", "DriverOpts": {"type": "tmpfs", "device": "tmpfs"}}),
    ("/containers/create?name=up", {"Image": "busybox", "Cmd": ["sleep", "100000"]}),
    ("/containers/up/start", None),
)
"""Made before all groups."""
GROUPS = {
    "network": Group(
        "/networks/create",
        {"Name": "probed"},
        {
            "no name": {"Name": ""},
            "predefined name": {"Name": "bridge"},
            "taken name": {"Name": "taken"},
            "driver of one network": {"Driver": "host"},
            "odd subnet": _subnet(Subnet="odd"),
            "subnet with host bits": _subnet(Subnet="10.88.0.1/24"),
            "taken subnet": _subnet(Subnet="10.77.0.0/25"),
            "gateway elsewhere": _subnet(Subnet="10.88.0.0/24", Gateway="10.99.0.1"),
            "gateway alone": _subnet(Gateway="10.99.0.1"),
            "no addresses": {"EnableIPv4": False},
            "scope of a swarm": {"Scope": "swarm"},
            "ingress": {"Ingress": True},
            "settings only": {"ConfigOnly": True},
            "settings of none": {"ConfigFrom": {"Network": "absent"}},
            "odd option": _option("bridge.enable_icc", "odd"),
            "long name of a link": _option("bridge.name", "far-too-long-for-a-link"),
        },
        undo="/networks/{Id}",
    ),
    "volume": Group(
        "/volumes/create",
        {"Name": "probed"},
        {
            "odd name": {"Name": "a/b"},
            "short name": {"Name": "a"},
            "taken name": {"Name": "taken"},
            "unknown option": {"DriverOpts": {"odd": "1"}},
            "type alone": {"DriverOpts": {"type": "nfs"}},
        },
        undo="/volumes/{Name}",
    ),
    "exec": Group(
        "/containers/up/exec",
        {"Cmd": ["true"]},
        {
            "no command": {"Cmd": []},
            "unknown user": {"User": "odd"},
            "odd keys": {"DetachKeys": "odd"},
        },
    ),
    "update": Group(
        "/containers/up/update",
        {},
        {
            "little memory": {"Memory": 5},
            "large reservation": {"MemoryReservation": 5},
            "short period": {"CpuPeriod": 5},
            "small quota": {"CpuQuota": 5},
            "missing processor": {"CpusetCpus": "5000"},
            "odd policy": {"RestartPolicy": {"Name": "odd"}},
            "count without failures": {"RestartPolicy": {"Name": "always", "MaximumRetryCount": 5}},
        },
    ),
}


def main(chosen: list[str]) -> int:
    differ = 0
    with arena("faults", latest()) as engines:
        for engine in engines:
            for path, body in TAKEN:
                _ask(engine, path, body)
        for name in chosen or GROUPS:
            for found in compare(GROUPS[name], engines):
                differ += 1
                print(f"{name}: {found}", flush=True)
    print(f"{differ} differ")
    return bool(differ)


def compare(group: Group, engines: tuple[Engine, Engine]) -> Iterator[str]:
    alone = {fault: [_refusal_message(group, engine, fault) for engine in engines] for fault in group.faults}
    for fault, (theirs, ours) in alone.items():
        if bool(theirs) != bool(ours):
            yield f"{fault}\n  dockerd: {theirs or 'taken'}\n  shoald:  {ours or 'taken'}"
    for pair in combinations(group.faults, 2):
        if set(group.faults[pair[0]]) & set(group.faults[pair[1]]):
            continue
        messages = [_refusal_message(group, engine, *pair) for engine in engines]
        named = [{fault for fault in pair if alone[fault][at] == text} or {text} for at, text in enumerate(messages)]
        if not named[0] & named[1]:
            yield f"{' and '.join(pair)}\n  dockerd: {messages[0] or 'taken'}\n  shoald:  {messages[1] or 'taken'}"


def _refusal_message(group: Group, engine: Engine, *faults: str) -> str:
    """Why the request is refused; empty if it is taken. What came to be is removed."""
    body = dict(group.body)
    for fault in faults:
        body |= group.faults[fault]
    status, value = _ask(engine, group.path, body)
    if status >= 400:
        return re.sub(r"[0-9a-f]{64}", "<id>", value["message"]).strip()
    if group.undo and value["Name" if "{Name}" in group.undo else "Id"] != "taken":
        ask(engine.socket, "DELETE", f"/v{engine.version}{group.undo.format(**value)}")
    return ""


def _ask(engine: Engine, path: str, body: Body | None) -> tuple[int, Any]:
    text = None if body is None else json.dumps(body)
    answer = ask(engine.socket, "POST", f"/v{engine.version}{path}", text, {"Content-Type": "application/json"})
    return answer.status, answer.value


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
