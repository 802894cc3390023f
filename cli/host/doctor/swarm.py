"""The faults of a swarm, as seen by a node. Pure."""

from collections.abc import Iterator, Sequence

import msgspec

from api.types.debug import NodeCheck
from api.types.overview import WARNING, Problem, flatten_problems
from api.types.swarm_views import NodeView
from api.types.system import SwarmInfo
from base.hostsocket import DOCKER
from cli.host.doctor import datapath
from cli.host.doctor.findings import Finding, fault, ok, warning
from manager.spec.checks import HOST_CHECKS, check_of

SLOW_S = 0.5
"""To a manager and back; several such delays cause an election."""
BEHIND = 1000
"""Entries of the log."""
CLOCK_MS, CLOCK_BAD_MS = 1_000, 60_000
LATER = frozenset({"disk", "certificates", "raft", "labels", "mtu", "memory"})
"""Problems that harm nobody yet."""
FROM_DAEMON = frozenset({"disk", "volume-disk", "memory", "pids", "cpu", "slow-disk", "forwarding", "host"})
"""The daemon's checks of its host that this command does not repeat. Only the daemon knows who fills the disk."""


class Reached(msgspec.Struct, frozen=True):
    """A manager, and the time for a connection; None: unreachable, with the reason in `why`."""

    node_id: str
    addr: str
    took_s: float | None
    why: str = ""


class SwarmFacts(msgspec.Struct, frozen=True):
    swarm: SwarmInfo
    reached: Sequence[Reached]
    check: NodeCheck | None
    """None: the daemon is of an older release."""
    nodes: Sequence[NodeView]
    """Empty on workers."""
    problems: Sequence[Problem] | None
    """None: not known."""
    refused: str
    """The managers' reason for reporting neither of these two."""
    logs_set_aside: Sequence[str] = ()
    """Paths of Raft logs that this host no longer uses."""
    unkeyed: Sequence[str] = ()
    """Secrets and configs whose names an earlier release has made from their data alone."""


def diagnose(facts: SwarmFacts) -> Iterator[Finding]:
    swarm = facts.swarm
    for path in facts.logs_set_aside:
        yield warning(
            "raft",
            f"a Raft log was set aside, and still holds a swarm's secrets and root key: {path}",
            f"when you no longer need it: rm {path}*",
        )
    match swarm.local_node_state:
        case "inactive":
            yield ok("swarm", "this host is not part of a swarm")
            return
        case "locked":
            yield fault("swarm", "this manager is locked (autolock)", f"{DOCKER} swarm unlock")
            return
        case "active":
            if swarm.error:
                yield fault("swarm", swarm.error, "")
        case state:
            yield fault(
                "swarm",
                f"this node is not active in its swarm ({state}): {swarm.error or 'no manager has accepted it yet'}",
                "check below that its managers are reachable. A removed node must leave and join again",
            )
    names = {node.id: node.shown_name for node in facts.nodes}
    yield from _check_managers(facts, names)
    yield from _check_clocks(facts.check, names)
    if facts.check is not None and facts.check.network_lag:
        yield warning(
            "network",
            f"this node's networks are {facts.check.network_lag} Raft entries behind the managers",
            "run sudo shoal debug network-check to repair them and list any failures",
        )
    if facts.check is not None:
        if facts.check.wireguard_error:
            yield fault(
                "overlay", f"WireGuard does not work here: {facts.check.wireguard_error}", "see shoal wireguard"
            )
        yield from datapath.diagnose(facts.check.peers)
        for finding in facts.check.findings:
            if finding.check in FROM_DAEMON:
                yield warning(HOST_CHECKS[finding.check].about, finding.what, finding.hint)
    if facts.unkeyed:
        yield warning(
            "secrets",
            f"readers can test guesses of the data against these names: {', '.join(facts.unkeyed)}",
            "if one holds a password that can be guessed, change the password and run shoal deploy",
        )
    if facts.nodes:
        yield from _report_swarm_problems(facts)


