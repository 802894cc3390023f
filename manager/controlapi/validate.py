"""Checks of specs independent of the swarm's state. Pure: raises InvalidArgument naming the field.

Source: v1.24 sections 3.7 to 3.10; texts are dockerd's, if clients know them.
"""

import ipaddress
import re

import msgspec

from api.errors import Forbidden, InvalidArgument
from api.rules.specs import constraints
from api.types.base import fields_of
from api.types.labels import BACKUP_REPOSITORY
from api.types.swarm import (
    NODE_NETWORKS,
    AppArmorOptions,
    ContainerSpec,
    EndpointSpec,
    HealthCheck,
    Mount,
    NetworkAttachmentConfig,
    NodeSpec,
    Privileges,
    ReplicatedJob,
    ReplicatedService,
    ResourceRequirements,
    Resources,
    SeccompOptions,
    ServiceMode,
    ServiceSpec,
    SwarmSpec,
    TaskSpec,
    UpdateConfig,
)
from base.clock import NS
from manager.labels.definitions import moves_a_minute
from manager.labels.validate import check_labels

NAME_LENGTH_MAX = 63
NANO_CPUS_MIN = 1_000_000
HEALTH_TIME_MIN_NS = 1_000_000
MEMORY_BYTES_MIN = 4 * 1024 * 1024
CERT_EXPIRY_MIN_NS = 3600 * NS
PREDEFINED_NETWORKS = frozenset({"bridge", "host", "none", "null", "default"})

_NAME = re.compile(r"[a-zA-Z0-9](?:[-_A-Za-z0-9]*[A-Za-z0-9])?")
_HOST = r"[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?"
_PART = r"[a-z0-9]+(?:(?:\.|__?|-+)[a-z0-9]+)*"
_IMAGE = re.compile(
    # A first part is a registry only if nothing else is possible: it has a dot, a port or a capital, or is localhost.
    rf"(?:(?:(?:localhost|{_HOST}(?:\.{_HOST})+)(?::[0-9]+)?|{_HOST}:[0-9]+|(?=[^/]*[A-Z]){_HOST})/)?{_PART}(?:/{_PART})*"
    r"(?::\w[\w.-]{0,127})?(?:@[A-Za-z][A-Za-z0-9+.\-_]*:[0-9a-fA-F]{32,})?",
    re.ASCII,
)


def service_spec(spec: ServiceSpec, before: ServiceSpec | None = None) -> ServiceSpec:
    """The spec in canonical form; raises its fault. `before`: the spec that it replaces.

    Canonical: an empty word is the default's, and each value is in the place where clients look. Absent parts stay
    absent (`manager.spec.specequal`).
    """
    _check_name(spec.name)
    spec = msgspec.structs.replace(
        spec,
        update_config=spec.update_config and default_empty_choices(spec.update_config),
        rollback_config=spec.rollback_config and default_empty_choices(spec.rollback_config),
        endpoint_spec=spec.endpoint_spec and _endpoint_words(spec.endpoint_spec),
    )
    template = _normalize_task(spec.task_template)
    check_labels(msgspec.structs.replace(spec, task_template=template, labels=_labels_to_check(spec, before)))
    _task_template(template)
    _check_networks(spec)
    _check_endpoint(spec.endpoint_spec)
    _update_config("update", spec.update_config)
    _update_config("rollback", spec.rollback_config)
    if spec.mode.is_job and spec.update_config is not None:
        raise InvalidArgument("Jobs may not have an update config")
    return msgspec.structs.replace(
        spec,
        mode=_normalize_mode(spec.mode),
        task_template=template,
    )


def _labels_to_check(spec: ServiceSpec, before: ServiceSpec | None) -> dict[str, str]:
    """Release 0.2.0 accepted a login in an S3 location. It must not block other changes of the service."""
    location = spec.labels.get(BACKUP_REPOSITORY, "")
    if before is None or not location.startswith("s3:") or location != before.labels.get(BACKUP_REPOSITORY):
        return spec.labels
    return spec.labels | {BACKUP_REPOSITORY: "s3:unchanged/location"}


def default_empty_choices[S: msgspec.Struct](part: S) -> S:
    """Clients send an empty text for an unchosen word (`Order`, `Protocol`): it means the same as none."""
    fields = fields_of(type(part))
    unsaid = {field.name: field.default for field in fields if field.default and getattr(part, field.name) == ""}
    return msgspec.structs.replace(part, **unsaid) if unsaid else part


