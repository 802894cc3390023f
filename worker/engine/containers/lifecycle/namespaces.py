"""Namespaces shared between containers, and the container's request to the networks package."""

import contextlib
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, NotFound
from api.types.container import ContainerConfig, HostConfig
from api.types.labels import NO_OUTBOUND
from worker.engine.containers.config import links
from worker.engine.containers.deps import Deps
from worker.engine.containers.endpoints import networks_of
from worker.engine.containers.model import ContainerRecord
from worker.engine.interfaces import NOT_IN_HOST_MODE, NetworkRequest

_ONCE = {"pid": "container {0} is not running", "ipc": "can't join IPC of container {0}: container {0} is not running"}

CLUSTER_NODE_LABELS = ("io.x-k8s.kind.cluster", "k3d.cluster", "created_by.minikube.sigs.k8s.io")
"""Nodes of kind, k3d and minikube make their gateway the name server, because their pods cannot reach 127.0.0.11. They
expect to redirect it by editing dockerd's iptables rules, and cannot edit ours."""


def network_request(
    deps: Deps, record: ContainerRecord, *, checking: bool = False, linked: Sequence[links.Linked] = ()
) -> NetworkRequest:
    """The container's request to the networks package. Raises Conflict if the container joins the network of a stopped
    container, unless `checking`."""
    config, host_config = record.config, record.host_config
    mode = "none" if config.network_disabled else host_config.network_mode
    alone = False
    if record.left_mode and not config.network_disabled:
        left = networks_of(record, None)
        own = "bridge" if mode == "default" else mode
        mode, alone = own if own in left else next(iter(left), ""), not left
        # Only the container's own mode shares a namespace, and authorization plugins rely on that.
        if mode != own and mode == "host":
            raise InvalidArgument(NOT_IN_HOST_MODE)
        if mode != own and mode.startswith("container:"):
            raise InvalidArgument(f"invalid network {mode}: set it as HostConfig.NetworkMode")
    join = None
    if mode.startswith("container:") and not checking:
        join = Path(resolve_namespace(deps, mode, "net"))
    return NetworkRequest(
        container_id=record.id,
        container_name=record.name,
        hostname=config.hostname,
        domainname=config.domainname,
        mode=mode,
        alone=alone,
        join=join,
        endpoints={} if config.network_disabled else record.endpoints,
        ports={port: bindings for port, bindings in (host_config.port_bindings or {}).items() if bindings},
        exposed=sorted(config.exposed_ports or {}),
        publish_all=host_config.publish_all_ports,
        dns=[server for server in host_config.dns or [] if server],
        dns_search=[domain for domain in host_config.dns_search or [] if domain],
        dns_options=[option for option in host_config.dns_options or [] if option],
        extra_hosts=[*(host_config.extra_hosts or []), *map(links.host_entry, linked)],
        mac_address=config.mac_address,
        without_ipv6=without_ipv6(host_config.sysctls or {}),
        gateway_dns=any(label in (config.labels or {}) for label in CLUSTER_NODE_LABELS),
        no_outbound=NO_OUTBOUND in (config.labels or {}),
        link_prefix="veth" if deps.defaults.replace_docker else "sv",
        directory=deps.layout.directory(record.id),
        userns=deps.remap_of(record).namespace,
    )


def with_joined_network(deps: Deps, config: ContainerConfig, host: HostConfig) -> tuple[ContainerConfig, HostConfig]:
    """For the mode `container:NAME`: that container's ID, which a rename does not break, and its host name. As in
    dockerd, it need not exist before the start. Until it does, the settings stay as they are."""
    if not host.network_mode.startswith("container:"):
        return config, host
    other = deps.store.find(host.network_mode.removeprefix("container:"))
    if other is None:
        return config, host
    names = other.record.config
    config = replace(config, hostname=names.hostname, domainname=names.domainname)
    return config, replace(host, network_mode=f"container:{other.id}")


def shapes_links(sysctls: Mapping[str, str]) -> bool:
    """Whether the links must be there when the runtime applies these settings: those of a link need the link, and
    defaults for new links would change the container's own."""
    return any(name.startswith(("net.ipv4.", "net.ipv6.")) for name in sysctls)


