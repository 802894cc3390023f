"""A task as the engine's create request, from its ContainerSpec (v1.24 "Create a service"). Pure.

The engine refuses by name: the task is rejected with a helpful reason.
"""

from collections.abc import Callable, Sequence

import msgspec

from api.errors import Forbidden, InvalidArgument
from api.rules.labels import httplabels, publishing, runoptions
from api.types.container import (
    CreateBody,
    Empty,
    HealthConfig,
    HostConfig,
    LogConfig,
    NetworkingConfig,
    RestartPolicy,
    Ulimit,
)
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings, PortBinding
from api.types.genericresource import to_environment
from api.types.labels import CREATE_SUBPATH_LABEL, INTERNAL_ONLY
from api.types.mount import Mount as EngineMount
from api.types.objects import Task
from api.types.swarm import HOST_NETWORK, DNSConfig, HealthCheck, Mount, Privileges, ResourceRequirements, VolumeOptions
from api.types.victims import oom_score_of
from base.clock import NS
from worker.engine.containers.config.hostconfig import CPU_QUOTA_US_MIN, INT64_MAX, MEMORY_BYTES_MIN

LABEL = "com.docker.swarm."
CPU_PERIOD_US = 100_000
NANO_CPUS_MIN = 10_000_000


def create_body(
    task: Task,
    cpus: int = 1,
    *,
    memory_bytes: int = 0,
    options: bool = False,
    of_interface: Callable[[str], Sequence[str]] = lambda name: (),
) -> CreateBody:
    """The container of a task on a node with so many CPUs and so much memory.

    Args:
        options: the node allows those of `runoptions`.
        of_interface: the addresses of an interface of the node.

    Raises: InvalidArgument, Forbidden or NotSupported, naming the field of the spec.
    """
    spec = task.spec.container_spec
    if not spec.image:
        raise InvalidArgument("ContainerSpec: image reference must be provided")
    host = _build_host_config(task, cpus, of_interface)
    host.oom_score_adj = oom_score_of(task.spec, memory_bytes, has_route=httplabels.HOST in task.labels)
    if runoptions.options_in(task.labels):
        if not options:
            raise Forbidden(f"this node allows no labels {runoptions.PREFIX}*: --allow-service-options")
        runoptions.apply(task.labels, host)
    return CreateBody(
        image=spec.image,
        hostname=spec.hostname or ("" if host.network_mode == HOST_NETWORK else task.hostname),
        user=spec.user,
        env=[*spec.env, *to_environment(task.generic_resources)] or None,
        entrypoint=list(spec.command) or None,
        cmd=list(spec.args) or None,
        working_dir=spec.dir,
        tty=spec.tty,
        open_stdin=spec.open_stdin,
        stdin_once=spec.wait_for_attach,
        stop_signal=spec.stop_signal,
        healthcheck=_health_config(spec.healthcheck),
        labels=build_labels(task),
        exposed_ports={port: Empty() for port in host.port_bindings or {}} or None,
        host_config=host,
        networking_config=NetworkingConfig(endpoints_config=_first_endpoint(build_endpoints(task), host)),
    )


def build_endpoints(task: Task) -> dict[str, EndpointSettings]:
    """The task's endpoints on swarm networks, by the networks' ids. Without any the task is on the node's own
    bridge."""
    overlays = {
        network_attachment.network_id: EndpointSettings(
            ipam_config=EndpointIPAMConfig(ipv4_address=network_attachment.addresses[0].partition("/")[0]),
            driver_opts=dict(network_attachment.driver_opts) or None,
        )
        for network_attachment in task.networks
        if network_attachment.addresses
    }
    requested = {attachment.target: attachment for attachment in task.spec.networks}
    options = {INTERNAL_ONLY: "true"} if INTERNAL_ONLY in task.spec.container_spec.labels else {}
    if ports := sorted({route.backend.port for route in httplabels.routes(task.labels)}):
        options[httplabels.PORT] = ",".join(map(str, ports))
    if options:
        for network_id in overlays.keys() - requested.keys():  # the ingress network
            overlays[network_id].driver_opts = options
    return overlays | {
        network.id: EndpointSettings(
            # The managers don't know these addresses, so only containers of this node find the service by its names.
            aliases=[task.service_name, f"tasks.{task.service_name}", *requested[network.id].aliases],
            driver_opts=dict(requested[network.id].driver_opts) or None,
        )
        for network in task.node_networks
    }


def _first_endpoint(wanted: dict[str, EndpointSettings], host: HostConfig) -> dict[str, EndpointSettings]:
    """A container is created on a single network; it joins the others before its start. A network of the swarm wins
    over the host's: services with both are made for the former's addresses."""
    for network_id, settings in wanted.items():
        host.network_mode = network_id
        return {network_id: settings}
    return {}


def build_labels(task: Task) -> dict[str, str]:
    """The user's container labels, and the labels of the task, which can't be overridden."""
    ours = {
        "node.id": task.node_id,
        "service.id": task.service_id,
        "service.name": task.service_name,
        "task": "",
        "task.id": task.id,
        "task.name": task.name,
    }
    return dict(task.spec.container_spec.labels) | {LABEL + key: value for key, value in ours.items()}


def named_volumes(task: Task) -> list[Mount]:
    """Mounts of volumes with a driver, options or labels of their own: made before the container."""
    return [
        mount
        for mount in task.spec.container_spec.mounts
        if mount.type == "volume" and mount.source and _has_options(mount)
    ]


