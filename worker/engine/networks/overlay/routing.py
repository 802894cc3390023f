"""Which tasks get traffic from this node: the managers' state, corrected by this node's own probes. Pure."""

import enum
from collections.abc import Mapping

from msgspec.structs import replace

from api.types.dataplane import OverlayService, OverlayTask


class Reachability(enum.StrEnum):
    """The result of the probes to a node."""

    RESPONDS = "responds"
    SILENT = "silent"
    """It has responded before."""
    NO_CONTACT = "no-contact"
    """It has never responded."""


LOST = (Reachability.SILENT, Reachability.NO_CONTACT)


def choose_serving_tasks(service: OverlayService, nodes: Mapping[str, Reachability]) -> OverlayService:
    """The service with `serving` set for the tasks that get new connections: those most likely to work. A service that
    has backends never loses the last one.

    Args:
        nodes: by underlay address; without the nodes that have no verdict yet.
    """
    if not any(task.node_down or nodes.get(task.node) in LOST for task in service.tasks):
        return service
    # The kernel of a node that is down may respond while its tasks hang.
    responding = {task.id for task in service.tasks if task.node_down and nodes.get(task.node) is Reachability.RESPONDS}
    chosen = (
        {task.id for task in service.tasks if task.serving and nodes.get(task.node) not in LOST}
        or responding
        or {task.id for task in service.tasks if task.serving}
        or {task.id for task in service.tasks if task.node_down and task.node not in nodes}
    )

    def update_task(task: OverlayTask) -> OverlayTask:
        serving = task.id in chosen
        pending = not serving and (task.serving or task.pending or task.id in responding)
        standby = task.standby and nodes.get(task.node) not in LOST
        return (
            task
            if (task.serving, task.pending, task.standby) == (serving, pending, standby)
            else replace(task, serving=serving, pending=pending, standby=standby)
        )

    return replace(service, tasks=[update_task(task) for task in service.tasks])


def find_abandoned_tasks(service: OverlayService, nodes: Mapping[str, Reachability]) -> list[OverlayTask]:
    """The tasks whose open connections should end: both the managers and the probes have given them up, and clients can
    reconnect to another task. `service`: as from the managers."""
    gone = [task for task in service.tasks if task.lost and nodes.get(task.node) in LOST]
    return gone if gone and any(task.serving and nodes.get(task.node) not in LOST for task in service.tasks) else []
