"""The phases of a node's life in swarms, and the next action for the node's manager. Pure.

`membership` reports the events of the first table, `node` the events of the second, and both carry out the responses.
"""

import enum
from collections.abc import Mapping

from api.errors import NotInSwarm
from api.server.backends import ALREADY_IN_SWARM

NOT_IN_SWARM = "This node is not part of a swarm"


# --- the node's membership ----------------------------------------------------------------------------------------


class Phase(enum.Enum):
    """Of a node's membership."""

    INACTIVE = "outside"
    JOINING = "entering"
    """`init` or `join` is under way. A failure or a crash leaves nothing."""
    ENTERED = "entered"
    """`init` or `join` has succeeded since the daemon's start. Users see a pending node until the managers answer."""
    RESTARTING = "returning"
    """The files are whole, and the member starts again."""
    ACTIVE = "active"
    """Back after a restart, or after a new beginning with `--force-new-cluster`."""
    ERROR = "stranded"
    """The files are whole, but the member did not start again."""
    LOCKED = "locked"
    """The files wait for `docker swarm unlock`."""
    LOST = "lost"
    """Files are missing or damaged. The node waits for the files, or for `docker swarm leave --force`."""


class Event(enum.Enum):
    """In the life of a membership."""

    ENTER = "enter"
    """A user founds or joins a swarm."""
    RETURN = "return"
    """The member of the files starts again."""
    FILES_LOCKED = "files locked"
    FILES_LOST = "files lost"
    STARTED = "started"
    FAILED = "failed"
    """The member did not start."""
    FORCED_NEW_CLUSTER = "begun anew"
    """The node is the only manager now, by `--force-new-cluster`."""
    LEAVE = "leave"


_OF_A_MEMBER = {Event.FORCED_NEW_CLUSTER: Phase.ACTIVE, Event.RETURN: Phase.RESTARTING, Event.LEAVE: Phase.INACTIVE}
_NEXT: Mapping[Phase, Mapping[Event, Phase]] = {
    Phase.INACTIVE: {
        Event.ENTER: Phase.JOINING,
        Event.RETURN: Phase.RESTARTING,
        Event.FILES_LOCKED: Phase.LOCKED,
        Event.FILES_LOST: Phase.LOST,
    },
    Phase.JOINING: {Event.STARTED: Phase.ENTERED, Event.FAILED: Phase.INACTIVE},
    Phase.ENTERED: _OF_A_MEMBER,
    Phase.RESTARTING: {Event.STARTED: Phase.ACTIVE, Event.FAILED: Phase.ERROR, **_OF_A_MEMBER},
    Phase.ACTIVE: _OF_A_MEMBER,
    Phase.ERROR: _OF_A_MEMBER,
    Phase.LOCKED: {Event.RETURN: Phase.RESTARTING, Event.FILES_LOST: Phase.LOST, Event.LEAVE: Phase.INACTIVE},
    Phase.LOST: {Event.LEAVE: Phase.INACTIVE},
}
_REFUSALS = {Event.ENTER: ALREADY_IN_SWARM, Event.LEAVE: NOT_IN_SWARM}
_LOCKED_IN_SWARM = (
    'This node is already part of a swarm, which is locked. Use "docker swarm unlock" to unlock it first.'
)
"""Clients look for the first words. Docker's advice to leave would discard the swarm on its last manager."""
_SHOWN = {
    Phase.INACTIVE: "inactive",
    Phase.JOINING: "pending",
    Phase.ENTERED: "active",
    Phase.RESTARTING: "pending",
    Phase.ACTIVE: "active",
    Phase.ERROR: "error",
    Phase.LOCKED: "locked",
    Phase.LOST: "error",
}


def next_phase(phase: Phase, event: Event) -> Phase:
    """The phase after an event. Raises NotInSwarm for a request that does not fit the phase.

    A start's outcome may come after the user has left the swarm: the phase stays.
    """
    if event is Event.ENTER and phase is Phase.LOCKED:
        raise NotInSwarm(_LOCKED_IN_SWARM)
    if event in _REFUSALS and event not in _NEXT[phase]:
        raise NotInSwarm(_REFUSALS[event])
    return _NEXT[phase].get(event, phase)


def to_local_node_state(phase: Phase, *, awaited: bool = False, lost_log: bool = False) -> str:
    """`LocalNodeState` in `docker info`.

    Args:
        awaited: the managers have not answered this node yet.
        lost_log: the node's manager does not run, for want of a usable log.
    """
    if phase is Phase.ENTERED and awaited:
        return "pending"
    if phase is Phase.ACTIVE and lost_log:
        return "error"
    return _SHOWN[phase]


# --- the node's manager -------------------------------------------------------------------------------------------


class RaftLog(enum.Enum):
    """For the next start of this node's manager."""

    USABLE = "usable"
    """Or absent: a new manager makes a log."""
    LET_GO = "let go"
    """Raft has removed the log's member: the log is of no use any more."""
    LOST = "lost"
    """Missing, damaged, or older than the member's votes."""
    ASIDE = "aside"
    """Lost, and renamed: a new manager joins as a new member."""

    @property
    def lost(self) -> bool:
        return self in (RaftLog.LOST, RaftLog.ASIDE)


class RoleEvent(enum.Enum):
    """For a change of the node's manager."""

    PROMOTED = "promoted"
    """The new certificate is a manager's, and no manager runs."""
    RETRY = "retry"
    """The certificate is still a manager's, and still no manager runs."""
    DEMOTED = "demoted"
    """The new certificate is a worker's."""


class Action(enum.Enum):
    START = "start"
    LAY_LOG_ASIDE = "lay log aside"
    REMOVE_LOG = "remove log"
    """End the manager, and take its log out of use: the log is set aside with its keys."""


_MANAGER: Mapping[RoleEvent, Mapping[RaftLog, tuple[Action, ...]]] = {
    RoleEvent.PROMOTED: {
        RaftLog.USABLE: (Action.START,),
        RaftLog.LET_GO: (Action.START,),
        RaftLog.LOST: (Action.LAY_LOG_ASIDE, Action.START),
        RaftLog.ASIDE: (Action.START,),
    },
    RoleEvent.RETRY: {
        RaftLog.USABLE: (Action.START,),
        RaftLog.LET_GO: (Action.REMOVE_LOG, Action.START),
        RaftLog.LOST: (Action.LAY_LOG_ASIDE, Action.START),
        RaftLog.ASIDE: (Action.START,),
    },
    RoleEvent.DEMOTED: dict.fromkeys(RaftLog, (Action.REMOVE_LOG,)),
}


def manager_steps(event: RoleEvent, log: RaftLog) -> tuple[Action, ...]:
    """The actions for an event, in order. The first failure ends the attempt; `RoleEvent.RETRY` follows."""
    return _MANAGER[event][log]


def must_rejoin(log: RaftLog, certified: str, wanted: str) -> bool:
    """Whether the node joins the managers as a new member, without a new certificate.

    The managers may want a manager back before the node has heard of a demotion: then no new certificate comes.

    Args:
        certified: the role in the node's certificate.
        wanted: the role in the managers' last message.
    """
    return log is not RaftLog.USABLE and certified == wanted == "manager"