def _endpoint_words(endpoint: EndpointSpec) -> EndpointSpec:
    return msgspec.structs.replace(
        default_empty_choices(endpoint), ports=[default_empty_choices(port) for port in endpoint.ports]
    )


def _normalize_task(task: TaskSpec) -> TaskSpec:
    resources, policy, placement = task.resources, task.restart_policy, task.placement
    if placement is not None:  # a leader of the last release fails on preferences that change nothing
        useful = [preference for preference in placement.preferences if constraints.spread_key(preference)]
        placement = msgspec.structs.replace(placement, preferences=useful)
    if resources is not None:
        resources = msgspec.structs.replace(
            resources,
            limits=_normalize_resources(resources.limits),
            reservations=_normalize_resources(resources.reservations),
        )
    if policy is not None:
        policy = msgspec.structs.replace(default_empty_choices(policy), max_attempts=policy.max_attempts or 0)
    return msgspec.structs.replace(task, resources=resources, restart_policy=policy, placement=placement)


def _normalize_resources(resources: Resources | None) -> Resources | None:
    return resources and Resources(
        nano_cpus=resources.nano_cpus or resources.cpu,
        memory_bytes=resources.memory_bytes or resources.memory,
        pids=resources.pids,
        generic_resources=resources.generic_resources,
    )


def node_spec(spec: NodeSpec) -> None:
    if spec.role not in ("worker", "manager"):
        raise InvalidArgument(f'invalid Role: "{spec.role}"')
    if spec.availability not in ("active", "pause", "drain"):
        raise InvalidArgument(f'invalid Availability: "{spec.availability}"')
    moves_a_minute(spec.labels)


def swarm_spec(spec: SwarmSpec) -> None:
    """For a spec with its defaults filled in."""
    if spec.name != "default":
        raise InvalidArgument('swarm spec must be named "default"')
    moves_a_minute(spec.labels)
    for field in ("snapshot_interval", "log_entries_for_slow_followers", "heartbeat_tick", "election_tick"):
        _check_not_negative(f"Raft.{field.title().replace('_', '')}", getattr(spec.raft, field))
    _check_not_negative("Raft.KeepOldSnapshots", spec.raft.keep_old_snapshots)
    if (spec.dispatcher.heartbeat_period or 0) < 0:
        raise InvalidArgument("heartbeat time period cannot be a negative duration")
    expiry = spec.ca_config.node_cert_expiry
    if expiry and expiry < CERT_EXPIRY_MIN_NS:
        raise InvalidArgument("minimum certificate expiry time is: 1h0m0s")
    for external in spec.ca_config.external_cas:
        if external.protocol != "cfssl":
            raise InvalidArgument(f'CAConfig.ExternalCAs: invalid protocol: "{external.protocol}"')
        if not external.url.startswith(("http://", "https://")):
            raise InvalidArgument(f'CAConfig.ExternalCAs: invalid URL: "{external.url}"')


def _check_name(name: str) -> None:
    if not name:
        raise InvalidArgument("name must be provided")
    if len(name) > NAME_LENGTH_MAX:
        raise InvalidArgument(f"name must be {NAME_LENGTH_MAX} characters or fewer")
    if not _NAME.fullmatch(name):
        raise InvalidArgument("name must be valid as a DNS name component")


def _check_not_negative(field: str, value: int | None) -> None:
    if value is not None and value < 0:
        raise InvalidArgument(f"{field} cannot be negative")


def _normalize_mode(mode: ServiceMode) -> ServiceMode:
    if (
        sum(variant is not None for variant in (mode.replicated, mode.global_, mode.replicated_job, mode.global_job))
        > 1
    ):
        raise InvalidArgument("must specify only one service mode")
    if mode.replicated_job is not None:
        return ServiceMode(replicated_job=_normalize_job(mode.replicated_job))
    if mode.global_ is not None or mode.global_job is not None:
        return mode
    replicas = mode.replicated.replicas if mode.replicated is not None else None
    if replicas is None:
        replicas = 1
    if replicas < 0:
        raise InvalidArgument("Number of replicas must be non-negative")
    return ServiceMode(replicated=ReplicatedService(replicas=replicas))


def _normalize_job(job: ReplicatedJob) -> ReplicatedJob:
    """With the defaults filled in, as clients expect."""
    for what, count in (("Maximum concurrent", job.max_concurrent), ("Total completed", job.total_completions)):
        if count is not None and count < 0:
            raise InvalidArgument(f"{what} jobs must be non-negative")
    return job.with_defaults()


