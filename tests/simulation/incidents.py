"""Faults that operators cause: a disk rolled back, a node cloned, and a new group forced beside a live majority.

Each is outside Raft's model, so that no protocol survives all of its combinations with other faults. An incident
therefore strikes a healed group, under writes and with lost, duplicated and reordered messages, and with all invariants
checked.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from raft.core.membership import Remove
from raft.core.messages import Entry, Message, Stored
from raft.recovery import forced_change
from raft.transport.presence import Presence
from tests.simulation.checks import Checker, demand
from tests.simulation.member import Member
from tests.simulation.world import CALM

if TYPE_CHECKING:
    from tests.simulation.scenario import Scenario

NOISY = replace(CALM, loss=0.02, duplicate=0.05, latency_ms=5)


class Unchecked(Checker):
    """For a member outside the group: its history is its own."""

    def appended(self, member: Member, entries: tuple[Entry, ...]) -> None: ...

    def stepped(self, member: Member) -> None: ...

    def sent(self, member: Member, message: Message) -> None: ...

    def applied(self, member: Member, index: int, digest: bytes) -> None: ...

    def restored(self, member: Member, index: int, digest: bytes) -> None: ...


class Incident:
    """One incident, with a follower as its victim, in a group of at least three voters."""

    def __init__(self, scenario: Scenario) -> None:
        self.scenario, self.world, self.rng = scenario, scenario.world, scenario.rng
        self.world.faults = NOISY
        self.voters = [scenario.members[raft_id] for raft_id in sorted(self.leader().core.membership.voters)]
        self.victim = self.rng.choice([member for member in self.voters if member is not self.leader()])
        self.others = [member for member in self.voters if member is not self.victim]

    def leader(self) -> Member:
        found = self.world.run_until(self.world.now + 20_000, done=lambda: self.scenario.leader() is not None)
        leader = self.scenario.leader()
        demand(found and leader is not None, "the majority has no leader")
        assert leader is not None
        return leader

    def write(self, duration_ms: float) -> None:
        end = self.world.now + duration_ms
        while self.world.now < end:
            self.leader().propose(b"incident at %d" % self.world.now)
            self.world.run_until(self.world.now + 250)

    def outsider(self, stored: Stored, addr: str) -> Member:
        """Another host with the victim's id."""
        member = Member(self.victim.id, stored, self.world, Unchecked(), self.scenario.limits)
        member.addr, member.peers = addr, self.scenario.members
        return member

    def replace_victim(self) -> None:
        """As the daemon does: the old id is removed, and the node joins under a new one."""
        self.victim.crash()
        for _ in range(100):
            if self.victim.id in self.leader().core.log.history.at(self.leader().core.log.commit).removed:
                self.scenario.add(self.leader())
                return
            self.leader().change(Remove(raft_id=self.victim.id))
            self.write(250)
        demand(False, f"member {self.victim.id} could not be removed")


def disk_rolled_back(incident: Incident) -> None:
    """The victim finds out, or catches up under a new leader. It never counts as active without following."""
    victim = incident.victim
    old = victim.disk.stored
    incident.write(incident.rng.uniform(500, 3000))
    victim.crash()
    incident.write(incident.rng.uniform(250, 2000))
    victim.disk.stored = old
    if incident.rng.random() < 0.3:
        incident.leader().transfer(incident.rng.choice(incident.others).id)
    victim.start()
    target = incident.leader().core.log.last
    incident.write(5000)
    demand(victim.core.rolled_back or victim.applied >= target, "the rollback was neither detected nor repaired")
    if victim.core.rolled_back:
        leading = incident.leader().core.leading
        demand(leading is not None and victim.id not in leading.active(), "a rolled-back member counts as active")
        incident.replace_victim()


def node_cloned(incident: Incident) -> None:
    """A copy of the victim runs at another address. The leader stays, and the original keeps its place."""
    victim, leader = incident.victim, incident.leader()
    term = leader.core.term
    stored = victim.disk.stored
    for member in incident.others:
        member.presence = Presence()
    incident.write(incident.rng.uniform(500, 2000))
    clone = incident.outsider(stored, "clone")
    incident.write(10_000)
    unchanged = clone.core.log.last == stored.base_index + len(stored.entries)
    demand(unchanged and not clone.core.rolled_back, "the leader talked to the clone")
    demand(not victim.core.rolled_back, "the original was taken for a rolled-back member")
    demand(leader.core.leading is not None and leader.core.term == term, "the clone unseated the leader")
    clone.crash()
    for member in incident.others:
        member.presence = None
        member.routes.clear()


def forced_beside_majority(incident: Incident) -> None:
    """The victim forces a new group, from its log or from a backup. The others go on, also through their restarts."""
    victim, rng = incident.victim, incident.rng
    backup = victim.disk.stored
    incident.write(1000)
    victim.crash()
    stored = rng.choice([backup, victim.disk.stored])
    incident.write(1000)
    hard_state, entry = forced_change(stored, victim.id, "forced")
    forced = incident.outsider(
        msgspec.structs.replace(stored, hard_state=hard_state, entries=(*stored.entries, entry)), victim.addr
    )
    for member in incident.scenario.members.values():
        member.routes[victim.id] = forced
    for _ in range(3):
        incident.write(rng.uniform(0, 5000))
        restarted = rng.choice(incident.others)
        restarted.crash()
        incident.world.run_until(incident.world.now + rng.uniform(0, 5000))
        restarted.start()
    incident.write(1000)
    demand(not any(member.core.removed for member in incident.others), "the majority believed a forced removal")
    demand(forced.core.leading is not None, "the old group unseated the forced member")
    incident.replace_victim()
    forced.crash()


INCIDENTS: dict[str, Callable[[Incident], None]] = {
    "disk rolled back": disk_rolled_back,
    "node cloned": node_cloned,
    "forced new cluster beside a live majority": forced_beside_majority,
}
