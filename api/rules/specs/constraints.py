"""Placement constraints, `node.labels.zone == a`, and labels to spread over: their syntax, and the nodes' values. Pure.

Used by the control API (syntax), the orchestrator (tasks on the wrong node) and the scheduler.
"""

import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from ipaddress import ip_address, ip_network

import msgspec

from api import errors
from api.types.objects import Node
from api.types.swarm import Placement, PlacementPreference, TaskSpec

_KEY = re.compile(r"[a-z_][a-z0-9\-_.]+", re.IGNORECASE)
_VALUE = re.compile(r"[a-z0-9:\-_\s.*()?+\[\]\\^$|/]+", re.IGNORECASE)
_NODE_LABEL = "node.labels."
_ENGINE_LABEL = "engine.labels."


class Constraint(msgspec.Struct, frozen=True):
    key: str
    equal: bool
    value: str


def parse(expressions: Iterable[str]) -> list[Constraint]:
    """Parse `key == value` and `key != value`. Raises InvalidArgument naming the expression's fault."""
    return [_parse_one(expression) for expression in expressions]


@lru_cache(maxsize=1024)
def _parse_one(expression: str) -> Constraint:
    for operator in ("!=", "=="):
        if operator not in expression:
            continue
        key, _, value = (part.strip() for part in expression.partition(operator))
        if not _KEY.fullmatch(key):
            raise errors.InvalidArgument(f"key '{key}' is invalid")
        if not _VALUE.fullmatch(value):
            raise errors.InvalidArgument(f"value '{value}' is invalid")
        return Constraint(key, operator == "==", value)
    raise errors.InvalidArgument("constraint expected one operator from ==, !=")


def are_satisfied(constraints: Sequence[Constraint], node: Node) -> bool:
    """Whether the node meets all constraints. No node meets an unknown key; values compare without case."""
    return all(_is_met(constraint, node) for constraint in constraints)


def meets_placement(node: Node, spec: TaskSpec) -> bool:
    """Whether the node meets the spec's constraints, whatever its availability."""
    return spec.placement is None or are_satisfied(parse(spec.placement.constraints), node)


def _is_met(constraint: Constraint, node: Node) -> bool:
    if constraint.key.casefold() == "node.ip":
        return _is_at(node.status.addr, constraint.value) is constraint.equal
    actual = _node_attribute(constraint.key, node)
    if actual is None:
        return False
    return (actual.casefold() == constraint.value.casefold()) is constraint.equal


def _is_at(address: str, wanted: str) -> bool | None:
    """Whether a node's address is the wanted address, or in the wanted subnet. None for a text that is neither."""
    try:
        return ip_address(address) in ip_network(wanted, strict=False)
    except ValueError:
        return None


def spread_keys(placement: Placement | None) -> list[str]:
    """The keys to spread tasks over, the most important first."""
    if placement is None:
        return []
    return [key for preference in placement.preferences if (key := spread_key(preference))]


def spread_key(preference: PlacementPreference) -> str:
    """The preference's label of nodes or engines; empty for anything else, which changes nothing."""
    key = preference.spread.spread_descriptor if preference.spread is not None else ""
    return key if key.casefold().startswith((_NODE_LABEL, _ENGINE_LABEL)) else ""


def spread_value_of(key: str, node: Node) -> str:
    """A node's value for a key of `spread_keys`. Nodes without a value are a group of their own."""
    return _node_attribute(key, node) or ""


def _node_attribute(key: str, node: Node) -> str | None:
    description = node.description
    name = key.casefold()
    if name.startswith(_NODE_LABEL):
        return node.spec.labels.get(key[len(_NODE_LABEL) :], "")
    if name.startswith(_ENGINE_LABEL):
        return description.engine.labels.get(key[len(_ENGINE_LABEL) :], "") if description is not None else ""
    known = {
        "node.id": node.id,
        "node.role": node.role,
        "node.hostname": description.hostname if description is not None else "",
        "node.platform.os": description.os if description is not None else "",
        "node.platform.arch": description.architecture if description is not None else "",
    }
    return known.get(name)
