"""`shoal stats`: the CPU and memory that services and nodes use now."""

from collections.abc import Sequence

from api.types.history import NodeStats, ServiceStats, Stats
from base.text import human_size
from cli import output
from cli.parser import SERVICE, STACK, Parser
from cli.swarm.common import project
from cli.swarm.common.connection import connect
from cli.swarm.common.services import services_named


def main(words: Sequence[str]) -> str:
    parser = Parser(
        "stats",
        "Show the CPU and memory of services and nodes, as measured over 15 seconds. 100 % is one core.",
        ["", "shop", "--json"],
    )
    parser.add_argument("name", nargs="?", metavar=f"{STACK}|{SERVICE}", help="default: all services")
    parser.add_argument("--json", action="store_true", help="print JSON")
    parser.add_target()
    args = parser.parse(words)
    with connect(args, changes=False, needs_leader=False) as client:
        stats = client.get("/swarm/stats", Stats)
        if args.name is not None:
            chosen = {service.id for service in services_named(client, project.full_name(client, args.name))}
            stats.services = [service for service in stats.services if service.id in chosen]
    output.warn(*(f"the figures lack node {missing.node}: {missing.reason}" for missing in stats.missing))
    if args.json:
        return output.as_json(stats)
    tables = [
        [("SERVICE", "TASKS", "CPU", "MEMORY"), *map(_format_service, stats.services)],
        [("NODE", "CPU", "MEMORY"), *map(_format_node, stats.nodes)],
    ]
    return "\n\n".join(output.format_table(rows) for rows in tables if rows[1:])


def _format_service(service: ServiceStats) -> tuple[str, ...]:
    tasks = "stopped" if service.stopped else str(service.running_tasks)
    if service.cpus is None or service.memory_bytes is None:
        return service.name, tasks, "-", "-"
    return service.name, tasks, f"{service.cpus:.1%}", human_size(service.memory_bytes)


def _format_node(node: NodeStats) -> tuple[str, ...]:
    name = output.make_printable(node.name)
    if node.cpus is None or node.memory_bytes is None:
        return name, "-", "-"
    memory = f"{human_size(node.memory_bytes)} of {human_size(node.total_memory_bytes)}"
    return name, f"{node.cpus:.1%} of {node.total_cpus:.0%}", memory
