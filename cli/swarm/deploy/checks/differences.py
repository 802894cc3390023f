"""Warnings about what a service does differently in a swarm than under Compose. Pure.

A warning needs evidence in the file or the swarm; the general differences are in the manual.
Each difference is told once, by the deployment that introduces it, so that an everyday deployment stays quiet.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Network
from typing import Final

from api.rules.labels import httplabels, publishing
from api.rules.specs.specparts import constraints_of
from api.types.labels import MESH, VOLUMES
from api.types.mountsharing import has_writable_data, repository_of
from api.types.swarm import DIRECTORY, HOST_NETWORK, HealthCheck, PortConfig, ServiceSpec
from api.types.swarm_views import NodeView
from base.clock import NS
from cli.swarm.common.servers import starts_server
from cli.swarm.deploy.model import DATABASE_IMAGES, STACK, Stack, StackService, mounts_of, pinned_image
from cli.swarm.deploy.nodes import possible_nodes
from cli.swarm.deploy.swarm import Deployed

COPIED: Final = (
    "gets copies of the project's :ro files, so it does not see an edit, unlike under Compose. Deploy again after one"
)
PATHS_MAX: Final = 3
LISTEN: Final = (
    "is set to listen on its service name, which is a virtual address, unlike under Compose. Let it listen on 0.0.0.0"
)
DOCKER_RANGE: Final = (
    "names addresses in 172.16.0.0/12, which Compose's networks have, but a swarm's are in 10.0.0.0/8 by default. "
    "If it should trust other services, add that range, or give the network a subnet"
)
LATE_CHECK_S: Final = 30
"""The default interval. A first check that comes later gets a warning."""
SOCKET: Final = (
    "the engine's socket shows only the containers of its own node. A manager's /run/shoal/swarm.sock lists all"
)
UNSEEN: Final = (
    "a proxy that reads the engine's socket finds it only on the proxy's node, and gives a 404 otherwise. Use the "
    "labels shoal.http.*, or constrain all these services to one node"
)
CLIENT_ADDRESS: Final = (
    "sees a private address in place of its client's, unless the request enters on the task's node. "
    "The label shoal.mesh keeps the address"
)
MAIL_ADDRESS: Final = (
    "may run on any of several nodes, and sends mail from the address of that node, unlike under Compose. Constrain it "
    "to the node that your SPF and reverse DNS records name"
)
LOOPBACK_LOST: Final = (
    "had a port on a loopback address, but now uses the host's network, where the program chooses its addresses. "
    "Let it listen on 127.0.0.1, or other hosts may reach it"
)
ANY_NODE: Final = "uses the host's network, so its ports answer only on the node that runs it. Constrain it to one"
OWN_NODE: Final = (
    "host-gateway is the node that runs the task, which may not be this one. Constrain the service to the node that "
    "has the program"
)
NO_VOLUME: Final = "has no volume, so it loses its data in a crash, unlike under Compose. Mount a named volume"
UDP_OVER_IPV4: Final = "its UDP ports get nothing over IPv6, unlike under Compose. A port with mode: host does"
GENERAL: Final = 'A swarm differs from Compose in a few general ways: see "Compose files" in the manual.'
_CLIENT_PORTS: Final = frozenset({25, 80, 443, 465, 587, 993})
"""Web and mail servers log their clients' addresses, or decide by them."""
_MAIL_PORTS: Final = frozenset({25, 465, 587})
_TRUST: Final = re.compile(r"TRUST|ALLOW|REAL_IP|WHITELIST")
_NO_ADDRESSES: Final = re.compile(r"HOST|DOMAIN|ORIGIN|URL")
"""Such a list has the names in requests, which are not resolved."""
_PEERS: Final = re.compile(rf"{_TRUST.pattern}|PROXIES|FORWARDED|PROXY_(IP|ADDR)", re.IGNORECASE)
"""In the name of a setting that lists the peers which a program accepts."""
_ADDRESSES: Final = re.compile(r"(?<![\d.])(?:\d{1,3}\.){1,3}(?:\*|\d{1,3}(?:/\d{1,2})?)")
_COMPOSE_SUBNETS: Final = IPv4Network("172.16.0.0/12")
_SWARM_SUBNETS: Final = IPv4Network("10.0.0.0/16")
"""The first 256 of the default pool."""
_PROXY_LABEL: Final = re.compile(r"traefik\.(enable|http\.|tcp\.|udp\.|frontend\.)|caddy(_\d+)?(\.|$)")


