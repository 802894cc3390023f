"""Defaults that keep a service from being more exposed than its file says. Pure, but they change the specs.

Earlier releases had none of them. So that an unchanged file changes nothing, each applies to a running service only
when a deployment replaces its tasks, or changes what the default is about.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.labels import accesscontrol, httplabels, publishing
from api.rules.specs.specparts import with_container
from api.types.labels import INTERNAL_ONLY, MESH
from api.types.network import Network
from api.types.swarm import EndpointSpec, PortConfig, ServiceSpec
from cli.swarm.deploy.checks.differences import uses_host_network
from cli.swarm.deploy.model import Stack, StackService
from cli.swarm.deploy.swarm import Deployed
from cli.swarm.deploy.translate.deferred import replaces_tasks

PORTS_IGNORED: Final = "ports has no effect with network_mode: host, because the program opens its ports on the host"
HOST_LOOPBACK: Final = (
    "has a port on a loopback address, which would be public with network_mode: host. Remove network_mode, or remove "
    "ports and let the program listen on 127.0.0.1"
)
LOCAL_MESH: Final = (
    f"has only internal networks, so {MESH}: local cannot reach its tasks. Use {MESH}: proxy, or add a network that is "
    "not internal"
)
HOST_PORT: Final = (
    "has only internal networks, so a port with mode: host cannot reach its tasks. Remove mode: host, or add a network "
    "that is not internal"
)


class Exposure:
    """For one deployment. Call `prepare` before anything compares a spec with the running one, and `complete` when
    the task templates are final."""

    def __init__(self, stack: Stack, current: Mapping[str, Deployed], networks: Sequence[Network]) -> None:
        self.refusals: list[str] = []
        self.notes: list[str] = []
        self.lost_outbound: list[str] = []
        """The services whose tasks have had outbound access only through their port or route."""
        self._stack = stack
        self._current = current
        self._internal = _find_internal(stack, networks)

    def prepare(self) -> None:
        for service, before in self._services():
            was_marked = before is not None and INTERNAL_ONLY in before.task_template.container_spec.labels
            # The label stays without a port or route too, because its removal would replace the tasks.
            needs_mark = was_marked or httplabels.is_on_ingress(service.spec)
            if needs_mark and self._is_internal(service.spec) and not self._has_unintended_outbound(before):
                _mark_as_internal(service)

    def complete(self) -> None:
        for service, before in self._services():
            is_replaced = before is None or replaces_tasks(service, before)
            if uses_host_network(service.spec):
                self._apply_host_network(service, before, is_replaced=is_replaced)
            is_affected = self._is_internal(service.spec) and httplabels.is_on_ingress(service.spec)
            if is_affected and is_replaced and self._has_unintended_outbound(before):
                _mark_as_internal(service)
                self.lost_outbound.append(service.spec.name)
            spec = service.spec
            is_marked = INTERNAL_ONLY in spec.task_template.container_spec.labels
            if is_marked and spec.on_mesh and spec.labels.get(MESH) == "local":
                self.refusals.append(f"{spec.name}: {LOCAL_MESH}")
            if is_marked and any(port.on_host for port in _ports_of(spec)):  # it leads to the gateway bridge
                self.refusals.append(f"{spec.name}: {HOST_PORT}")
            known = accesscontrol.find_bypassing_ports(before) if before is not None and not is_replaced else []
            for port in accesscontrol.find_bypassing_ports(spec):
                if _numbers_of(port) not in map(_numbers_of, known):
                    self.refusals.append(f"{spec.name}: {accesscontrol.describe_bypass(port)}")

    def _services(self) -> Iterator[tuple[StackService, ServiceSpec | None]]:
        for service in self._stack.services:
            deployed = self._current.get(service.spec.name)
            yield service, deployed.spec if deployed is not None else None

    def _is_internal(self, spec: ServiceSpec) -> bool:
        targets = {attachment.target for attachment in spec.task_template.networks}
        return bool(targets) and targets <= self._internal

    def _has_unintended_outbound(self, spec: ServiceSpec | None) -> bool:
        if spec is None or INTERNAL_ONLY in spec.task_template.container_spec.labels:
            return False
        return self._is_internal(spec) and httplabels.is_on_ingress(spec)

    def _apply_host_network(self, service: StackService, before: ServiceSpec | None, *, is_replaced: bool) -> None:
        """A port of the mesh would put the task on the ingress network in place of the host's."""
        spec = service.spec
        if before is not None and not is_replaced and _entrances_of(before) == _entrances_of(spec):
            return
        addresses = publishing.values_by_port(spec.labels).values()
        if any(publishing.is_loopback(word) for value in addresses for word in publishing.split_words(value)):
            self.refusals.append(f"{spec.name}: {HOST_LOOPBACK}")
        if before is not None and not is_replaced and httplabels.is_on_ingress(before):
            service.force = True  # only a new task gets the host's network
        if _ports_of(spec):
            service.spec = _without_ports(service)
            self.notes.append(f"{spec.name}: {PORTS_IGNORED}")


def _find_internal(stack: Stack, networks: Collection[Network]) -> set[str]:
    """Names and IDs. A deployment does not change an existing network, so that counts before the file."""
    internal = {network.name for network in stack.networks if network.internal}
    internal -= {network.name for network in networks}
    return internal | {key for network in networks if network.internal for key in (network.name, network.id)}


def _mark_as_internal(service: StackService) -> None:
    container = service.spec.task_template.container_spec
    service.spec = with_container(service.spec, replace(container, labels=container.labels | {INTERNAL_ONLY: "true"}))


def _ports_of(spec: ServiceSpec) -> list[PortConfig]:
    return spec.endpoint_spec.ports if spec.endpoint_spec is not None else []


def _numbers_of(port: PortConfig) -> tuple[int, int]:
    return port.published_port, port.target_port


def _entrances_of(spec: ServiceSpec) -> object:
    ports = {(port.protocol, port.published_port, port.target_port, port.on_host) for port in _ports_of(spec)}
    return ports, publishing.values_by_port(spec.labels)


def _without_ports(service: StackService) -> ServiceSpec:
    spec = service.spec
    about_ports = (publishing.PREFIX, publishing.TAKE_PORTS, MESH)
    spec = replace(
        spec,
        labels={name: value for name, value in spec.labels.items() if not name.startswith(about_ports)},
        endpoint_spec=replace(spec.endpoint_spec or EndpointSpec(), ports=[]),
    )
    if service.has_order or spec.update_config is None or spec.rollback_config is None:
        return spec
    # Two tasks on one host would need the same ports.
    update, rollback = (replace(config, order="stop-first") for config in (spec.update_config, spec.rollback_config))
    return replace(spec, update_config=update, rollback_config=rollback)
