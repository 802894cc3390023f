"""Problems from the checks that nodes run on their own hosts. Pure."""

from collections.abc import Iterator, Mapping
from typing import Final

from api.types.auth import login_digest
from api.types.objects import Node, Service
from api.types.overview import Problem
from api.types.usage import FINDINGS_MAX, NodeUsage
from manager.spec.checks import HOST_CHECKS, node_problem, service_problem
from manager.spec.logins import login_for
from manager.store.view import View

TEXT_MAX: Final = 500


def host_problems(view: View, usages: Mapping[str, NodeUsage]) -> Iterator[Problem]:
    """A node can blame only the services that have a task on it."""
    for node_id, usage in sorted(usages.items()):
        if not usage.findings or (node := view.get(Node, node_id)) is None:
            continue
        name = node.shown_name
        for finding in usage.findings[:FINDINGS_MAX]:
            check = finding.check if finding.check in HOST_CHECKS else "host"
            what, why, hint, part = (
                text[:TEXT_MAX] for text in (finding.what, finding.why, finding.hint, finding.part)
            )
            if not finding.service_id:
                yield node_problem(check, node, f"Node {name}: {what}", why, f"on {name}: {hint}", part=part)
                continue
            service = view.get(Service, finding.service_id)
            if service is None or all(task.service_id != service.id for task in view.tasks_on_node(node_id)):
                continue
            if check != "registry-login" or part == login_digest(login_for(service, service.spec.task_template)):
                yield service_problem(check, service, f"{service.spec.name}: {what}", why, hint)
