"""Finds the nodes that have containers of a Compose project. The project's directories there may have its data."""

import json
from typing import TYPE_CHECKING
from urllib.parse import urlencode

from api.client.exchange import Exchange
from api.errors import Unavailable
from api.types.labels import COMPOSE_PROJECT_LABEL
from api.types.objects import Node
from api.types.readiness import ComposeContainers
from api.types.remotecontainers import API_SERVICE
from daemon.features.nodeservice import Nodes, ask_all

if TYPE_CHECKING:
    from daemon.engine import Engine


async def find_nodes(engine: Engine, nodes: Nodes, project: str) -> ComposeContainers:
    """Stopped containers count too. Other nodes are asked through the engine's API, which every release has."""
    filters = {"label": [f"{COMPOSE_PROJECT_LABEL}={project}"]}
    query = urlencode({"all": 1, "filters": json.dumps(filters)})

    async def has_containers(node: Node) -> bool:
        if node.id == nodes.own_id:
            return bool(await engine.containers.list(all=True, filters=filters))
        async with nodes.connect(node, API_SERVICE) as stream:
            exchange = Exchange(stream)
            await exchange.request("GET", f"/containers/json?{query}", {})
            await exchange.read_head()
            body = await exchange.body()
        if exchange.status != 200:
            raise Unavailable(f"it responded with {exchange.status}")
        return body.strip() != b"[]"

    responses = await ask_all(nodes.view.all(Node), has_containers)
    return ComposeContainers(
        nodes=[node.shown_name for node, is_found in responses.results if is_found],
        silent=[node.shown_name for node, _ in responses.failures],
    )
