"""What a deployment may not do through a manager that stands in for that of its context. Pure.

A new service with a host's directory or network runs on the manager of its deployment by default. The user means the
context's manager, which has that directory and gets the traffic of their DNS names.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from api.rules.specs import constraints
from api.rules.specs.specparts import constraints_of
from api.types.swarm import ServiceSpec
from api.types.volumelocations import LOCATION_LABEL, Location, location_name
from cli.swarm.deploy.model import Stack
from cli.swarm.deploy.swarm import Deployed

ADVICE: Final = (
    "Choose its node with a constraint such as node.hostname==NAME, or switch the context: shoal node use NODE"
)


def list_refusals(stack: Stack, current: Mapping[str, Deployed], locations: Iterable[Location]) -> list[str]:
    paths = {
        location_name(location.name, location.service): location.name
        for location in locations
        if location.name.startswith("/") and location.node_id == stack.this_node and not location.replaces
    }
    return [
        f"{spec.name} would get its directory {paths[spec.labels[LOCATION_LABEL]]} on another manager than that of the "
        f"context. {ADVICE}"
        for spec in (service.spec for service in stack.services)
        if spec.name not in current and spec.labels.get(LOCATION_LABEL) in paths and not _names_node(spec)
    ]


def _names_node(spec: ServiceSpec) -> bool:
    """A constraint such as `node.role==manager` still leaves the choice to the default."""
    parsed = constraints.parse(constraints_of(spec))
    return any(one.equal and one.key.casefold() in ("node.hostname", "node.id") for one in parsed)
