"""`shoal node remove`: moves a node's tasks and volumes away, and takes it out of the swarm. Its disk is unchanged."""

from __future__ import annotations

import argparse
import contextlib
from collections.abc import Iterator

from api.client.client import Client
from api.errors import Conflict
from api.types.swarm_views import NodeView
from api.types.system import SystemInfo
from cli import output
from cli.swarm.connection import connect
from cli.swarm.deploy.retry import retried
from cli.swarm.nodes import swarm
from cli.swarm.nodes.host import SOCKET, Host
from cli.swarm.nodes.state import SSH, State, address_of, is_healthy, is_manager, labels_of, name_of, ssh_of


def remove(given: argparse.Namespace) -> str:
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(connect(given, changes=True))
        state = retried(lambda: swarm.read(client))
        node = state.node(given.node)
        name, is_up = name_of(node), node.status.state == "ready"
        _check(state, node, client.get("/info", SystemInfo).swarm.node_id, force=given.force)
        host = stack.enter_context(Host(ssh_of(node))) if is_up else None
        if host is not None and host.daemon.get("/info", SystemInfo).swarm.node_id not in (node.id, ""):
            raise Conflict(f"{host.name} is not the node {name}. Correct its address: shoal node add USER@HOST")
        others = [each for each in state.nodes if each.id != node.id]
        guarded = [] if address_of(node) in ("", *map(address_of, others)) else swarm.with_firewalls(others)
        if not swarm.confirm(_plan(state, node, guarded), given):
            return "dry run: nothing was changed"
        if is_up:
            _drain(client, state, node, given)
        if is_manager(node) or node.spec["Role"] == "manager":
            swarm.update(client, node.id, Role="worker")
            swarm.wait(lambda: _not_demoted(client, node, host), given.timeout)
        if host is not None and host.daemon.get("/info", SystemInfo).swarm.node_id:
            host.daemon.request("POST", "/swarm/leave")
        swarm.change_firewalls(guarded, address_of(node), swarm.data_port(client), remove=True)
        client.request("DELETE", f"/nodes/{node.id}", force=True)
        if is_manager(node):
            output.warn(
                f"the Raft log on {name} (/var/lib/shoal/raft.db*) still holds the swarm's secrets and root key. "
                "Delete it before you give the host away: see docs/recovery.md"
            )
        return f"removed {name}. Its images and volumes are still on the host"


def _drain(client: Client, before: State, node: NodeView, given: argparse.Namespace) -> None:
    """Raises Conflict at the time limit, after giving the node its availability back."""
    output.note(f"{name_of(node)}: draining")
    swarm.update(client, node.id, Availability="drain")
    try:
        swarm.wait(lambda: _not_drained(swarm.read(client), before, node, force=given.force), given.timeout)
    except Conflict as error:
        swarm.update(client, node.id, Availability=(availability := node.spec["Availability"]))
        advice = "" if given.force else " --force does not wait for services."
        raise Conflict(
            f"{error.message}\n{name_of(node)} stays in the swarm, with the availability {availability}.{advice}"
        ) from None


def _check(state: State, node: NodeView, this_node: str, *, force: bool) -> None:
    name = name_of(node)
    if node.id == this_node:
        others = [each for each in state.nodes if is_manager(each) and is_healthy(each) and each.id != node.id]
        if not others:
            raise Conflict(f"{name} is the only working manager. To end the swarm, run docker swarm leave --force")
        address = labels_of(others[0]).get(SSH, name_of(others[0]))
        raise Conflict(f"this command uses {name}. Pass another manager: -H ssh://{address}{SOCKET}")
    if is_healthy(node):
        state.check_quorum(node)
    if (left := _data_left(state, node)) and not force:
        raise Conflict(
            f"{name} has data of {', '.join(left)}, which would not move. Use shoal volume move or failover first. "
            "With --force, these services may start with empty volumes"
        )


def _data_left(state: State, node: NodeView) -> list[str]:
    moved = state.data_on(node, "move") if node.status.state == "ready" else []
    return sorted({*state.data_on(node), *state.untied_data_on(node)} - {*moved})


def _plan(state: State, node: NodeView, guarded: list[NodeView]) -> Iterator[str]:
    name = name_of(node)
    if node.status.state == "ready":
        moved = state.data_on(node, "move")
        yield f"drain {name}" + f", and move the volumes of {', '.join(moved)}" * bool(moved)
        yield from (f"  {each}" for each in state.drain_warnings(node))
    if left := _data_left(state, node):
        yield f"leave the data of {', '.join(left)} behind"
    if is_manager(node):
        two_left = sum(map(is_manager, state.nodes)) == 3
        yield f"demote {name}" + "; a swarm with two managers needs both, so add a third one" * two_left
    if guarded:
        yield f"close the swarm's ports for {address_of(node)} on {', '.join(map(name_of, guarded))}"
    yield f"remove {name} from the swarm"


def _not_drained(now: State, before: State, node: NodeView, *, force: bool) -> Iterator[str]:
    if count := sum(each.node_id == node.id for each in now.tasks):
        yield f"{count} tasks to leave"
    yield from (f"the volumes of {each} to move" for each in now.data_on(node, "move"))
    if not force:
        yield from now.regressions(before)


def _not_demoted(client: Client, node: NodeView, host: Host | None) -> list[str]:
    on_host = host is not None and host.daemon.get("/info", SystemInfo).swarm.control_available
    return ["the demotion"] if on_host or is_manager(client.get(f"/nodes/{node.id}", NodeView)) else []