def _build_host_config(task: Task, cpus: int, of_interface: Callable[[str], Sequence[str]]) -> HostConfig:
    spec, dns = task.spec.container_spec, task.spec.container_spec.dns_config or DNSConfig()
    host = HostConfig(
        ipc_mode="private",
        network_mode="bridge",
        restart_policy=RestartPolicy(name="no"),
        isolation="default",
        oom_kill_disable=False,
        mounts=[_to_engine_mount(mount) for mount in spec.mounts],
        group_add=list(spec.groups) or None,
        readonly_rootfs=spec.read_only,
        init=spec.init,
        extra_hosts=_extra_hosts(spec.hosts) or None,
        dns=list(dns.nameservers) or None,
        dns_search=list(dns.search) or None,
        dns_options=list(dns.options) or None,
        security_opt=_security_options(spec.privileges or Privileges()) or None,
        sysctls=dict(spec.sysctls) or None,
        cap_add=list(spec.capability_add) or None,
        cap_drop=list(spec.capability_drop) or None,
        ulimits=[Ulimit(name=ulimit.name, soft=ulimit.soft, hard=ulimit.hard) for ulimit in spec.ulimits],
        port_bindings=_port_bindings(task, of_interface) or None,
    )
    if any(attachment.target == HOST_NETWORK for attachment in task.spec.networks):
        host.network_mode = HOST_NETWORK
    _apply_limits(host, task.spec.resources, cpus)
    driver = task.spec.log_driver
    if driver is not None:  # without a name the engine's default driver gets the options
        host.log_config = LogConfig(type=driver.name, config=dict(driver.options))
    return host


def _port_bindings(task: Task, of_interface: Callable[[str], Sequence[str]]) -> dict[str, list[PortBinding] | None]:
    """Ports of mode host; the engine chooses unnamed host ports. All other ports are the mesh's."""
    by_port: dict[str, list[PortBinding] | None] = {}
    addresses = publishing.values_by_port(task.labels)
    for port in task.host_ports:
        key = f"{port.target_port}/{port.protocol}"
        at: Sequence[str] = ("",)
        if (attachment := addresses.get(port.published_port)) is not None:
            # An interface stands for its IPv4 addresses: a node without userland-proxy has no ports at others.
            at = publishing.resolve_addresses(
                attachment, lambda name: [address for address in of_interface(name) if ":" not in address]
            )
            if not at:
                raise InvalidArgument(
                    f"label {publishing.PREFIX}{port.published_port}: no address here for {attachment!r}"
                )
        bindings = [PortBinding(host_ip=address, host_port=str(port.published_port or "")) for address in at]
        by_port[key] = [*(by_port.get(key) or []), *bindings]
    return by_port


def _extra_hosts(lines: list[str]) -> list[str]:
    """Lines of /etc/hosts in the form of `--add-host`."""
    parts = [line.split() for line in lines]
    return [f"{name}:{address}" for address, *names in parts for name in names]


def _security_options(privileges: Privileges) -> list[str]:
    options = ["no-new-privileges"] if privileges.no_new_privileges else []
    if privileges.seccomp is not None and privileges.seccomp.mode == "unconfined":
        options.append("seccomp=unconfined")
    elif privileges.seccomp is not None and privileges.seccomp.mode == "custom":
        options.append(f"seccomp={privileges.seccomp.profile.decode(errors='replace')}")
    if privileges.app_armor is not None and privileges.app_armor.mode == "disabled":
        options.append("apparmor=unconfined")
    return options


def _health_config(check: HealthCheck | None) -> HealthConfig | None:
    if check is None:
        return None
    config = HealthConfig(**msgspec.structs.asdict(check))
    config.test = config.test or None
    return config


def _apply_limits(host: HostConfig, resources: ResourceRequirements | None, cpus: int) -> None:
    if resources is None:
        return
    if resources.limits is not None:
        host.memory = resources.limits.memory_bytes
        host.pids_limit = max(-1, resources.limits.pids) or None  # -1 lifts the default limit of tasks
        wanted = resources.limits.nano_cpus
        if NANO_CPUS_MIN <= wanted <= cpus * NS:
            host.nano_cpus = wanted
        elif wanted:  # the engine refuses such a number of CPUs
            host.cpu_period = CPU_PERIOD_US
            host.cpu_quota = max(CPU_QUOTA_US_MIN, wanted * CPU_PERIOD_US // NS)
    if resources.swap_bytes is not None and host.memory:
        host.memory_swap = -1 if resources.swap_bytes < 0 else min(host.memory + resources.swap_bytes, INT64_MAX)
    host.memory_swappiness = resources.memory_swappiness
    if resources.reservations is not None:
        reserved = resources.reservations.memory_bytes
        if reserved >= MEMORY_BYTES_MIN and (not host.memory or reserved <= host.memory):
            host.memory_reservation = reserved  # the engine refuses any other, and the scheduler alone counts it


def _to_engine_mount(mount: Mount) -> EngineMount:
    """In the engine's form. The volume's maker uses its options (`named_volumes`)."""
    fields = msgspec.structs.asdict(mount)
    options = mount.volume_options
    if mount.source and options is not None:
        labels = {name: value for name, value in options.labels.items() if name == CREATE_SUBPATH_LABEL}
        fields["volume_options"] = VolumeOptions(no_copy=options.no_copy, subpath=options.subpath, labels=labels)
    return EngineMount(**fields)


def _has_options(mount: Mount) -> bool:
    options = mount.volume_options
    return options is not None and (options.driver_config is not None or bool(options.labels))
