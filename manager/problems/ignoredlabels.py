"""Problems of `shoal.*` labels without effect on secrets, configs, networks and nodes. Pure."""

from collections.abc import Iterator
from typing import Final

from api.rules.labels.publishing import OF_NODE
from api.types.objects import Node, Service, SwarmNetwork
from api.types.overview import Problem
from api.types.secret import TYPES
from manager.labels import follow
from manager.labels.definitions import FOLLOW
from manager.labels.names import NAMESPACE, object_warnings
from manager.spec.checks import swarm_problem
from manager.store.view import View

HINT: Final = "correct or remove it; the labels are listed in the manual"


def label_problems(view: View) -> Iterator[Problem]:
    for kind, name, warnings in _iter_warnings(view):
        if warnings:
            what = f"{kind.capitalize()} {name} has a label without effect"
            yield swarm_problem("label", what, "; ".join(warnings), HINT, part=f"{kind}/{name}")


def _iter_warnings(view: View) -> Iterator[tuple[str, str, list[str]]]:
    for kind in TYPES:
        for dependency in view.list_dependencies(kind):
            warnings = object_warnings(kind, dependency.spec.labels)
            if follow.names_nothing(view, kind, dependency):
                value = dependency.spec.labels[FOLLOW][:80]
                warnings.append(f"label {FOLLOW}: {value!r} is neither true nor the name of an older {kind}")
            yield kind, dependency.spec.name, warnings
    for network in view.all(SwarmNetwork):
        yield "network", network.spec.name, object_warnings("network", network.spec.labels)
    for node in view.all(Node):
        unused = [
            name for name in node.spec.labels if name.lower().startswith(NAMESPACE) and not _is_label_used(view, name)
        ]
        yield "node", node.shown_name, object_warnings("node", unused)


def _is_label_used(view: View, label: str) -> bool:
    """Whether a service names this label of nodes: in a constraint, a placement preference or a label of its own."""
    return any(
        f"{OF_NODE}{label}" in f"{service.spec.task_template.placement} {service.spec.labels}"
        for service in view.all(Service)
    )
