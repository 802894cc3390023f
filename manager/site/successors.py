"""Which new node takes the place of each lost one, and what that changes in labels and constraints. Pure."""

from collections import Counter
from collections.abc import Mapping, Sequence

from api.errors import InvalidArgument, NotFound, Unavailable
from api.rules.specs import constraints
from api.rules.specs.specparts import with_constraints
from api.types.labels import SSH
from api.types.objects import Node
from api.types.swarm import ServiceSpec
from api.types.volumelocations import DataLocation
from manager.controlapi.lookup import find_node
from manager.site import contents
from manager.store.view import View
from manager.volumes.targets import is_ready


def choose_successors(old: View, new: View, user_choices: Mapping[str, str]) -> dict[str, str]:
    """By old node ID. The user's choice comes first, then equal host names, then the least used node, by role."""
    usable = [node for node in new.all(Node) if is_ready(node) and node.spec.availability == "active"]
    if not usable:
        raise Unavailable("no node of this swarm is ready and active")
    successors = {
        old_node(old, old_name).id: find_node(new, new_name).id for old_name, new_name in user_choices.items()
    }
    by_name = {node.shown_name: node.id for node in usable}
    for lost in old.all(Node):
        if lost.shown_name in by_name:
            successors.setdefault(lost.id, by_name[lost.shown_name])
    # Nodes with data choose first, so that replicas whose volumes have one name get different nodes.
    homes = {slot.home for service in contents.restored_services(old) for slot in contents.kept_slots(service).values()}
    for lost in sorted(old.all(Node), key=lambda node: (node.id not in homes, node.shown_name)):
        if lost.id not in successors:
            uses = Counter(successors.values())
            ranks = [(uses[node.id], node.spec.role != lost.spec.role, node.shown_name, node.id) for node in usable]
            successors[lost.id] = min(ranks)[-1]
    # Data may be recorded on a node that had left the old swarm.
    homes |= {location.node_id for location in old.all(DataLocation) if location.removed is None}
    for node_id in sorted(homes - successors.keys()):
        successors[node_id] = usable[0].id
    return successors


def old_node(old: View, name: str) -> Node:
    """Raises InvalidArgument."""
    try:
        return find_node(old, name)
    except NotFound:
        names = ", ".join(sorted(node.shown_name for node in old.all(Node)))
        raise InvalidArgument(f"the backup has no node {name} (it has {names})") from None


class Successors:
    """The pairs of old and new nodes, for the specs that name old ones."""

    def __init__(self, old: View, new: View, ids: Mapping[str, str]) -> None:
        self.ids = dict(ids)
        self.pairs: list[tuple[Node, Node]] = []
        for old_id, new_id in ids.items():
            lost, successor = old.get(Node, old_id), new.get(Node, new_id)
            if lost is not None and successor is not None:
                self.pairs.append((lost, successor))

    def labels(self) -> dict[str, dict[str, str]]:
        """By new node ID, the labels that it inherits."""
        inherited: dict[str, dict[str, str]] = {}
        for lost, successor in self.pairs:
            for name, value in lost.spec.labels.items():
                # With the old node's labels, `shoal node` would log in to the old host.
                if not name.startswith(SSH):
                    is_address = bool(value) and value == lost.status.addr
                    labels = inherited.setdefault(successor.id, {})
                    labels.setdefault(name, successor.status.addr if is_address else value)
        return inherited

    def spec(self, spec: ServiceSpec) -> ServiceSpec:
        placement = spec.task_template.placement
        if placement is None:
            return spec
        return with_constraints(spec, self.rewrite_constraints(placement.constraints))

    def rewrite_constraints(self, texts: Sequence[str]) -> list[str]:
        return [self._rewrite_constraint(text) for text in texts]

    def _rewrite_constraint(self, text: str) -> str:
        (constraint,) = constraints.parse([text])
        key = constraint.key.casefold()
        for lost, successor in self.pairs:
            before, after = _identifiers_of(lost).get(key), _identifiers_of(successor).get(key)
            if not before or before.casefold() != constraint.value.casefold() or before == after:
                continue
            if constraint.equal:
                return f"{key}=={after}"
            # A node that also stands for other nodes must stay allowed.
            if list(self.ids.values()).count(successor.id) == 1:
                return f"{key}!={after}"
        return text


def _identifiers_of(node: Node) -> dict[str, str]:
    return {"node.id": node.id, "node.hostname": node.shown_name, "node.ip": node.status.addr}