def _task_template(task: TaskSpec) -> None:
    _check_container(task.container_spec)
    if task.resources is not None:
        _check_resources(task.resources.limits)
        _check_resources(task.resources.reservations)
        _check_swap(task.resources)
    if task.restart_policy is not None:
        policy = task.restart_policy
        if policy.condition not in ("none", "on-failure", "any"):
            raise InvalidArgument(f'invalid RestartCondition: "{policy.condition}"')
        _check_not_negative("TaskSpec: restart-delay", policy.delay)
        _check_not_negative("TaskSpec: restart-max-attempts", policy.max_attempts)
        _check_not_negative("TaskSpec: restart-window", policy.window)
    if task.placement is not None:
        constraints.parse(task.placement.constraints)
        _check_not_negative("Placement.MaxReplicas", task.placement.max_replicas)


def _check_container(spec: ContainerSpec) -> None:
    if not spec.image:
        raise InvalidArgument("ContainerSpec: image reference must be provided")
    if not _IMAGE.fullmatch(spec.image):
        raise InvalidArgument(f'ContainerSpec: "{spec.image}" is not a valid repository/tag')
    _check_not_negative("ContainerSpec: stop-grace-period", spec.stop_grace_period)
    if not -1000 <= spec.oom_score_adj <= 1000:
        raise InvalidArgument(f"ContainerSpec: OomScoreAdj {spec.oom_score_adj} must be between -1000 and 1000")
    if spec.healthcheck is not None:
        _check_health(spec.healthcheck)
    for line in spec.hosts:
        _host_line(line)
    _check_privileges(spec.privileges)
    for variable in spec.env:
        if not variable or variable.startswith("="):
            raise InvalidArgument(f'ContainerSpec: invalid environment variable: "{variable}"')
    targets: set[str] = set()
    for mount in spec.mounts:
        _validate_mount(mount)
        target = mount.target.rstrip("/") or "/"
        if target in targets:
            raise InvalidArgument(f"ContainerSpec: duplicate mount point: {mount.target}")
        targets.add(target)


def _check_health(check: HealthCheck) -> None:
    for name in ("interval", "timeout", "start_period", "start_interval"):
        if (value := getattr(check, name)) and value < HEALTH_TIME_MIN_NS:
            field = name.title().replace("_", "")
            raise InvalidArgument(f"ContainerSpec: {field} in HealthConfig cannot be less than 1ms")
    _check_not_negative("ContainerSpec: Retries in HealthConfig", check.retries)


def _host_line(line: str) -> None:
    """An address without names is taken, and names nothing."""
    address, *names = line.split() or [""]
    if names and address == "host-gateway":
        return
    try:
        ipaddress.ip_address(address)
    except ValueError:
        raise InvalidArgument(f'ContainerSpec: Hosts: "{line}" is not an address with names') from None


def _check_privileges(privileges: Privileges | None) -> None:
    if privileges is None:
        return
    seccomp, app_armor = privileges.seccomp or SeccompOptions(), privileges.app_armor or AppArmorOptions()
    if seccomp.mode not in ("", "default", "unconfined", "custom"):
        raise InvalidArgument(f'invalid Privileges.Seccomp.Mode: "{seccomp.mode}"')
    if bool(seccomp.profile) != (seccomp.mode == "custom"):
        raise InvalidArgument("Privileges.Seccomp: the mode custom and a Profile must be set together")
    if app_armor.mode not in ("", "default", "disabled"):
        raise InvalidArgument(f'invalid Privileges.AppArmor.Mode: "{app_armor.mode}"')


def _validate_mount(mount: Mount) -> None:
    if mount.type not in ("bind", "volume", "tmpfs"):
        raise InvalidArgument(f'invalid MountType: "{mount.type}"')
    if not mount.target.startswith("/"):
        raise InvalidArgument(f'invalid mount target, must be an absolute path: "{mount.target}"')
    if mount.type == "bind":
        if not mount.source.startswith("/"):
            raise InvalidArgument(f'invalid bind mount source, must be an absolute path: "{mount.source}"')
        propagation = mount.bind_options.propagation if mount.bind_options is not None else ""
        if propagation not in ("", "private", "rprivate", "shared", "rshared", "slave", "rslave"):
            raise InvalidArgument(f'invalid MountPropagation: "{propagation}"')
    elif mount.type == "tmpfs":
        if mount.source:
            raise InvalidArgument("invalid tmpfs source, source must be empty")
    elif "/" in mount.source:
        raise InvalidArgument(f'invalid volume mount source, must not be an absolute path: "{mount.source}"')