def find_warnings(
    stack: Stack, current: Mapping[str, Deployed], nodes: int, image_checks: Mapping[str, HealthCheck]
) -> Iterator[str]:
    """`nodes`: how many the swarm has. `image_checks`: from `images.health_checks`."""
    specs = [*(service.spec for service in stack.services), *stack.unselected]
    with_subnet = {network.name for network in stack.networks if network.ipam and network.ipam.config}
    for service in stack.services:
        spec, before = service.spec, current.get(service.spec.name)
        known = (
            {*_warn_about_spec(before.spec, nodes, image_checks), *_warn_about_names(before.spec, specs)}
            if before
            else set()
        )
        warnings = [
            text
            for text in (*_warn_about_spec(spec, nodes, image_checks), *_warn_about_names(spec, specs))
            if text not in known
        ]
        targets = {attachment.target for attachment in spec.task_template.networks}
        if copied := sorted(set(service.copied_files) - (_file_paths_of(before.spec) if before is not None else set())):
            # The paths are part of the subject, so that the stack's services still share one line.
            more = f" and {len(copied) - PATHS_MAX} more" if len(copied) > PATHS_MAX else ""
            yield f"{spec.name} ({', '.join(copied[:PATHS_MAX])}{more}): {COPIED}"
        is_in_pool = bool(targets - with_subnet - {HOST_NETWORK})
        if is_in_pool and _names_docker_range(spec) and not (before and _names_docker_range(before.spec)):
            warnings.append(DOCKER_RANGE)
        if before is not None and uses_host_network(spec) and _has_loopback_port(before.spec):
            warnings.append(LOOPBACK_LOST)
        known_names = set(_find_container_names(before.spec, stack)) if before is not None else set()
        if names := [name for name in _find_container_names(spec, stack) if name not in known_names]:
            warnings.append(
                f"names the container {', '.join(names)}, but a task's container has a generated name. container_name "
                "is only an alias on networks"
            )
        yield from (f"{spec.name}: {text}" for text in warnings)


def notes_on_placement(stack: Stack, current: Mapping[str, Deployed]) -> Iterator[str]:
    """After the plan for the data, which may keep a service on this manager. It then has the addresses that it would
    have under Compose."""
    if len(stack.nodes) < 2:
        return
    readers = [service for service in stack.services if _reads_socket(service.spec)]
    specs = [reader.spec for reader in readers]
    has_new_reader = any(spec.name not in current or not _reads_socket(current[spec.name].spec) for spec in specs)
    for service in stack.services:
        before = current.get(service.spec.name)
        is_new = has_new_reader or before is None or not _is_proxied(before.spec)
        # The proxy may also belong to another stack.
        if is_new and _is_proxied(service.spec) and not _shares_node_with(service, readers, stack.nodes):
            yield f"{service.spec.name}: {UNSEEN}"
        known = _warn_about_ports(before.spec) if before is not None else []
        texts = [text for text in _warn_about_ports(service.spec) if text not in known]
        node_ids = [node.id for node in possible_nodes(service, stack.nodes)] if texts else []
        if CLIENT_ADDRESS in texts and node_ids != [stack.this_node]:
            yield f"{service.spec.name}: {CLIENT_ADDRESS}"
        if MAIL_ADDRESS in texts and len(node_ids) > 1:
            yield f"{service.spec.name}: {MAIL_ADDRESS}"


