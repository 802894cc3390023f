"""`shoal node remove`: moves a node's tasks and volumes away, and takes it out of the swarm. Its data stays."""

import argparse
import contextlib
import posixpath
from collections.abc import Collection, Iterator

from api.client.client import Client
from api.client.target import Target, resolve
from api.errors import Conflict, Unavailable
from api.types.labels import SSH
from api.types.swarm_views import NodeView
from api.types.system import SystemInfo
from base.hostsocket import DOCKER
from cli import output
from cli.consent import confirm
from cli.swarm.common import failover
from cli.swarm.common.connection import connect
from cli.swarm.common.retry import call_with_retries
from cli.swarm.nodes import contexts, quorum, swarm
from cli.swarm.nodes.host import SOCKET, Host
from cli.swarm.nodes.state import REPLICATED, State, address_of, is_healthy, is_manager, labels_of, name_of, ssh_of


def remove(args: argparse.Namespace) -> str:
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(connect(args, changes=True))
        state = call_with_retries(lambda: swarm.read(client))
        node = state.node(args.node)
        name, is_up = name_of(node), node.status.state == "ready"
        target, successor = resolve(args.host, args.context), None
        if _list_other_managers(state, node) and _needs_successor(client, target, node):
            successor = failover.choose_other_manager(target, node.id)
            client = stack.enter_context(successor.client)
        switches = successor is not None and contexts.names_node(target, node.id)
        _check_removable(state, node, client.get("/info", SystemInfo).swarm.node_id, force=args.force)
        quorum.check(state.nodes, [node], removes=True)
        host = _log_in(stack, node) if is_up else None
        if host is not None and host.daemon.get("/info", SystemInfo).swarm.node_id not in (node.id, ""):
            raise Conflict(f"{host.name} is not the node {name}. Correct its address: shoal node add USER@HOST")
        others = [other for other in state.nodes if other.id != node.id]
        guarded = [] if address_of(node) in ("", *map(address_of, others)) else swarm.with_firewalls(others)
        steps = list(_describe_removal_steps(state, node, guarded))
        if successor is not None and switches:
            steps.insert(0, f"switch the docker context {target.context} to {successor.manager.name}")
        if not confirm(steps, args):
            return "dry run: nothing was changed"
        if successor is not None and switches:  # first, so that the context works wherever this command is interrupted
            output.note(contexts.switch(target, successor))
        earlier_logs = _unused_logs(host) if host is not None else set()
        if is_up:
            _drain_node(client, state, node, args)
        _remove_from_swarm(client, node, host, guarded, args.timeout)
        if is_manager(node):
            contexts.follow_managers(client, args, f"may still name {name}")
        if host is not None:
            _delete_raft_logs(host, name, earlier_logs)
        elif is_manager(node):
            output.warn(
                f"{name} is down, so it keeps the swarm's secrets and root key. Before you give the host away, delete "
                "swarm/ and raft.db.unused-* in its data root, /var/lib/shoal by default"
            )
        return f"removed {name}. Its images and volumes are still on the host"


def _list_other_managers(state: State, node: NodeView) -> list[NodeView]:
    return [other for other in state.nodes if is_manager(other) and is_healthy(other) and other.id != node.id]


def _needs_successor(client: Client, target: Target, node: NodeView) -> bool:
    """Whether the context, or only this command, uses the node."""
    if not failover.has_managers(target):
        return False
    return contexts.names_node(target, node.id) or client.get("/info", SystemInfo).swarm.node_id == node.id


def undo_join(client: Client, node: NodeView, host: Host, guarded: list[NodeView], timeout_s: int) -> None:
    """For a node that has had no tasks. `guarded`: the nodes whose firewalls were opened for it."""
    earlier_logs = _unused_logs(host)
    _remove_from_swarm(client, node, host, guarded, timeout_s)
    _delete_raft_logs(host, name_of(node), earlier_logs)


def _remove_from_swarm(
    client: Client, node: NodeView, host: Host | None, guarded: list[NodeView], timeout_s: int
) -> None:
    if is_manager(node) or node.spec["Role"] == "manager":
        demote(client, node.id, host, timeout_s)
    if host is not None:
        swarm.wait(lambda: _leave_swarm(host), timeout_s)
    swarm.change_firewalls(guarded, address_of(node), swarm.data_port(client), remove=True)
    client.request("DELETE", f"/nodes/{node.id}", force=True)


def demote(client: Client, node_id: str, host: Host | None, timeout_s: int) -> None:
    swarm.update(client, node_id, Role="worker")
    swarm.wait(lambda: _pending_demotion_steps(client, node_id, host), timeout_s)


def _leave_swarm(host: Host) -> list[str]:
    """Returns what is missing. A demoted node refuses until it has a worker's certificate, with advice that is meant
    for a manager."""
    try:
        if host.daemon.get("/info", SystemInfo).swarm.node_id:
            host.daemon.request("POST", "/swarm/leave")
    except Unavailable as error:
        return ["the demotion" if "participating as a manager" in error.message else error.message]
    return []


def _log_in(stack: contextlib.ExitStack, node: NodeView) -> Host:
    try:
        return stack.enter_context(Host(ssh_of(node)))
    except Unavailable as error:
        name = name_of(node)
        raise Unavailable(
            f"{error.message}\nWithout SSH: docker node update --availability drain {name}, and once its tasks and "
            f"volumes have moved, docker node rm --force {name}"
        ) from None


