"""Swarm events: each manager emits the changes of the store to the subscribers of its engine."""

from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from typing import Any

import msgspec

from api.types.objects import Node, Service, SwarmNetwork
from manager.problems.nodehealth import Silent
from manager.store.memory import Change
from manager.store.store import Store
from manager.store.view import View
from raft.core.messages import NOBODY
from raft.status import LeadershipChange

KINDS = {"services": "service", "nodes": "node", "networks": "network", "secrets": "secret", "configs": "config"}
Emit = Callable[[str, str, str, Mapping[str, str]], None]
"""Kind, action, id and attributes of an event."""


async def emit_changes(store: Store, emit: Emit) -> None:
    """Emit the changes from now on, until cancelled; also missed changes, found in a snapshot."""
    async with store.watch(KINDS) as watch:
        known = objects_of(store.view())
        while True:
            batch = await watch.next()
            changes: Iterable[Change] = batch.changes
            if batch.rescan:
                changes = find_missed_changes(known, objects_of(store.view()), store.view().index)
            for change in changes:
                if change.new is None:
                    known.pop((change.table, change.id), None)
                else:
                    known[change.table, change.id] = change.new
                if is_news(change):
                    emit(KINDS[change.table], action_of(change), change.id, attributes_of(change))


async def emit_leader_changes(leaderships: AsyncIterator[LeadershipChange], store: Store, emit: Emit) -> None:
    """The store does not know the leading manager; a change of the leader is an update of both nodes."""
    leader = NOBODY
    async for change in leaderships:
        if change.leader_id in (NOBODY, leader):
            continue
        before, leader = leader, change.leader_id
        if before == NOBODY:
            continue  # the leader at our arrival is no news
        by_raft_id = {node.manager_status.raft_id: node for node in store.view().all(Node) if node.manager_status}
        for raft_id, leads in ((before, False), (leader, True)):
            if (node := by_raft_id.get(raft_id)) is not None:
                attributes = {
                    "name": _name_of(node),
                    "leader.old": str(not leads).lower(),
                    "leader.new": str(leads).lower(),
                }
                emit("node", "update", node.id, attributes)


async def emit_reachability(silences: AsyncIterator[Silent], store: Store, emit: Emit) -> None:
    """Emit events when managers become unreachable or return: only the leader's connections show this, not the
    store."""
    before: Silent | None = None
    async for now in silences:
        if before is not None:
            for node_id in sorted(before ^ now):
                if (node := store.view().get(Node, node_id)) is not None:
                    words = ("unreachable", "reachable") if node_id in before else ("reachable", "unreachable")
                    attributes = {"name": _name_of(node), "reachability.old": words[0], "reachability.new": words[1]}
                    emit("node", "update", node_id, attributes)
        before = now


def objects_of(view: View) -> dict[tuple[str, str], Any]:
    """All objects with events, by table and id."""
    tables: dict[str, Sequence[Any]] = {
        "services": view.all(Service),
        "nodes": view.all(Node),
        "networks": view.all(SwarmNetwork),
        "secrets": view.list_dependencies("secret"),
        "configs": view.list_dependencies("config"),
    }
    return {(table, item.id): item for table, items in tables.items() for item in items}


def find_missed_changes(
    known: Mapping[tuple[str, str], Any], now: Mapping[tuple[str, str], Any], index: int
) -> list[Change]:
    """The changes in between; several changes of the same object are a single change. Pure."""
    gone = [Change(index, *key, old, None) for key, old in known.items() if key not in now]
    return gone + [
        Change(index, *key, known.get(key), new)
        for key, new in now.items()
        if key not in known or known[key].meta.version != new.meta.version
    ]


def is_news(change: Change) -> bool:
    """Whether a change emits an event. The exceptions: a service without ports and addresses gets its empty endpoint,
    or a loop records the state of a service's labels."""
    old, new = change.old, change.new
    if not isinstance(old, Service) or not isinstance(new, Service):
        return True
    quiet = msgspec.structs.replace(old, meta=new.meta)
    if old.endpoint is None and new.endpoint is not None and not (new.endpoint.ports or new.endpoint.virtual_ips):
        return new != msgspec.structs.replace(quiet, endpoint=new.endpoint)
    recorded = msgspec.structs.replace(
        quiet,
        slots=new.slots,
        canary=new.canary,
        schedule=new.schedule,
        spec_unchanged_since=new.spec_unchanged_since,
        started_digest=new.started_digest,
        served_digest=new.served_digest,
        served=new.served,
        data=new.data,
    )
    return new == quiet or new != recorded


def action_of(change: Change) -> str:
    if change.old is None:
        return "create"
    return "remove" if change.new is None else "update"


def attributes_of(change: Change) -> dict[str, str]:
    """The object's name, and for an update the fields of interest, before and after."""
    now = change.new if change.new is not None else change.old
    attributes = {"name": _name_of(now)}
    if change.old is None or change.new is None:
        return attributes
    before, after = _watched_attributes(change.old), _watched_attributes(change.new)
    for key in after:
        if before[key] != after[key]:
            attributes |= {f"{key}.{when}": text for when, text in (("old", before[key]), ("new", after[key])) if text}
    if isinstance(now, Service) and now.last_scaling not in (None, change.old.last_scaling):
        attributes["reason"] = now.last_scaling.reason
    return attributes


def _name_of(item: Any) -> str:
    if isinstance(item, Node):
        return item.description.hostname if item.description is not None else ""
    name: str = item.spec.name
    return name


def _watched_attributes(item: Any) -> dict[str, str]:
    if isinstance(item, Service):
        replicated = item.spec.mode.replicated
        status = item.update_status
        return {
            "image": item.spec.task_template.container_spec.image,
            "replicas": str(replicated.replicas) if replicated is not None else "",
            "stopped": "true" if item.stopped_at else "",
            "updatestate": status.state if status is not None else "",
        }
    if isinstance(item, Node):
        return {
            "availability": item.spec.availability or "active",
            "role": item.spec.role or "worker",
            "state": item.status.state.value,
        }
    return {}
