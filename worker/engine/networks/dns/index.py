"""The DNS process's copy of all names on this host's networks. Pure.

A container sees only the names on its own networks. The ingress network has no names.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from api.types.dataplane import OverlayService
from worker.engine.networks.dns.protocol import SetContainer, SetService
from worker.engine.networks.dns.swarmnames import OverlayNames
from worker.engine.networks.dns.table import NameTable
from worker.engine.networks.model import EndpointRecord, SandboxRecord


class Found(NamedTuple):
    """See `responses.answer`."""

    addresses: Sequence[str] | None = None
    name: str | None = None


class NameIndex:
    def __init__(self) -> None:
        self._services: dict[str, OverlayService] = {}
        self._containers: dict[str, SetContainer] = {}
        self._swarm = OverlayNames()
        self._local = NameTable()

    def set_service(self, update: SetService) -> None:
        if (before := self._services.pop(update.key, None)) is not None:
            self._swarm.remove(before)
        if update.service is not None:
            self._services[update.key] = update.service
            self._swarm.add(update.service)

    def set_container(self, update: SetContainer) -> None:
        before = self._containers.pop(update.container_id, None)
        if before and before.sandbox:
            for endpoint in before.sandbox.endpoints:
                self._local.remove(endpoint)
        if update.sandbox is not None:
            self._containers[update.container_id] = update
            for endpoint in update.sandbox.endpoints:
                self._local.add(endpoint)

    def find(self, container_id: str, name: str, address: str) -> Found:
        """Look up a container's question for the addresses of a name, or for the name of an address."""
        asking = self._containers.get(container_id)
        if asking is None or asking.sandbox is None or not asking.sees_names:
            return Found()
        addresses = self._lookup(asking.sandbox, name) if name else None
        return Found(addresses, self._reverse_lookup(asking.sandbox, address) if address else None)

    def upstreams_of(self, container_id: str) -> Sequence[str]:
        return self._containers[container_id].upstreams if container_id in self._containers else ()

    def _lookup(self, sandbox: SandboxRecord, name: str) -> list[str] | None:
        """The managers' names come first. The name may end with the name of a network."""
        name = name.rstrip(".").lower()
        questions = [
            (endpoint, wanted)
            for endpoint in _overlay_endpoints(sandbox)
            for wanted in dict.fromkeys((name, name.removesuffix("." + endpoint.network_name.lower())))
        ]
        stack = self._find_preferred_stack(questions)
        known: list[str] | None = None
        for endpoint, wanted in questions:
            addresses = self._swarm.lookup(endpoint.network_id, wanted, endpoint.address, stack)
            if addresses:
                return addresses
            known = known if addresses is None else addresses
        # While a stack's own database is down, another stack's must not get its requests.
        return known if stack else self._local.lookup(sandbox, name) or known

    def _find_preferred_stack(self, questions: Sequence[tuple[EndpointRecord, str]]) -> str:
        """The stack of the task that asks, if both it and something else have the name."""
        stacks = {stack for endpoint, name in questions for stack in self._swarm.stacks_with(endpoint.network_id, name)}
        if len(stacks) < 2:
            return ""
        own = (self._swarm.stack_of(endpoint.network_id, endpoint.address) for endpoint, _ in questions)
        return next((stack for stack in own if stack and stack in stacks), "")

    def _reverse_lookup(self, sandbox: SandboxRecord, address: str) -> str | None:
        for endpoint in _overlay_endpoints(sandbox):
            if (name := self._swarm.reverse_lookup(endpoint.network_id, address)) is not None:
                return f"{name}.{endpoint.network_name}"
        return self._local.reverse_lookup(sandbox, address)


def _overlay_endpoints(sandbox: SandboxRecord) -> Iterator[EndpointRecord]:
    return (endpoint for endpoint in sandbox.endpoints if endpoint.overlay and not endpoint.ingress)
