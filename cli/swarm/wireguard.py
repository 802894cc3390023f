"""`shoal wireguard`: encrypts all traffic of overlay networks between the nodes."""

from collections.abc import Collection, Sequence
from typing import Final

from api.client.client import Client
from api.errors import Conflict, InvalidArgument, ShoalError
from api.types.overview import Problem, ProblemEntry, flatten_problems
from api.types.swarm_views import NodeView
from api.types.wireguard import PORT, SUBNET, WireGuardChange, WireGuardStatus
from cli import output
from cli.parser import Parser
from cli.swarm.common.connection import connect
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries

PATH: Final = "/swarm/wireguard"
TIMEOUT_S: Final = 120
"""For each phase, so that a change that advances on slow hosts is not undone."""
POLL_S: Final = 0.3
PROBES_S: Final = 12.0
"""Until a node has found a path broken, and its next heartbeat has said so."""
CONFIRM_S: Final = 7.0
"""More than a heartbeat: a path may be silent for a moment while the nodes change their addresses."""


def main(words: Sequence[str]) -> str:
    parser = Parser("wireguard", "Show WireGuard between the nodes, or turn it on or off.", ["", "on", "off"])
    parser.add_argument("action", nargs="?", choices=["on", "off"], help="change the setting, and wait for all nodes")
    parser.add_argument("--port", type=int, default=0, help=f"with on: the UDP port (default {PORT})")
    parser.add_argument("--subnet", default="", help=f"with on: addresses in the tunnel (default {SUBNET})")
    parser.add_argument("--force", action="store_true", help="with off: also if nodes then lose their overlay networks")
    parser.add_argument("--json", action="store_true", help="print JSON")
    parser.add_target()
    args = parser.parse(words)
    if (args.port or args.subnet) and args.action != "on":
        raise InvalidArgument("--port and --subnet need the action on")
    with connect(args, changes=args.action is not None) as client:
        if args.action == "off" and not args.force:
            _turn_off_if_overlays_work(client)
        elif args.action is not None:
            apply_change(client, WireGuardChange(enabled=args.action == "on", subnet=args.subnet, port=args.port))
        status = status_of(client)
    return output.as_json(status) if args.json else _format_status(status)


def _turn_off_if_overlays_work(client: Client) -> None:
    """Hosts that were added with WireGuard may have no open port for VXLAN. Only the nodes' probes can tell, and only
    once they use that port. Raises Conflict after turning it on again."""
    before = status_of(client)
    _refuse_with_nat(before)
    if before.state == "off":
        _check_while_off(client)
        return
    # While it is turning off, an earlier command that did not end may have broken the paths.
    known = set() if before.state == "turning off" else set(_broken_paths(client))
    restoration = WireGuardChange(enabled=True, subnet=before.subnet, port=before.port)
    try:
        apply_change(client, WireGuardChange(enabled=False))
        faults = _lasting_faults(client, known) if len(before.nodes) > 1 else []
        if faults:
            apply_change(client, restoration)
    except KeyboardInterrupt:
        _restore_after_interruption(client, restoration)
        raise
    if faults:
        raise Conflict(
            "\n  ".join(["WireGuard is on again, because overlay networks did not work without it:", *faults])
        )


def _restore_after_interruption(client: Client, restoration: WireGuardChange) -> None:
    """One request is enough: the managers finish the change without this command."""
    try:
        call_with_retries(lambda: client.request("POST", PATH, restoration))
    except ShoalError, KeyboardInterrupt:
        command = f"shoal wireguard on --subnet {restoration.subnet} --port {restoration.port}"
        output.warn(f"interrupted: WireGuard may be off, and overlay networks may not work. To restore it: {command}")
    else:
        output.warn("interrupted before overlay networks were checked, so WireGuard is turning on again")