def _check_managers(facts: SwarmFacts, names: dict[str, str]) -> Iterator[Finding]:
    views = {node.id: node.manager_status for node in facts.nodes if node.manager_status}
    mute = {node_id for node_id, status in views.items() if status.reachability == "unreachable"}
    if busy := _own_delay(facts):
        yield warning(
            "managers",
            f"this host is busy: {busy:.1f} s to connect to any manager",
            "check the CPU usage with top, and try again when the load is lower",
        )
    pending = _without_vote(facts.nodes)
    voters = [manager for manager in facts.reached if manager.node_id not in pending]
    count, silent = len(voters), [probe for probe in voters if probe.took_s is None or probe.node_id in mute]
    # The only manager needs no connection for its quorum.
    is_alone = bool(facts.nodes) and [manager.node_id for manager in voters] == [facts.swarm.node_id]
    for probe in facts.reached:
        name = f"manager {names.get(probe.node_id, probe.node_id)} at {probe.addr}"
        if probe.took_s is None and probe.node_id in pending:
            yield fault(
                "managers",
                f"{name} is unreachable, so its promotion is pending: {probe.why}",
                f"open that port, or run docker node demote {names[probe.node_id]}",
            )
        elif probe.took_s is None and probe.node_id == facts.swarm.node_id:
            yield fault(
                "managers",
                f"{name} is unreachable from its own host: {probe.why}",
                "check that this host has its advertised address, or that the address is forwarded to it, and that no "
                "firewall blocks that port",
            )
        elif probe.took_s is None:
            yield fault(
                "managers",
                f"{name} is unreachable: {probe.why}",
                "check that its shoald is running, and that no firewall blocks that port",
            )
        elif probe.node_id in mute:
            yield fault(
                "managers",
                f"{name} accepts connections, but does not respond to the leader",
                f"check {DOCKER} info there. Get a stack dump of its shoald with kill -USR1, then restart it",
            )
        elif probe.took_s > SLOW_S and not busy:
            yield warning(
                "managers",
                f"{name} is slow: {probe.took_s:.1f} s to connect",
                "managers need low latency: demote this one, and promote a closer node",
            )
    lost = count - len(silent) <= count // 2 and not is_alone
    if facts.refused or (lost and count):
        yield fault(
            "managers",
            f"the swarm cannot accept changes: {facts.refused or 'it has lost its quorum of managers'}",
            _quorum_hint(count, len(silent)),
        )
    elif count and count % 2 == 0:
        yield warning(
            "managers",
            f"{count} managers tolerate no more failures than {count - 1}",
            "use an odd number: docker node promote, docker node demote",
        )
    elif not silent:
        yield ok("managers", f"{count} of {count} are reachable")
    if facts.check is not None:
        for member in facts.check.managers:
            if member.heard and member.behind > BEHIND:
                yield warning(
                    "managers",
                    f"the manager at {member.addr} is {member.behind} Raft entries behind",
                    "check its disk latency and CPU load",
                )


def _without_vote(nodes: Sequence[NodeView]) -> set[str]:
    """The IDs of the nodes that do not count for the quorum. Empty if no manager's state is known."""
    voters = {node.id for node in nodes if node.manager_status and node.manager_status.reachability != "unknown"}
    return {node.id for node in nodes} - voters if voters else set()


def _quorum_hint(count: int, silent: int) -> str:
    """Forcing a new cluster is for lost managers only, and a host that is cut off can't tell that they are lost."""
    needed = count // 2 + 1
    if count - silent >= needed:
        return "most managers accept connections and may have a leader: run sudo shoal doctor on each of them"
    start = f"bring managers back, {needed} of {count} are needed"
    if silent >= needed:
        return (
            f"{start}. They may have a quorum without this host: run {DOCKER} node ls on theirs. If they are lost "
            'permanently, read "Forcing a new cluster" in the manual'
        )
    return f"{start}. Only if they are lost permanently: {DOCKER} swarm init --force-new-cluster on one that is left"


def _own_delay(facts: SwarmFacts) -> float:
    """The delay that this host itself adds to connections; 0 for a host that is quick enough.

    A host's connection to its own manager never leaves the host. A worker has none, but then all managers seem slow.
    """
    took = {probe.node_id: probe.took_s for probe in facts.reached if probe.took_s is not None}
    own = took.get(facts.swarm.node_id, min(took.values()) if len(took) > 1 else 0.0)
    return own if own > SLOW_S else 0.0


def _report_swarm_problems(facts: SwarmFacts) -> Iterator[Finding]:
    """What the managers find wrong. `_check_managers` has tried the managers itself."""
    if facts.problems is None:
        yield warning("tasks", "the running shoald is too old to report problems", "restart it to finish the upgrade")
        return
    problems = [problem for problem in flatten_problems(facts.problems) if problem.about != "managers"]
    problems = [
        problem for problem in problems if (problem.about, problem.id) != ("daemon", facts.swarm.node_id)
    ]  # `background.py`
    problems = [
        problem for problem in problems if problem.id != facts.swarm.node_id or check_of(problem) not in HOST_CHECKS
    ]
    for problem in problems:
        level = warning if problem.about in LATER or problem.severity == WARNING else fault
        yield level(problem.about, problem.what + (f": {problem.why}" if problem.why else ""), problem.hint)
    about = {problem.about for problem in problems}
    if "nodes" not in about:
        count = len(facts.nodes)
        yield ok("nodes", f"all {count} are ready" if count > 1 else "the only node is ready")
    if "tasks" not in about:
        yield ok("tasks", "all are running or starting")


def _check_clocks(check: NodeCheck | None, names: dict[str, str]) -> Iterator[Finding]:
    if check is None:
        return
    offsets = {names.get(node_id, node_id): ahead_ms for node_id, ahead_ms in check.clocks.items()}
    if not check.clocks and check.clock is not None:
        offsets["this host"] = check.clock.ahead_ms
    wrong = {name: ahead_ms for name, ahead_ms in offsets.items() if abs(ahead_ms) > CLOCK_MS}
    for name, ahead_ms in wrong.items():
        level = fault if abs(ahead_ms) > CLOCK_BAD_MS else warning
        side = "ahead of" if ahead_ms > 0 else "behind"
        yield level(
            "clocks",
            f"the clock of {name} is {abs(ahead_ms) / 1000:.1f} s {side} the leader's",
            "synchronize both with the same NTP servers (chrony, systemd-timesyncd)",
        )
    if offsets and not wrong:
        yield ok("clocks", f"within {max(map(abs, offsets.values())) / 1000:.2f} s of the leader's")
