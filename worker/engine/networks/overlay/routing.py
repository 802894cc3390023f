"""Which tasks get traffic from this node: the managers' state, corrected by this node's own probes. Pure."""

from __future__ import annotations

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
    """It has never responded. The probes themselves may be at fault, so the managers' state applies."""


def routed(service: OverlayService, nodes: Mapping[str, Reachability]) -> OverlayService:
    """The service with `serving` set for the tasks that get new connections. A service that has backends never loses
    the last one.

    Args:
        nodes: by underlay address; without the nodes that have no verdict yet.
    """
    if not any(task.node_down or nodes.get(task.node) is Reachability.SILENT for task in service.tasks):
        return service
    chosen = (
        {task.id for task in service.tasks if _is_usable(task, nodes.get(task.node))}
        or {task.id for task in service.tasks if task.serving}
        or {task.id for task in service.tasks if task.node_down and task.node not in nodes}
    )
    return replace(service, tasks=[_with_serving(task, task.id in chosen) for task in service.tasks])


def _is_usable(task: OverlayTask, reachability: Reachability | None) -> bool:
    if task.node_down:
        return reachability is Reachability.RESPONDS
    return task.serving and reachability is not Reachability.SILENT


def _with_serving(task: OverlayTask, serving: bool) -> OverlayTask:
    return task if task.serving == serving else replace(task, serving=serving, pending=not serving)
