"""Whether any node of the swarm could ever run a service's tasks, whatever runs there now. Pure."""

from collections.abc import Sequence

from api.rules.labels import runoptions
from api.rules.specs import constraints
from api.rules.specs.specparts import constraints_of
from api.types.objects import Node
from api.types.swarm import ServiceSpec
from manager.spec.reservations import reservations_of


def why_no_node(nodes: Sequence[Node], spec: ServiceSpec) -> str:
    """Empty if there is such a node. One that is down or drained counts, because it may return."""
    texts = constraints_of(spec)
    wanted = constraints.parse(texts)
    suitable = [node.description for node in nodes if constraints.are_satisfied(wanted, node)]
    if not suitable:
        return f"no node meets its constraints {', '.join(texts)}"
    described = [description for description in suitable if description is not None]
    if len(described) < len(suitable):  # a node that is still joining
        return ""
    if options := runoptions.options_in(spec.labels):
        described = [description for description in described if description.service_options]
        if not described:
            return f"no suitable node allows {', '.join(sorted(options))}. Start shoald with --allow-service-options"
    needed = reservations_of(spec.task_template)
    with_cpus = [description for description in described if description.nano_cpus >= needed.nano_cpus]
    if not any(description.offered_memory_bytes >= needed.memory_bytes for description in with_cpus):
        return "insufficient resources: no suitable node has the CPUs and the memory that it reserves"
    return ""