def _unused_logs(host: Host) -> set[str]:
    """The paths of the Raft logs that its daemon has set aside, and of their keys."""
    data_root = host.daemon.get("/info", SystemInfo).docker_root_dir
    script = 'for path in "$1"/raft.db.unused-* "$1"/swarm/raft.db.unused-*; do [ ! -e "$path" ] || echo "$path"; done'
    return set(host.run(script, data_root, what="list old Raft logs").splitlines())


def _delete_raft_logs(host: Host, name: str, earlier: Collection[str]) -> None:
    """The remaining managers have all that this manager's log had. An earlier log may be of another swarm, and its
    only copy, so that one stays."""
    earlier_names = {posixpath.basename(path) for path in earlier}  # leaving the swarm has moved them
    present = _unused_logs(host)
    kept = sorted(path for path in present if posixpath.basename(path) in earlier_names)
    if own := sorted(present.difference(kept)):
        host.run('rm -f -- "$@"', *own, what="delete the Raft log")
        output.note(f"{name}: deleted its Raft log, with the swarm's secrets and root key")
    if kept:
        output.warn(
            f"{name} was a manager before, and these files may hold secrets and a root key. Delete them before you "
            f"give the host away: {', '.join(kept)}"
        )


def _drain_node(client: Client, before: State, node: NodeView, args: argparse.Namespace) -> None:
    """Raises Conflict at the time limit, after giving the node its availability back."""
    output.note(f"{name_of(node)}: draining")
    swarm.update(client, node.id, Availability="drain")
    try:
        swarm.wait(lambda: _pending_drain_steps(swarm.read(client), before, node, force=args.force), args.timeout)
    except Conflict as error:
        swarm.update(client, node.id, Availability=(availability := node.spec["Availability"]))
        advice = "" if args.force else " --force does not wait for services."
        raise Conflict(
            f"{error.message}\n{name_of(node)} stays in the swarm, with the availability {availability}.{advice}"
        ) from None


def _check_removable(state: State, node: NodeView, this_node: str, *, force: bool) -> None:
    name = name_of(node)
    if node.id == this_node:
        if not (others := _list_other_managers(state, node)):
            raise Conflict(
                f"{name} is the only working manager. To end the swarm, run there: {DOCKER} swarm leave --force"
            )
        address = labels_of(others[0]).get(SSH, name_of(others[0]))
        raise Conflict(f"this command uses {name}. Pass another manager: -H ssh://{address}{SOCKET}")
    if is_healthy(node):
        state.check_quorum(node)
    if (left := _data_left(state, node)) and not force:
        members = [service for service in left if service in state.data_on(node, REPLICATED)]
        reasons = []
        if single := [service for service in left if service not in members]:
            reasons.append(
                f"{name} has data of {', '.join(single)}, which would not move. First run "
                "shoal volume move SERVICE, or "
                "if the host is lost, shoal volume failover SERVICE or shoal volume restore --replace SERVICE. "
                "With --force, these services "
                "may start with empty volumes"
            )
        if members:
            reasons.append(
                f"no majority of the members of {', '.join(members)} serves without {name}. Bring the members back. "
                f"If {name} is lost for good, pass --force: shoal status then names the shoal volume adopt command "
                "that lets its member copy the data of a surviving one"
            )
        raise Conflict("\n".join(reasons))


def _data_left(state: State, node: NodeView) -> list[str]:
    moved = state.data_on(node, "move") if node.status.state == "ready" else []
    return sorted(
        {*state.data_on(node), *state.unprotected_data_on(node)} - {*moved, *state.find_replaceable_members(node)}
    )


def _describe_removal_steps(state: State, node: NodeView, guarded: list[NodeView]) -> Iterator[str]:
    name = name_of(node)
    if node.status.state == "ready":
        if moved := state.data_on(node, "move"):
            yield f"drain {name}, and move the volumes of {', '.join(moved)}"
        else:
            yield f"drain {name}"
        yield from (f"  {warning}" for warning in state.drain_warnings(node))
    if members := state.find_replaceable_members(node):
        yield f"start its members of {', '.join(members)} empty on other nodes, where they copy the data again"
    if left := _data_left(state, node):
        yield f"leave the data of {', '.join(left)} behind"
    if is_manager(node):
        if sum(map(is_manager, state.nodes)) == 3:
            yield f"demote {name}; a swarm with two managers needs both, so add a third one"
        else:
            yield f"demote {name}"
        if node.status.state == "ready":
            yield f"delete the Raft log of {name}, which has the swarm's secrets"
    if guarded:
        yield f"close the swarm's ports for {address_of(node)} on {', '.join(map(name_of, guarded))}"
    yield f"remove {name} from the swarm"


def _pending_drain_steps(now: State, before: State, node: NodeView, *, force: bool) -> Iterator[str]:
    if count := sum(task.node_id == node.id for task in now.tasks):
        yield f"{count} tasks to leave"
    yield from (f"the volumes of {service} to move" for service in now.data_on(node, "move"))
    if not force:
        # A member gets another node only after the removal.
        yield from now.find_regressions(before, before.find_replaceable_members(node))


def _pending_demotion_steps(client: Client, node_id: str, host: Host | None) -> list[str]:
    on_host = host is not None and host.daemon.get("/info", SystemInfo).swarm.control_available
    return ["the demotion"] if on_host or is_manager(client.get(f"/nodes/{node_id}", NodeView)) else []
