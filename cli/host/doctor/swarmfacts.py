"""Asks a daemon, and the managers of its swarm, for the facts for `swarm.py`. Takes a few seconds at most, also without
any response."""

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from api.client.client import Client, Unreachable
from api.client.responses import decode
from api.client.target import Target
from api.errors import ShoalError, Unavailable
from api.rules.labels.references import unkeyed_names
from api.types.debug import NodeCheck
from api.types.overview import Problem
from api.types.swarm_views import NodeView, SpecView
from api.types.system import RemoteManager, SystemInfo
from cli.host.doctor.swarm import Reached, SwarmFacts
from manager.cluster.logfiles import logs_set_aside

RESPONSE_S = 4.0
"""The managers themselves wait longer for a majority; by then the lack of a majority is clear."""
CONNECT_S = 2.0
LAG_S = 1.0
"""A node with networks outdated for this time is behind."""


class DaemonClient:
    """Makes requests in threads, so that they wait at the same time. Every refusal is a finding, not a failure."""

    def __init__(self, path: str) -> None:
        self._path = path

    async def get[T](self, path: str, kind: type[T]) -> T:
        """Raises Unavailable, also with the daemon's refusal."""
        return await asyncio.to_thread(self._request, "GET", path, kind, RESPONSE_S)

    async def get_optional[T](self, path: str, kind: type[T]) -> T | None:
        """None if the daemon refuses or does not respond. One of an earlier release lacks some routes."""
        with suppress(Unavailable):
            return await self.get(path, kind)
        return None

    async def post[T](self, path: str, kind: type[T], timeout_s: float) -> T:
        """Raises as `get`."""
        return await asyncio.to_thread(self._request, "POST", path, kind, timeout_s)

    async def call[T](self, read: Callable[[Client], T], timeout_s: float) -> T:
        """For a function that tells the kinds of errors apart itself."""

        def work() -> T:
            with self._connect(timeout_s) as client:
                return read(client)

        return await asyncio.to_thread(work)

    def _connect(self, timeout_s: float) -> Client:
        return Client(Target(f"unix://{self._path}"), version="", timeout_s=timeout_s)

    def _request[T](self, method: str, path: str, kind: type[T], timeout_s: float) -> T:
        with self._connect(timeout_s) as client:
            try:
                return decode(client.request(method, path), kind)
            except ShoalError as error:
                raise Unavailable(error.reason if isinstance(error, Unreachable) else error.message) from None


async def fetch_info(client: DaemonClient) -> SystemInfo:
    """Raises Unavailable when no daemon answers."""
    return await client.get("/v1.44/info", SystemInfo)


async def read(client: DaemonClient, about: SystemInfo) -> SwarmFacts:
    """All questions at once: silent hosts take no more time than the slowest."""
    swarm, root = about.swarm, Path(about.docker_root_dir)
    async with asyncio.TaskGroup() as group:
        reached = [group.create_task(_probe_peer(peer)) for peer in swarm.remote_managers or ()]
        check = group.create_task(_fetch_node_check(client))
        asking = group.create_task(_ask_managers(client)) if swarm.control_available else None
        unkeyed = group.create_task(_find_unkeyed(client)) if swarm.control_available else None
    nodes, problems, refused = asking.result() if asking is not None else ([], None, "")
    return SwarmFacts(
        swarm=swarm,
        reached=[future.result() for future in reached],
        check=check.result(),
        nodes=nodes,
        problems=problems,
        refused=refused,
        logs_set_aside=[str(path) for directory in (root, root / "swarm") for path in logs_set_aside(directory)],
        unkeyed=unkeyed.result() if unkeyed is not None else [],
    )


async def _find_unkeyed(client: DaemonClient) -> list[str]:
    unkeyed: list[str] = []
    with suppress(Unavailable):
        for kind in ("secret", "config"):
            unkeyed += [f"{kind} {name}" for name in unkeyed_names(await client.get(f"/v1.44/{kind}s", list[SpecView]))]
    return unkeyed


async def has_encrypted_network(client: DaemonClient) -> bool:
    """Whether this host knows any encrypted network."""
    with suppress(Unavailable):
        networks: Sequence[Mapping[str, Any]] = await client.get("/v1.44/networks", list[dict[str, Any]])
        return any("encrypted" in (network.get("Options") or {}) for network in networks)
    return False


async def _probe_peer(peer: RemoteManager) -> Reached:
    host, _, port = peer.addr.rpartition(":")
    began = time.monotonic()
    try:
        async with asyncio.timeout(CONNECT_S):
            _, writer = await asyncio.open_connection(host.strip("[]"), int(port))
    except (OSError, ValueError) as error:
        why = f"no response within {CONNECT_S:.0f} s" if isinstance(error, TimeoutError) else str(error)
        return Reached(peer.node_id, peer.addr, None, why)
    took_s = time.monotonic() - began
    writer.close()
    with suppress(OSError):
        await writer.wait_closed()
    return Reached(peer.node_id, peer.addr, took_s)


async def _fetch_node_check(client: DaemonClient) -> NodeCheck | None:
    """None from a daemon of an older release."""
    with suppress(Unavailable):
        node_check = await client.get("/debug/node", NodeCheck)
        if node_check.network_lag:
            await asyncio.sleep(LAG_S)
            node_check = await client.get("/debug/node", NodeCheck)
        return node_check
    return None


async def _ask_managers(client: DaemonClient) -> tuple[list[NodeView], list[Problem] | None, str]:
    """Nodes and problems; or the reason for a missing answer."""
    try:
        nodes = await client.get("/v1.44/nodes", list[NodeView])
    except ShoalError as error:
        return [], None, error.message
    with suppress(Unavailable):
        return nodes, await client.get("/swarm/troubles?grouped=1", list[Problem]), ""
    return nodes, None, ""  # a daemon of an older release
