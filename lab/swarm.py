"""Joins a lab's hosts into one swarm with the docker CLI, as a user would."""

import contextlib
import os
from collections.abc import Sequence
from http.client import HTTPException
from typing import Any

from lab.lab import Lab
from lab.paths import LabError
from lab.unixhttp import ask
from lab.wait import DEADLINE_S, until


def form(lab: Lab, *, members: Sequence[str] = (), timeout_s: float = DEADLINE_S) -> None:
    """`swarm init` on the first of `members` (all hosts), `swarm join` on the rest; returns when all are Ready.

    SHOAL_LAB_HEARTBEAT, such as `20s`, replaces the engine's default period of heartbeats.
    """
    state = lab.state()
    names = list(members or state.hosts)
    first = names[0]
    leader_address = state.hosts[first].address
    init = ["swarm", "init", "--advertise-addr", leader_address]
    if heartbeat := os.environ.get("SHOAL_LAB_HEARTBEAT"):
        init += ["--dispatcher-heartbeat", heartbeat]
    lab.docker(first, *init, timeout_s=timeout_s)
    for name in names[1:]:
        host = state.hosts[name]
        token = lab.docker(first, "swarm", "join-token", "-q", host.role).strip()
        join = ("swarm", "join", "--token", token, "--advertise-addr", host.address, f"{leader_address}:2377")
        lab.docker(name, *join, timeout_s=timeout_s)
    wait_ready(lab, len(names), via=first, timeout_s=timeout_s)


def wait_ready(lab: Lab, count: int, *, via: str = "m1", timeout_s: float = DEADLINE_S) -> None:
    """Wait until the swarm has `count` nodes, all Ready, and one leader. LabError contains the last `node ls`."""

    def look() -> bool:
        with contextlib.suppress(LabError):  # no leader for the moment
            return all_ready(lab, via, count)
        return False

    try:
        until(look, timeout_s=timeout_s, what=f"{count} nodes to be Ready", interval_s=0.2)
    except LabError as error:
        raise LabError(f"{error}; last: {lab.docker(via, 'node', 'ls')}") from None


def nodes(lab: Lab, via: str) -> list[dict[str, str]]:
    """What `docker node ls` shows (ID, Hostname, Status, Availability, ManagerStatus), without the CLI: tests ask again
    and again. Raises LabError."""
    try:
        answer = ask(lab.socket(via), "GET", "/v1.24/nodes")
    except (OSError, HTTPException) as error:
        raise LabError(f"failed to list the nodes on {via}: {error!r}") from None
    if answer.status != 200:
        raise LabError(f"failed to list the nodes on {via}: {answer.message}")
    return [_row(node) for node in answer.value]


def _row(node: dict[str, Any]) -> dict[str, str]:
    manager = node.get("ManagerStatus") or {}
    return {
        "ID": node["ID"],
        "Hostname": node["Description"]["Hostname"],
        "Status": node["Status"]["State"].capitalize(),
        "Availability": node["Spec"]["Availability"].capitalize(),
        "ManagerStatus": "Leader" if manager.get("Leader") else manager.get("Reachability", "").capitalize(),
    }


def all_ready(lab: Lab, via: str, count: int) -> bool:
    """Whether the swarm has `count` nodes, all Ready, one leader, and no manager without a vote."""
    rows = nodes(lab, via)
    managers = [row["ManagerStatus"] for row in rows]
    ready = len(rows) == count and all(row["Status"] == "Ready" for row in rows)
    return ready and managers.count("Leader") == 1 and "Unknown" not in managers
