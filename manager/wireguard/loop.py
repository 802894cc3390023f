"""Turns WireGuard on and off, phase by phase. Runs on the leader."""

import asyncio
import logging
from ipaddress import IPv4Network, ip_address
from typing import Final

from msgspec.structs import replace

from api.errors import Conflict, NotSupported
from api.rules.network.esp import is_requested
from api.types.objects import Node, SwarmNetwork, WireGuardConfig
from api.types.wireguard import PORT, SUBNET, Phase, WireGuardChange, check_port, checked_subnet
from manager import operations as ops
from manager.spec.underlay import outer_address
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View
from manager.wireguard import plans

log = logging.getLogger(__name__)

PAUSE_S: Final = 0.1


class WireGuardLoop:
    def __init__(self, store: Store) -> None:
        self._store = store

    def handlers(self) -> ops.Handlers:
        return {ops.UpdateWireGuard: self._update_settings}

    async def run(self) -> None:
        async with self._store.watch(("wireguard", "nodes")) as watch:
            while True:
                while await self._store.update(Component.MANAGER, advance):
                    pass
                await watch.next()
                await asyncio.sleep(PAUSE_S)

    async def _update_settings(self, operation: ops.UpdateWireGuard) -> None:
        def change(batch: Batch) -> bool:
            # Just after turning off, nodes still have their addresses, which a new setting must not take over.
            if plans.config_of(batch.view) is None and advance(batch):
                return False
            config = apply_change(batch.view, operation.change)
            if config is not None and config != plans.config_of(batch.view):
                batch.put(config)
            return True

        while not await self._store.update(Component.CONTROL_API, change):
            pass


def advance(batch: Batch) -> bool:
    """Brings the nodes to the swarm's phase, or else the swarm to its next phase. Returns whether it has written."""
    config, nodes = plans.config_of(batch.view), list(batch.view.all(Node))
    written = False
    for index, node in enumerate(nodes):
        wanted = plans.with_member(node, config, nodes)
        if wanted != node and not batch.full:
            batch.put(wanted)
            nodes[index] = wanted  # so that no later node gets the same address
            written = True
    if written or config is None:
        return written
    phase = plans.next_phase(batch.view, config)
    if phase is config.phase:
        return False
    log.info("WireGuard enters its next phase phase=%s", phase.name.lower())
    if phase is Phase.OFF:
        batch.delete(config)
    else:
        batch.put(replace(config, phase=phase))
    return True


def apply_change(view: View, change: WireGuardChange) -> WireGuardConfig | None:
    """Raises InvalidArgument, Conflict or NotSupported."""
    if (present := plans.config_of(view)) is not None:
        if change.subnet not in ("", present.subnet) or change.port not in (0, present.port):
            raise Conflict("to change WireGuard's subnet or port, turn it off first")
        return replace(present, enabled=change.enabled)
    if not change.enabled:
        return None
    config = WireGuardConfig(subnet=change.subnet or SUBNET, port=change.port or PORT, checks_routes=True)
    subnet = checked_subnet(config.subnet)
    check_port(config.port)
    for node in view.all(Node):
        _check_node(node, subnet)
    for network in view.all(SwarmNetwork):
        if is_requested(network.spec.driver_configuration.options):
            raise Conflict(f"the change would interrupt the encrypted network {network.spec.name}. Remove it first")
    return config


def _check_node(node: Node, subnet: IPv4Network) -> None:
    name, address = node.shown_name, outer_address(node)
    if ":" in address:
        raise NotSupported(f"node {name} has an IPv6 address, but WireGuard needs IPv4 between the nodes")
    if address and ip_address(address) in subnet:
        raise Conflict(f"the address of node {name} is in {subnet}: choose another subnet")
