"""The lines of a plan that no comparison of specs gives: what a new service is, and which update is an outage. Pure."""

import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from api.rules.labels import httplabels, publishing
from api.types.datarecords import SLOT
from api.types.httpproxy import WAIT_S
from api.types.labels import CANARY, MESH, SCHEDULE, VOLUMES
from api.types.lease import is_exclusive
from api.types.mountsharing import has_writable_data, repository_of
from api.types.swarm import HOST_NETWORK, Mount, PortConfig, ServiceSpec, UpdateConfig
from api.types.swarm_views import NodeView
from api.types.volumelocations import SHARE_LABEL
from base.text import parse_release_series, parse_whole_number
from cli.swarm.deploy.model import DATABASE_IMAGES, IMAGE, StackService, mounts_of
from cli.swarm.deploy.nodes import possible_nodes
from cli.swarm.deploy.swarm import replicas_of

NAMES_MAX: Final = 5
START_FIRST: Final = "set deploy.update_config.order: start-first"
_WAITS_SINCE: Final = (0, 11)
"""The first release whose proxy lets requests wait."""
_NODE_LINE: Final = re.compile(r"run (?P<service>\S+) on (?P<node>[^,]+), for (?P<reason>.*)", re.DOTALL)
_BIND_MOUNT: Final = "its bind mount"


def describe_new_service(
    service: StackService, nodes: Sequence[NodeView], *, show_values: bool = False
) -> Iterator[str]:
    """The indented lines below `create service`. Variables and arguments may hold passwords, so need `show_values`."""
    spec = service.spec
    container = spec.task_template.container_spec
    image = spec.labels.get(IMAGE, container.image)
    ports = [_port_text(spec, port) for port in _ports_of(spec)]
    values = {
        "image": [f"a build of {image}" if service.build else image],
        "host names": _host_names(spec),
        "ports": [_format_names(ports)] if ports else [],
        "volumes": [_mount_text(mount, replicas_of(spec, None)) for mount in mounts_of(spec) if mount.type != "tmpfs"],
        "node": [_node_text(service, nodes)],
    }
    for title, entries in values.items():
        if entries:
            yield f"    {title}: {', '.join(entries)}"
    if show_values:
        for title, words in (("entrypoint", container.command), ("command", container.args)):
            if words:
                yield f"    {title}: {shlex.join(words)}"
        for variable in container.env:
            name, _, value = variable.partition("=")
            yield f"    environment.{name}: {value}"


def describe_outage(
    before: ServiceSpec, service: StackService, nodes: Sequence[NodeView], *, advises: bool, listens: bool = False
) -> str:
    """For an update that replaces the tasks: an indented line that names the addresses which no task serves meanwhile.
    Empty if there are none. `advises`: the line also says which key of the file avoids an outage.
    `listens`: the present tasks have a port open, so other services may call them by name."""
    after = service.spec
    config = after.update_config or UpdateConfig()
    if after.mode.is_job or SCHEDULE in after.labels:
        return ""
    if after.mode.on_each_node:
        tasks = len(possible_nodes(service, nodes))
    else:
        replicas_before = replicas_of(before, None)
        tasks = min(replicas_before, _replicas_or(after, replicas_before))
    at_once = min(config.parallelism or tasks, parse_whole_number(after.labels.get(CANARY, "")) or tasks)
    if config.order == "start-first" or not 0 < tasks <= at_once:
        return ""
    addresses = [address for address in _addresses_of(after) if address in _addresses_of(before)]
    if not addresses and listens:
        addresses = [after.name]
    if not addresses:
        return ""
    waiting = [host for host in _list_waiting_hosts(after, nodes) if host in addresses]
    down = [address for address in addresses if address not in waiting]
    effects = [f"requests for {_format_names(waiting)} wait meanwhile, for up to {WAIT_S} s"] if waiting else []
    if down:
        effects.append(f"{_format_names(down)} {'is' if len(down) == 1 else 'are'} down meanwhile")
    if tasks > 1:
        reason, advice = "all tasks stop at once", "To avoid that, set deploy.update_config.parallelism: 1"
    else:
        reason, advice = "its update order is stop-first", _advice_for_one_task(after)
    line = f"    {', and '.join(effects)}, because {reason}"
    return f"{line}. {advice}" if advises and down else line


def _list_waiting_hosts(spec: ServiceSpec, nodes: Sequence[NodeView]) -> list[str]:
    """The host names whose requests wait for the next task. Any node may get them, or become the leader."""
    if any(() < parse_release_series(node.description.engine.engine_version) < _WAITS_SINCE for node in nodes):
        return []
    routes = (route for route in httplabels.routes(spec.labels) if not route.policy.maintenance)
    return list(dict.fromkeys(host for route in routes for host in route.hosts))


