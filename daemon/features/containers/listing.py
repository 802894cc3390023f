"""`GET /containers/json` for all nodes."""

from typing import Any, Final

import msgspec
from aiohttp import web

from api.client.exchange import Exchange
from api.errors import InvalidArgument, Unavailable
from api.server.http import Handler, query_filters, query_flag, query_integer, query_text
from api.types.objects import Node, Task, TaskState
from api.types.remotecontainers import API_SERVICE
from base import decoding
from base.clock import NS
from daemon.features.containers.forward import role_headers
from daemon.features.containers.nodes import ContainerSearch
from daemon.features.nodeservice import WAIT_S, Nodes

NODE_LABEL: Final = "shoal.node"
SIZES_S: Final = 60.0
"""The limit for a list with sizes, for which a node walks each container's files."""

Row = dict[str, Any]


class _Required(msgspec.Struct, rename="pascal"):
    """What the merge relies on in another node's rows."""

    created: int
    labels: dict[str, str]


async def list_all(request: web.Request, local: Handler, search: ContainerSearch) -> web.StreamResponse:
    wanted = query_filters(request)
    if any(query_text(request, name) or wanted.get(name) for name in ("since", "before")):
        raise InvalidArgument(
            "the filters since and before cannot be applied to the containers of all nodes: ask one node's own socket"
        )
    nodes, own = search.nodes, await local(request)
    assert isinstance(own, web.Response)
    assert isinstance(own.body, bytes)

    async def ask(node: Node) -> list[Row]:
        async with nodes.connect(node, API_SERVICE) as stream:
            exchange = Exchange(stream)
            await exchange.request("GET", request.rel_url.raw_path_qs, role_headers(request))
            await exchange.read_head()
            body = await exchange.body()
        if exchange.status != 200:
            raise Unavailable(f"it responded with {exchange.status}: {body[:300].decode(errors='replace').strip()}")
        return _parse_rows(body, node.shown_name)

    rows = _parse_rows(own.body, nodes.own_name)
    for _, some in await search.ask_others(ask, SIZES_S if query_flag(request, "size") else WAIT_S):
        rows += some
    if not wanted:
        tasks = [task for node_id in search.failures for task in nodes.view.tasks_on_node(node_id)]
        rows += [_last_known(task, nodes) for task in tasks if _should_run(task)]
    rows.sort(key=lambda row: -row["Created"])
    limit = query_integer(request, "limit", 0) or 0
    body = msgspec.json.encode(rows[:limit] if limit > 0 else rows) + b"\n"
    response = web.Response(body=body, content_type="application/json")
    for failure in search.failures.values():
        response.headers.add("Warning", f"199 shoald {_quote_for_header(failure)}")
    return response


def _parse_rows(body: bytes, node: str) -> list[Row]:
    try:
        decoding.from_json(body, list[_Required])
        rows = decoding.from_json(body, list[Row])
    except msgspec.DecodeError, RecursionError:
        raise Unavailable("its response is malformed") from None
    return [row | {"Labels": row["Labels"] | {NODE_LABEL: node}} for row in rows]


def _should_run(task: Task) -> bool:
    return task.status.state is TaskState.RUNNING and task.desired_state <= TaskState.RUNNING


def _last_known(task: Task, nodes: Nodes) -> Row:
    """The docker CLI shows no warnings for a list, so a task of an unreachable node carries one as its status."""
    name = nodes.view.node_name(task.node_id)
    return {
        "Id": task.status.container_id,
        "Names": [f"/{task.name}"],
        "Image": task.spec.container_spec.image,
        "ImageID": "",
        "Command": "",
        "Created": task.meta.created_at // NS,
        "Ports": [],
        "Labels": {NODE_LABEL: name},
        "State": "unknown",
        "Status": f"Unknown (node {name} is unreachable)",
        "HostConfig": {},
        "NetworkSettings": {"Networks": {}},
        "Mounts": [],
    }


def _quote_for_header(message: str) -> str:
    return '"' + "".join(char if " " <= char <= "~" and char not in '"\\' else "?" for char in message[:300]) + '"'