def _warn_about_ports(spec: ServiceSpec) -> list[str]:
    """The warnings that apply unless the service's node is known."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else []
    public = [port for port in ports if not _is_on_loopback(spec, port)]
    texts = []
    if MESH not in spec.labels and any(not port.on_host and port.published_port in _CLIENT_PORTS for port in public):
        texts.append(CLIENT_ADDRESS)
    if not spec.mode.on_each_node and any(port.published_port in _MAIL_PORTS for port in public):
        texts.append(MAIL_ADDRESS)
    return texts


def _is_on_loopback(spec: ServiceSpec, port: PortConfig) -> bool:
    return publishing.is_loopback(publishing.values_by_port(spec.labels).get(port.published_port, "0.0.0.0"))


def _has_loopback_port(spec: ServiceSpec) -> bool:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else []
    return not uses_host_network(spec) and any(_is_on_loopback(spec, port) for port in ports)


def unchanged_jobs(stack: Stack, changed: Collection[str]) -> Iterator[str]:
    """Compose runs an awaited job again with each `up`."""
    awaited = {name for service in stack.services if service.spec.name in changed for name in service.after}
    for service in stack.services:
        if service.spec.mode.is_job and service.spec.name in awaited and service.spec.name not in changed:
            key = service.spec.name.removeprefix(f"{service.spec.labels[STACK]}_")
            yield (
                f"{service.spec.name}: is unchanged, so it does not run again, unlike under Compose. To run it, pass "
                f"--force-recreate --no-deps --service {key}"
            )


def _warn_about_spec(spec: ServiceSpec, nodes: int, image_checks: Mapping[str, HealthCheck]) -> Iterator[str]:
    check = find_health_check(spec, image_checks)
    has_data = has_writable_data(mounts_of(spec))
    if has_data and check is not None and not check.start_period and check.interval > LATE_CHECK_S * NS:
        yield (
            f"a task that fills an empty volume or directory takes no connections for {check.interval // NS} s, "
            "until its first regular health check. With a start_period, that check comes after 5 s"
        )
    if repository_of(spec.task_template) in DATABASE_IMAGES and _is_server_without_volume(spec):
        yield NO_VOLUME
    if _listens_on_own_name(spec):
        yield LISTEN
    yield from _unreadable_files(spec)
    addresses = publishing.values_by_port(spec.labels)
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else []
    if any(port.protocol == "udp" and not port.on_host and port.published_port not in addresses for port in ports):
        yield UDP_OVER_IPV4
    if nodes < 2:
        return
    if _reads_socket(spec) and not spec.mode.on_each_node:
        yield SOCKET
    is_anywhere = not spec.mode.on_each_node and not constraints_of(spec)
    if uses_host_network(spec) and is_anywhere and VOLUMES not in spec.labels:
        yield ANY_NODE
    names_gateway = any("host-gateway" in entry for entry in spec.task_template.container_spec.hosts)
    if names_gateway and is_anywhere:
        yield OWN_NODE


def _is_server_without_volume(spec: ServiceSpec) -> bool:
    """With a command of its own, the image may be a client. A tmpfs says that the data is not meant to last."""
    container = spec.task_template.container_spec
    has_default_program = not container.command and (not container.args or container.args[0].startswith("-"))
    runs_server = has_default_program or starts_server([*container.command, *container.args])
    has_place = any(not mount.read_only and mount.target != "/dev/shm" for mount in container.mounts)
    return runs_server and not has_place and not spec.mode.is_job


def _warn_about_names(spec: ServiceSpec, specs: Collection[ServiceSpec]) -> Iterator[str]:
    """About settings that name another service of the file."""
    container = spec.task_template.container_spec
    test = " ".join(container.healthcheck.test) if container.healthcheck and not spec.mode.is_job else ""
    variables = (entry.partition("=") for entry in container.env)
    trusted = [(key, value) for key, _, value in variables if _TRUST.search(key) and not _NO_ADDRESSES.search(key)]
    # Most services have neither, and a large file would spend seconds on all pairs.
    if not test and not trusted:
        return
    own_names = _aliases_of(spec)
    for other in specs:
        names = _aliases_of(other) - own_names
        for name in sorted(names):
            if name in test and _connects_to(name, test):
                yield (
                    f"its health check connects to {name}. A task takes no connections until it is healthy, and is "
                    "replaced whenever it is unhealthy, unlike under Compose. Let it test only the service itself"
                )
        if other.endpoint_spec is not None and other.endpoint_spec.mode == "dnsrr":
            continue
        for variable, value in trusted:
            for name in sorted(names.intersection(re.split(r"[\s,;]+", value))):
                yield (
                    f"{variable} names {name}, which is a virtual address, and not the one from which that service "
                    f"connects, unlike under Compose. Write tasks.{name}, or give it deploy.endpoint_mode: dnsrr"
                )


def _connects_to(name: str, command: str) -> bool:
    """The name alone does not show that: `pg_isready -U app -d app` names a user and a database."""
    host = rf"{re.escape(name)}(?![\w.@-])"
    after_prefix = rf"(//|@|/dev/tcp/|-h ?|--host[= ]|\b(curl|wget|nc|ping)( -\S+)* ){host}"
    before_port = rf"(?<![\w./-]){host}[: ]\d{{2,5}}(?![\w.@>])"
    return re.search(f"{after_prefix}|{before_port}", command) is not None


def _aliases_of(spec: ServiceSpec) -> set[str]:
    return {alias for attachment in spec.task_template.networks for alias in attachment.aliases}


def _file_paths_of(spec: ServiceSpec) -> set[str]:
    """The paths of its secrets and configs in the container."""
    container = spec.task_template.container_spec
    files = [*(secret.file for secret in container.secrets), *(config.file for config in container.configs)]
    return {file.name for file in files if file is not None}


def _setting_texts_of(spec: ServiceSpec) -> list[str]:
    container = spec.task_template.container_spec
    return [*container.env, " ".join([*container.command, *container.args])]


def _names_docker_range(spec: ServiceSpec) -> bool:
    labels = spec.task_template.container_spec.labels
    for text in (*_setting_texts_of(spec), *(f"{name}={value}" for name, value in labels.items())):
        networks = _networks_in(text)
        # Elsewhere a single address is that of a server, for example in a private cloud network.
        lists_peers = _PEERS.search(text.partition("=")[0]) is not None
        relevant = [network for network in networks if lists_peers or network.num_addresses > 1]
        has_compose = any(network.overlaps(_COMPOSE_SUBNETS) for network in relevant)
        if has_compose and not any(network.supernet_of(_SWARM_SUBNETS) for network in networks):
            return True
    return False


def _networks_in(text: str) -> list[IPv4Network]:
    """Written as `172.18.0.1`, `172.16.0.0/12` or `172.18.*`."""
    networks = []
    for word in _ADDRESSES.findall(text):
        *numbers, last = word.split(".")
        if last == "*":
            word = f"{'.'.join([*numbers, '0', '0', '0'][:4])}/{8 * len(numbers)}"
        with suppress(ValueError):  # such as a version number
            networks.append(IPv4Network(word, strict=False))
    return networks


def _listens_on_own_name(spec: ServiceSpec) -> bool:
    if spec.endpoint_spec is not None and spec.endpoint_spec.mode == "dnsrr":
        return False
    # A container's host name is its own address, as under Compose.
    names = _aliases_of(spec) - {spec.task_template.container_spec.hostname}
    return any(
        re.search(rf"(?i)(listen|bind)[\w.-]*[= ](?!-)(\S*(//|,))?{re.escape(name)}(?![\w.-])", text)
        for name in names
        for text in _setting_texts_of(spec)
        if "advertise" not in text.partition("=")[0].lower()
    )


def _unreadable_files(spec: ServiceSpec) -> Iterator[str]:
    """Only numbers can be compared here. A user's name, and the image's `USER`, are known inside the container."""
    container = spec.task_template.container_spec
    user, _, group = container.user.partition(":")
    for file in (secret.file for secret in container.secrets):
        if file is None or file.mode == DIRECTORY or file.mode & 0o004 or user in ("0", "root", file.uid):
            continue
        if file.mode & 0o040 and file.gid in (group, *container.groups):
            continue
        runs_as = f"the service runs as user {user}" if user else "its image may have another USER"
        yield f"only user {file.uid} can read {file.name} (mode {file.mode:04o}), and {runs_as}"


def uses_host_network(spec: ServiceSpec) -> bool:
    return any(attachment.target == HOST_NETWORK for attachment in spec.task_template.networks)


def find_health_check(spec: ServiceSpec, image_checks: Mapping[str, HealthCheck]) -> HealthCheck | None:
    """The one that decides whether a task serves. What the file leaves out comes from the image."""
    own, inherited = spec.task_template.container_spec.healthcheck, image_checks.get(pinned_image(spec))
    check = own or inherited
    if own is not None and inherited is not None:
        check = HealthCheck(
            test=own.test or inherited.test,
            interval=own.interval or inherited.interval,
            start_period=own.start_period or inherited.start_period,
        )
    if check is None or check.test == ["NONE"] or spec.mode.is_job:
        return None
    return check


def is_server(spec: ServiceSpec, image_checks: Mapping[str, HealthCheck]) -> bool:
    """Whether it has a route, a port or a health check."""
    has_ports = spec.endpoint_spec is not None and bool(spec.endpoint_spec.ports)
    return has_ports or bool(httplabels.routes(spec.labels)) or find_health_check(spec, image_checks) is not None


def _reads_socket(spec: ServiceSpec) -> bool:
    sources = (mount.source for mount in spec.task_template.container_spec.mounts if mount.type == "bind")
    return any(source.endswith(("/docker.sock", "/shoal.sock")) for source in sources)


def _is_proxied(spec: ServiceSpec) -> bool:
    """For Traefik, Caddy's Docker proxy or nginx-proxy, which read the labels and variables of containers."""
    container = spec.task_template.container_spec
    if container.labels.get("traefik.enable") == "false" or httplabels.HOST in spec.labels or _reads_socket(spec):
        return False
    has_label = any(_PROXY_LABEL.match(name) for name in container.labels)
    return has_label or any(variable.startswith("VIRTUAL_HOST=") for variable in container.env)


def _shares_node_with(service: StackService, readers: Collection[StackService], nodes: Sequence[NodeView]) -> bool:
    own = possible_nodes(service, nodes)
    return len(own) == 1 and any(possible_nodes(reader, nodes) == own for reader in readers)


def _find_container_names(spec: ServiceSpec, stack: Stack) -> list[str]:
    """Those of other services that a service with the engine's socket has as a whole argument or value. In a URL, or
    before a port, the name is an alias, which works."""
    if not _reads_socket(spec):
        return []
    words = {word for text in _setting_texts_of(spec) for word in re.split(r"""[\s=,;"']+""", text)}
    names = [service.container_name for service in stack.services if service.spec.name != spec.name]
    return sorted(words.intersection(filter(None, names)))