def _check_swap(resources: ResourceRequirements) -> None:
    if resources.swap_bytes is not None:
        if resources.limits is None or not resources.limits.memory_bytes:
            raise InvalidArgument("memory swap provided, but no memory-limit was set")
        if resources.swap_bytes < -1:
            raise InvalidArgument(f"invalid SwapBytes {resources.swap_bytes}: must be at least 0, or -1 for no limit")
    if resources.memory_swappiness is not None and not -1 <= resources.memory_swappiness <= 100:
        raise InvalidArgument(f"invalid MemorySwappiness {resources.memory_swappiness}: must be 0 to 100, or -1")


def _check_resources(resources: Resources | None) -> None:
    if resources is None:
        return
    if resources.nano_cpus and resources.nano_cpus < NANO_CPUS_MIN:
        raise InvalidArgument(f"invalid cpu value {resources.nano_cpus / 1e9:g}: Must be at least 0.001")
    if resources.memory_bytes and resources.memory_bytes < MEMORY_BYTES_MIN:
        raise InvalidArgument(f"invalid memory value {resources.memory_bytes}: Must be at least 4MiB")
    for resource in resources.generic_resources:
        wanted, name = resource.discrete_resource_spec, resource.named_resource_spec
        if name is not None and name.kind and name.value:
            continue
        if wanted is None or not wanted.kind or wanted.value < 1:
            raise InvalidArgument("Resources: GenericResources: expected a kind and a count (example: gpu=1)")


def _check_networks(spec: ServiceSpec) -> None:
    """Checks of the names alone; `networks.with_networks` looks the networks up."""
    for attachment in network_attachments_of(spec):
        if attachment.target in PREDEFINED_NETWORKS - NODE_NETWORKS:
            raise Forbidden(f"network {attachment.target} is not eligible for docker services")
        if not attachment.target:
            raise InvalidArgument("Networks: a network's name or id is needed")


def network_attachments_of(spec: ServiceSpec) -> list[NetworkAttachmentConfig]:
    """The networks in a spec. Those beside the task template count only if it has none."""
    older = [
        NetworkAttachmentConfig(target=network) if isinstance(network, str) else network for network in spec.networks
    ]
    return spec.task_template.networks or older


def _check_endpoint(endpoint: EndpointSpec | None) -> None:
    if endpoint is None:
        return
    if endpoint.mode not in ("vip", "dnsrr"):
        raise InvalidArgument(f'invalid resolution mode: "{endpoint.mode}"')
    if endpoint.mode == "dnsrr" and not all(port.on_host for port in endpoint.ports):
        raise InvalidArgument("EndpointSpec: port published with ingress mode can't be used with dnsrr mode")
    published: set[tuple[str, int]] = set()
    for port in endpoint.ports:
        if port.protocol not in ("tcp", "udp"):
            raise InvalidArgument(f'invalid protocol value "{port.protocol}"')
        if port.publish_mode not in ("ingress", "host"):
            raise InvalidArgument(f'invalid PublishMode: "{port.publish_mode}"')
        _check_port("TargetPort", port.target_port, at_least=1)
        _check_port("PublishedPort", port.published_port, at_least=0)
        key = (port.protocol, port.published_port)
        if port.published_port and key in published:
            raise InvalidArgument("EndpointSpec: duplicate published ports provided")
        published.add(key)


def _check_port(field: str, value: int, *, at_least: int) -> None:
    if not at_least <= value <= 65535:
        raise InvalidArgument(f"EndpointSpec: {field} {value} is not a port number")


def _unrecognized_value_error(what: str, word: str) -> InvalidArgument:
    return InvalidArgument(f"unrecognized {what} {word}", legacy_message=f'unrecognized {what}: "{word}"')


def _update_config(kind: str, config: UpdateConfig | None) -> None:
    """`kind`: update or rollback."""
    if config is None:
        return
    # `rollback` is for updates: a failed rollback pauses.
    if config.failure_action not in ("pause", "continue", "rollback"):
        raise _unrecognized_value_error(f"{kind} failure action", config.failure_action)
    if config.order not in ("stop-first", "start-first"):
        raise _unrecognized_value_error(f"{kind} order", config.order)
    _check_not_negative(f"{kind.title()}Config.Parallelism", config.parallelism)
    if kind != "update":
        return  # dockerd takes any numbers here, and compose files have them
    _check_not_negative("TaskSpec: update-delay", config.delay)
    _check_not_negative("TaskSpec: update-monitor", config.monitor)
    if not 0 <= config.max_failure_ratio <= 1:
        raise InvalidArgument("TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1")