def _check_while_off(client: Client) -> None:
    """An earlier command may have been killed before its check. The swarm keeps no record of that, nor of its subnet
    and port, so this only reports. Raises Conflict."""
    if len(call_with_retries(lambda: client.get("/nodes", list[NodeView]))) < 2:
        return
    if faults := _lasting_faults(client, ()):
        summary = "WireGuard is off, but overlay networks do not work. Repair that, or run shoal wireguard on:"
        raise Conflict("\n  ".join([summary, *faults]))


def _lasting_faults(client: Client, known: Collection[str]) -> list[str]:
    """Waits for the nodes' probes. Describes the paths that stay broken, without those whose keys are `known`."""
    poll, first_seen = Poll(PROBES_S, POLL_S), dict[str, float]()
    while first_seen or not poll.expired:
        poll.pause()
        broken, now = _broken_paths(client), poll.elapsed_s
        first_seen = {key: first_seen.get(key, now) for key in broken if key not in known}
        if any(now - since > CONFIRM_S for since in first_seen.values()):
            return [
                output.make_printable(f"{broken[key].what}. Hint: {broken[key].hint}") for key in sorted(first_seen)
            ]
    return []


def _broken_paths(client: Client) -> dict[str, ProblemEntry]:
    problems = flatten_problems(call_with_retries(lambda: client.get("/swarm/troubles", list[Problem])))
    return {problem.key: problem for problem in problems if problem.key.startswith("overlay/")}


def _refuse_with_nat(status: WireGuardStatus) -> None:
    if behind := [output.make_printable(node.node) for node in status.nodes if node.behind_nat]:
        raise Conflict(
            f"without WireGuard, workers behind NAT lose their overlay networks: {', '.join(behind)}. "
            "Remove them first, or pass --force"
        )


def status_of(client: Client) -> WireGuardStatus:
    return call_with_retries(lambda: client.get(PATH, WireGuardStatus))


def apply_change(client: Client, change: WireGuardChange) -> None:
    """Waits for all nodes that are up. Raises Conflict if one fails, after undoing a change from `off`."""
    was_off = status_of(client).state == "off"
    nodes = call_with_retries(lambda: client.get("/nodes", list[NodeView]))
    were_up = {node.id for node in nodes if node.status.state == "ready"}
    call_with_retries(lambda: client.request("POST", PATH, change))
    poll, phases_seen = Poll(TIMEOUT_S, POLL_S), {""}
    while True:
        status = status_of(client)
        if status.phase not in phases_seen:
            phases_seen.add(status.phase)
            poll = Poll(TIMEOUT_S, POLL_S)
        failed = [f"{node.node}: {node.error}" for node in status.nodes if node.state == "failed" and change.enabled]
        if change.enabled and was_off:  # the change may be what has cut it off
            lost = [node.node for node in status.nodes if node.state == "down" and node.node_id in were_up]
            failed += [f"{name}: it went down during the change" for name in lost]
        if not failed and status.state == ("on" if change.enabled else "off"):
            for member in status.nodes:
                if member.state == "down":
                    output.warn(f"{member.node} is down, and follows when it returns")
            return
        if failed or poll.expired:
            break
        poll.pause()
    lines = failed or [f"{node.node} has not applied it" for node in status.nodes if node.state == "pending"]
    if was_off:
        apply_change(client, WireGuardChange(enabled=False))
    summary = "WireGuard stays off" if was_off else f"WireGuard is {status.state}, but not on all nodes"
    raise Conflict("\n  ".join([f"{summary}:", *map(output.make_printable, lines)]))


def _format_status(status: WireGuardStatus) -> str:
    if status.state == "off":
        return "WireGuard is off"
    relay = f"; {status.relay} relays for nodes behind NAT" if status.relay else ""
    rows = [
        (
            node.node,
            node.address,
            f"{node.endpoint} (NAT)" if node.behind_nat else node.endpoint,
            node.error or node.state,
        )
        for node in status.nodes
    ]
    table = output.format_table([("NODE", "ADDRESS", "ENDPOINT", "STATE"), *rows])
    return f"WireGuard is {status.state}: UDP port {status.port}{relay}\n{table}"
