"""Problems of the routing mesh's ports, from the nodes' reports. Pure."""

from collections.abc import Iterator, Mapping

from api.rules.labels.publishing import PREFIX, TAKE_PORTS, taken_ports
from api.types.objects import Node, NodeState, Service
from api.types.overview import Problem
from api.types.usage import NetworkUsage, NodeUsage
from base.text import parse_whole_number
from manager.problems.datapaths import format_names
from manager.spec.checks import service_problem
from manager.store.view import View


def port_problems(view: View, usages: Mapping[str, NodeUsage]) -> Iterator[Problem]:
    ready = [node for node in view.all(Node) if node.status.state is NodeState.READY]
    reports = [(node, usages[node.id].network if node.id in usages else NetworkUsage()) for node in ready]
    shared: dict[tuple[str, str], list[str]] = {}
    for node, report in reports:
        for service_id, ports in report.shared_ports.items():
            for port in ports:
                shared.setdefault((service_id, port), []).append(node.shown_name)
    for (service_id, port), nodes in sorted(shared.items()):
        service = view.get(Service, service_id)
        if service is not None and parse_whole_number(port.partition("/")[0]) not in taken_ports(service.spec.labels):
            yield service_problem(
                "port",
                service,
                f"{service.spec.name} publishes port {port[:20]}, which another program uses on {format_names(nodes)}",
                "only one of them gets the connections",
                f"stop that program, publish another port, or choose the addresses with the label {PREFIX}PORT. "
                f"If this is intended, list the port in the label {TAKE_PORTS}",
                part=port[:20],
            )
    if reports:
        for service_id, words in reports[0][1].absent_addresses.items():
            nowhere = set(words).intersection(*(report.absent_addresses.get(service_id, ()) for _, report in reports))
            if nowhere and (service := view.get(Service, service_id)) is not None:
                yield service_problem(
                    "address",
                    service,
                    f"{service.spec.name} publishes a port on {format_names([word[:80] for word in nowhere])}, "
                    "which no ready node has",
                    "",
                    f"correct the label {PREFIX}PORT, or add the address to a node",
                )