def describe_opened_ports(before: ServiceSpec | None, after: ServiceSpec) -> Iterator[str]:
    """An indented line for the ports that other machines can reach from now on. Many hosts have no firewall, and files
    from development often publish a database."""
    known = set(_list_open_ports(before)) if before is not None else set()
    by_place: dict[str, list[str]] = {}
    for name, place in _list_open_ports(after):
        if (name, place) not in known:
            by_place.setdefault(place, []).append(name)
    for place, names in by_place.items():
        yield f"    port {_format_names(names)} will be open on {place}, unless a firewall closes it"


def _list_open_ports(spec: ServiceSpec) -> Iterator[tuple[str, str]]:
    addresses = publishing.values_by_port(spec.labels)
    for port in _ports_of(spec):
        address = addresses.get(port.published_port, "")
        if address and publishing.is_loopback(address):
            continue
        mesh = "" if port.on_host else spec.labels.get(MESH, "")
        place = "the nodes of its tasks" if port.on_host or mesh == "local" else "every node"
        if address and not publishing.is_everywhere(address):
            place = f"{address} of {place}"
        number = port.published_port or f"auto:{port.target_port}"
        yield f"{number}{_protocol_suffix(port)}", place


def merge_node_lines(lines: Iterable[str]) -> list[str]:
    """Gives the services that run on one node for the same reason a single line, `run A, B on NODE, each for ...`."""
    groups: dict[tuple[str, str], list[re.Match[str]]] = {}
    merged = []
    for line in lines:
        match = _NODE_LINE.fullmatch(line)
        if match is None:
            merged.append(line)
            continue
        # Only a new service gets a node for a bind mount, and the plan lists its paths.
        reason = _BIND_MOUNT if match["reason"].startswith(_BIND_MOUNT) else match["reason"]
        groups.setdefault((match["node"], reason), []).append(match)
    for (node, reason), matches in groups.items():
        services = ", ".join(match["service"] for match in matches)
        merged.append(matches[0][0] if len(matches) == 1 else f"run {services} on {node}, each for {reason}")
    return merged


def _advice_for_one_task(spec: ServiceSpec) -> str:
    if is_exclusive(spec.labels):
        return "shoal.exclusive allows no second task"
    if spec.host_ports:
        return "A port with mode: host allows no second task on its node"
    if any(attachment.target == HOST_NETWORK for attachment in spec.task_template.networks):
        return "The host's network allows no second task on its node"
    if has_writable_data(mounts_of(spec)):
        if repository_of(spec.task_template) in DATABASE_IMAGES:
            return "A database allows no second task on its data"
        setting = START_FIRST + ("" if spec.labels.get(SHARE_LABEL) == "true" else f" and the label {SHARE_LABEL}=true")
        return f"If two tasks may write to its data at once, as with uploads but never with a database, {setting}"
    return f"If two of its tasks may run at once, {START_FIRST}"


def _replicas_or(spec: ServiceSpec, default: int) -> int:
    replicated = spec.mode.replicated
    return default if replicated is None or replicated.replicas is None else replicated.replicas


def _addresses_of(spec: ServiceSpec) -> list[str]:
    ports = [f"port {port.published_port}{_protocol_suffix(port)}" for port in _ports_of(spec) if port.published_port]
    return [*_host_names(spec), *dict.fromkeys(ports)]


def _host_names(spec: ServiceSpec) -> list[str]:
    return list(dict.fromkeys(host for route in httplabels.routes(spec.labels) for host in route.hosts))


def _ports_of(spec: ServiceSpec) -> Sequence[PortConfig]:
    return spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()


def _protocol_suffix(port: PortConfig) -> str:
    return "" if port.protocol in ("", "tcp") else f"/{port.protocol}"


def _port_text(spec: ServiceSpec, port: PortConfig) -> str:
    text = f"{port.published_port or 'auto'}:{port.target_port}{_protocol_suffix(port)}"
    if addresses := publishing.values_by_port(spec.labels).get(port.published_port):
        text += f" on {addresses}"
    return f"{text} (mode: host)" if port.on_host else text


def _mount_text(mount: Mount, replicas: int) -> str:
    source = mount.source.replace(SLOT, "1" if replicas <= 1 else f"[1-{replicas}]")
    if mount.volume_options is not None and mount.volume_options.subpath:
        source += f"/{mount.volume_options.subpath}"
    text = f"{source}:{mount.target}" if source else mount.target
    return f"{text}:ro" if mount.read_only else text


def _node_text(service: StackService, nodes: Sequence[NodeView]) -> str:
    spec = service.spec
    names = sorted(node.shown_name for node in possible_nodes(service, nodes))
    if len(names) < 2:
        return names[0] if names else "none at present"
    is_unconstrained = len(names) == len(nodes)
    if spec.mode.on_each_node:
        return "all" if is_unconstrained else f"each of {_format_names(names)}"
    text = "any" if is_unconstrained else f"any of {_format_names(names)}"
    return f"{text}, and then the one that has its data" if spec.labels.get(VOLUMES, "prefer") != "prefer" else text


def _format_names(names: Sequence[str]) -> str:
    more = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    return ", ".join(names[:NAMES_MAX]) + more
