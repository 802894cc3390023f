"""Filters: whether a node can run a task at all, and the words for the reasons against it. Pure."""

import contextlib
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

import msgspec

from api.rules.labels import publishing, runoptions
from api.rules.specs import constraints
from api.rules.specs.architectures import architecture_of
from api.rules.wording.taskerrors import INSUFFICIENT_RESOURCES
from api.types.levels import (
    level_needed_by,
)
from api.types.objects import Node, NodeState, Task, TaskState
from base.diskerrors import NO_SPACE
from manager.spec.genericresources import GenericResourcePool
from manager.spec.reservations import reserved_resources
from manager.spec.underlay import tunnel_address
from manager.store.tables import slot_key

Port = tuple[str, int]
"""(protocol, port of the host)"""


def host_ports(task: Task) -> tuple[Port, ...]:
    """A task's requested ports of its node, without ports chosen by the node itself."""
    return tuple((port.protocol, port.published_port) for port in task.host_ports if port.published_port)


class NodeInfo(msgspec.Struct):
    """A node and its free resources. Changes during the placement of a batch."""

    node: Node
    nano_cpus: int
    memory_bytes: int
    tasks: int
    service_tasks: dict[str, int]
    ports: dict[Port, str] = msgspec.field(default_factory=dict)
    """Holders of the node's ports: empty for a task that is to stay, its slot for a task about to stop."""
    generic_resources: GenericResourcePool = msgspec.field(default_factory=GenericResourcePool)
    replaced: Counter[str] = msgspec.field(default_factory=Counter)
    """By service: those of `service_tasks` that have a successor."""

    def count_staying_tasks(self, service_id: str) -> int:
        """The count by which a service is spread. If a task counted while it is being replaced, its successor would go
        to another replica's node, and a `start-first` update would end with one node empty."""
        return self.service_tasks.get(service_id, 0) - self.replaced[service_id]

    def add(self, task: Task) -> None:
        """Count a present or future task of this node."""
        reserved = reserved_resources(task)
        self.nano_cpus -= reserved.nano_cpus
        self.memory_bytes -= reserved.memory_bytes
        if task.generic_resources:
            self.generic_resources.mark_assigned(task.generic_resources)
        self.tasks += 1
        self.service_tasks[task.service_id] = self.service_tasks.get(task.service_id, 0) + 1
        if task.endpoint is not None and task.endpoint.ports:  # hardly any task has ports; there may be 100,000 tasks
            self.ports |= dict.fromkeys(host_ports(task), "")

    @contextlib.contextmanager
    def lend_room(self, task: Task) -> Iterator[None]:
        """For one of `replaced`, while its successor is placed. That one starts only after this task has stopped, so it
        may count on the same CPUs, memory and share of `max_replicas_per_node`. No other task may."""
        self._count_replaced(task, -1)
        try:
            yield
        finally:
            self._count_replaced(task, 1)

    def _count_replaced(self, task: Task, sign: int) -> None:
        reserved = reserved_resources(task)
        self.nano_cpus -= sign * reserved.nano_cpus
        self.memory_bytes -= sign * reserved.memory_bytes
        self.tasks += sign
        self.service_tasks[task.service_id] = self.service_tasks.get(task.service_id, 0) + sign
        self.replaced[task.service_id] += sign

    def lend_ports(self, task: Task) -> None:
        """After `add`. The slot's next task is held back until this one has stopped, so it may ask for the same ports,
        and fetch its image meanwhile."""
        self.ports |= dict.fromkeys(host_ports(task), slot_key(task.service_id, task.slot, task.node_id))

    def leave(self, task: Task) -> None:
        """Count a stopping task. Ports and generic resources stay taken until the task has ended. The slot's next task
        may ask for the same ports if no other task holds these ports."""
        self.generic_resources.mark_assigned(task.generic_resources)
        slot = slot_key(task.service_id, task.slot, task.node_id)
        for port in host_ports(task):
            self.ports[port] = slot if self.ports.get(port, slot) == slot else ""


class Filter(msgspec.Struct, frozen=True):
    """A possible reason against a node. `check` is made once for a group of equal tasks."""

    make: Callable[[Task], Callable[[NodeInfo], bool]]
    explain: Callable[[int], str]
    """The words for so many nodes with this reason."""


def _format_node_count(count: int) -> str:
    return f"{count} node" if count == 1 else f"{count} nodes"


def _ready_filter(task: Task) -> Callable[[NodeInfo], bool]:
    def check(info: NodeInfo) -> bool:
        node = info.node
        if task.networks and tunnel_address(node):
            report = node.description.wireguard if node.description is not None else None
            if report is None or report.error or not report.public_key:
                return False
        return node.status.state is NodeState.READY and node.spec.availability == "active"

    return check