def without_ipv6(sysctls: Mapping[str, str]) -> bool:
    """Whether the container's loopback has no IPv6: by that dockerd decides."""
    return any(sysctls.get(f"net.ipv6.conf.{link}.disable_ipv6", "0").strip() != "0" for link in ("all", "lo"))


async def resolve_links(deps: Deps, record: ContainerRecord) -> list[links.Linked]:
    """The targets of the container's links on the default bridge. Raises Conflict for a target that has stopped. A link
    to a removed container is left out, as in dockerd, until another container has its name."""
    existing = [(name, alias) for name, alias in _parse_links(record) if deps.store.find(name) is not None]
    return [await _resolve_target(deps, record, name, alias) for name, alias in existing]


async def link_env(deps: Deps, record: ContainerRecord) -> list[str]:
    """Variables of the container's links, for a command in it. Links whose target has stopped or gone have none: the
    command can run without them."""
    variables: list[str] = []
    for name, alias in _parse_links(record):
        with contextlib.suppress(Conflict, NotFound):
            variables += links.link_variables(record.name, await _resolve_target(deps, record, name, alias))
    return variables


def _parse_links(record: ContainerRecord) -> list[tuple[str, str]]:
    host_config = record.host_config
    linked = links.is_on_default_bridge(host_config) and "bridge" in networks_of(record, None)
    return [links.parse_link(link) for link in host_config.links or ()] if linked else []


async def _resolve_target(deps: Deps, record: ContainerRecord, name: str, alias: str) -> links.Linked:
    try:
        other = deps.store.network_owner(name)
    except NotFound:  # a 404 would say that the container with the link is not there
        raise _not_running_error(name, record, alias) from None
    sandbox = await deps.networks.sandbox_of(other.id)
    if not other.running:
        raise _not_running_error(other.record.name, record, alias)
    if "bridge" not in networks_of(other.record, sandbox):
        legacy_message = f"Cannot link to /{other.record.name}, as it does not belong to the default network"
        raise Conflict(f"container {other.id} not attached to default bridge network", legacy_message=legacy_message)
    endpoint = sandbox.endpoints.get("bridge") if sandbox is not None else None
    config = other.record.config
    ports = [*(config.exposed_ports or {}), *(other.record.host_config.port_bindings or {})]
    return links.Linked(
        alias=alias,
        name=other.record.name,
        hostname=config.hostname,
        address=endpoint.ip_address if endpoint is not None else "",
        env=tuple(config.env or []),
        ports=tuple(dict.fromkeys(ports)),
    )


def _not_running_error(name: str, record: ContainerRecord, alias: str) -> Conflict:
    return Conflict(f"Cannot link to a non running container: /{name} AS /{record.name}/{alias}")


def resolve_namespace(deps: Deps, mode: str, kind: str) -> str:
    """A namespace mode in the runtime's form: "", `host`, or a path."""
    if not mode.startswith("container:"):
        return mode if mode == "host" else ""
    try:
        other = deps.store.get(mode.removeprefix("container:"))
    except NotFound as error:
        if kind != "net":
            raise
        raise NotFound(
            f"joining network namespace of container: {error.message}", legacy_message=error.message
        ) from None
    if kind == "net":
        if not other.running:
            raise Conflict(
                f"cannot join network namespace of a non running container: container {other.record.name} is "
                f"{other.record.status.value}",
                legacy_message=f"cannot join network of a non running container: {other.id}",
            )
    elif not other.running:
        why = f"container {other.id} is not running"
        raise Conflict(f"failed to join {kind.upper()} namespace: {why}", legacy_message=_ONCE[kind].format(other.id))
    elif kind == "ipc" and other.record.host_config.ipc_mode in ("none", "private"):
        raise Conflict(
            f"failed to join IPC namespace: container {other.id}: non-shareable IPC (hint: use IpcMode:shareable "
            "for the donor container)"
        )
    return f"/proc/{other.record.pid}/ns/{kind}"
