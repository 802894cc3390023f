"""`shoal node ls`."""

import argparse
from collections import Counter

from api.types.swarm_views import NodeView, TaskView
from cli import output
from cli.swarm.common.connection import connect


def list_nodes(args: argparse.Namespace) -> str:
    with connect(args, changes=False) as client:
        nodes = sorted(client.get("/nodes", list[NodeView]), key=lambda node: node.shown_name)
        if args.json:
            return output.as_json(nodes)
        wanted = client.get("/tasks", list[TaskView], filters={"desired-state": ["running"]})
    counts = Counter(task.node_id for task in wanted if task.status.state == "running")
    cells = [
        (
            node.shown_name,
            _describe_role(node),
            node.status.state,
            str(node.spec["Availability"]),
            node.status.addr or "",
            node.description.engine.engine_version,
            str(counts[node.id]),
        )
        for node in nodes
    ]
    return output.format_table([("NODE", "ROLE", "STATE", "AVAILABILITY", "ADDRESS", "VERSION", "TASKS"), *cells])


def _describe_role(node: NodeView) -> str:
    status = node.manager_status
    if not status:
        return "worker"
    if status.leader:
        return "leader"
    return "manager" if status.reachability == "reachable" else f"manager ({status.reachability})"