def _resources_filter(task: Task) -> Callable[[NodeInfo], bool]:
    wanted = reserved_resources(task)

    def check(info: NodeInfo) -> bool:
        has_capacity = wanted.nano_cpus <= max(info.nano_cpus, 0) and wanted.memory_bytes <= max(info.memory_bytes, 0)
        return has_capacity and info.generic_resources.has(wanted.generic_resources)

    return check


def _disk_filter(task: Task) -> Callable[[NodeInfo], bool]:
    """A task that belongs to one node may still try there: it has no other place, and may be what frees the space."""

    def check(info: NodeInfo) -> bool:
        node = info.node
        return node.description is None or not node.description.disk_full or node.id in (task.node_id, task.home)

    return check


def _constraints_filter(task: Task) -> Callable[[NodeInfo], bool]:
    placement = task.spec.placement
    parsed = constraints.parse(placement.constraints if placement is not None else [])
    return lambda info: constraints.are_satisfied(parsed, info.node)


def _release_level_filter(task: Task) -> Callable[[NodeInfo], bool]:
    needed = max(level_needed_by(task.spec).level, level_needed_by(task.endpoint).level)
    return lambda info: info.node.has_level(needed)


def _plugins_filter(task: Task) -> Callable[[NodeInfo], bool]:
    wanted = task.spec.drivers

    def check(info: NodeInfo) -> bool:
        there = info.node.description.engine.plugins if info.node.description is not None else []
        kinds = {"Volume", *(kind for kind, _ in there)}  # an older node reports no log drivers
        return all(
            kind not in kinds or (kind, name) in there or (kind, f"{name}:latest") in there for kind, name in wanted
        )

    return check


def _options_filter(task: Task) -> Callable[[NodeInfo], bool]:
    requested = bool(runoptions.options_in(task.labels))
    return lambda info: not requested or (info.node.description is not None and info.node.description.service_options)


def _listen_addresses(task: Task) -> Callable[[NodeInfo], bool]:
    """A port of mode host needs an address, so the node must have the label that names the address."""
    addresses = publishing.values_by_port(task.labels) if task.host_ports else {}
    named = {
        name for port in task.host_ports for name in publishing.node_labels(addresses.get(port.published_port, ""))
    }
    return lambda info: not named or any(info.node.spec.labels.get(name) for name in named)


def awaited_slot_of(task: Task) -> str:
    """The slot of a task held back until its predecessor's stop: it may have the same ports."""
    held = task.desired_state is TaskState.READY and task.host_ports
    return slot_key(task.service_id, task.slot, task.node_id) if held else ""


def _ports_filter(task: Task) -> Callable[[NodeInfo], bool]:
    wanted, before = host_ports(task), awaited_slot_of(task) or None
    return lambda info: all(info.ports.get(port, before) == before for port in wanted)


def _platforms_filter(task: Task) -> Callable[[NodeInfo], bool]:
    """Accepts the image's platforms, as found by the client in its registry."""
    platforms = task.spec.placement.platforms if task.spec.placement is not None else []
    wanted = [(platform.os, architecture_of(platform.architecture)) for platform in platforms]

    def check(info: NodeInfo) -> bool:
        here = info.node.description
        if not wanted or here is None:
            return True
        mine = architecture_of(here.architecture)
        return any(system in ("", here.os) and architecture in ("", mine) for system, architecture in wanted)

    return check


def _max_replicas(task: Task) -> Callable[[NodeInfo], bool]:
    limit = task.spec.placement.max_replicas if task.spec.placement is not None else 0
    return lambda info: not limit or info.service_tasks.get(task.service_id, 0) < limit


DISK: Final = Filter(_disk_filter, lambda count: f"{NO_SPACE} {_format_node_count(count)}")
RESOURCES: Final = Filter(_resources_filter, lambda count: f"{INSUFFICIENT_RESOURCES} on {_format_node_count(count)}")
PIPELINE: Final = (
    Filter(_ready_filter, lambda count: f"{_format_node_count(count)} not available for new tasks"),
    RESOURCES,
    Filter(
        _release_level_filter,
        lambda count: (
            f"an older release, which does not know all of the service's fields, on {_format_node_count(count)}"
        ),
    ),
    Filter(
        _options_filter, lambda count: f"options of {runoptions.PREFIX}* are not allowed on {_format_node_count(count)}"
    ),
    Filter(
        _listen_addresses,
        lambda count: f"no label with an address for the published port on {_format_node_count(count)}",
    ),
    Filter(_plugins_filter, lambda count: f"missing plugin on {_format_node_count(count)}"),
    Filter(_constraints_filter, lambda count: f"scheduling constraints not satisfied on {_format_node_count(count)}"),
    Filter(_platforms_filter, lambda count: f"unsupported platform on {_format_node_count(count)}"),
    Filter(_ports_filter, lambda count: f"host-mode port already in use on {_format_node_count(count)}"),
    Filter(_max_replicas, lambda _count: "max replicas per node limit exceed"),
    DISK,
)
"""A node counts for the first filter that refuses it. The filters that dockerd has, too, are in dockerd's order."""
