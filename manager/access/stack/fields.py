"""The class of each field of the specs of services, networks, secrets and configs. Pure."""

import posixpath
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

import msgspec

from api.errors import InvalidArgument
from api.rules.access.grants import GRANT_MAX, Need, host_path, registry_needs, ungrantable_need
from api.types import swarm
from api.types.base import fields_of
from api.types.mountsharing import is_anonymous
from api.types.network import OPTION_MTU
from api.types.secret import DependencySpec, SecretBody
from manager.access.stack import labels, references, sizes
from manager.access.stack.ownership import Ownership, may_coincide, mounts_of
from manager.access.stack.tasks import added_capabilities
from manager.access.stack.volumes import needs_of_mount
from manager.controlapi.ports import check_free
from manager.controlapi.validate import network_attachments_of
from manager.cron.schedule import is_cronjob_image
from manager.spec.logins import registry_of

Rule = Callable[[Ownership, Any], Iterable[Need]]
"""Gets the struct that has the field, and decides on everything below the field."""

_DEFAULT_CAPABILITIES: Final = frozenset(
    "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE SETFCAP SETGID SETPCAP SETUID "  # noqa: SIM905
    "SYS_CHROOT".split()
)
_OWN_SYSCTLS: Final = re.compile(
    r"net\.core\.somaxconn|net\.ipv4\.(ip_local_port_range|ip_unprivileged_port_start|ping_group_range|tcp_syncookies"
    r"|tcp_fin_timeout|tcp_keepalive_(time|intvl|probes))"
)
"""They affect only the container's network namespace."""
_OWN_ULIMITS: Final = ("core", "nofile", "nproc", "stack")
_LOCAL_LOGS: Final = ("", "json-file", "local", "none")
_LOCAL_LOG_OPTIONS: Final = ("compress", "env", "labels", "max-buffer-size", "max-file", "max-size", "mode")
_CREDENTIAL: Final = re.compile(
    r"((?:pass\w*|token|secret\w*)=|user(?:name)?=[^,%]*%)[^,{]*(?:,,[^,{]*)*", re.IGNORECASE
)


class Fields:
    def __init__(self, free: str, **rules: Rule) -> None:
        """`free`: the fields that need no grant. Structs in them have entries of their own."""
        self.free, self.rules = frozenset(free.split()), rules


def needs_of(owner: Ownership, value: object) -> Iterator[Need]:
    """Of a spec, or a part of one."""
    if isinstance(value, list):
        for element in value:
            yield from needs_of(owner, element)
    elif isinstance(value, msgspec.Struct):
        fields = FIELDS.get(type(value), Fields(""))
        for field in fields_of(type(value)):
            part = getattr(value, field.name)
            if field.name in fields.free:
                yield from needs_of(owner, part)
            elif part and field.name in fields.rules:
                yield from fields.rules[field.name](owner, value)
            elif part:
                yield ungrantable_need(f"the field {field.encode_name}")


def _needs_of_options(
    kind: str, driver: swarm.Driver, free_drivers: Iterable[str], free: Iterable[str] = ()
) -> Iterator[Need]:
    """Grants are printed and audited, so they lack passwords."""
    if driver.name not in free_drivers:
        yield Need(f"{kind}:driver={driver.name}")
    for name in driver.options.keys() - free:
        option = f"{name}={driver.options[name]}"
        if len(option) > GRANT_MAX:
            yield ungrantable_need("an option that is longer than a grant")
        else:
            yield Need(f"{kind}:" + _CREDENTIAL.sub(r"\1", option))


def _log_driver(owner: Ownership, task: swarm.TaskSpec) -> Iterator[Need]:
    """A tag's template can print the options of the node's default driver, which may have a collector's login."""
    driver = task.log_driver or swarm.Driver()
    is_local = bool(driver.name) and driver.name in _LOCAL_LOGS
    return _needs_of_options(
        "log-option", driver, _LOCAL_LOGS, (*_LOCAL_LOG_OPTIONS, "tag") if is_local else _LOCAL_LOG_OPTIONS
    )


def _with_link_check(owner: Ownership, mount: swarm.Mount, need: Need) -> Iterator[Need]:
    """Whoever writes to a directory can replace a path below it with a link to anywhere on the host."""
    yield from needs_of_mount(owner, need, mount)
    for grant in owner.scope.grants:
        above = host_path(grant)
        if above and not grant.endswith(":ro") and host_path(need.text).startswith(f"{above}/"):
            yield Need(f"security:mount-below={above}")


def _needs_of_mount(owner: Ownership, mount: swarm.Mount) -> Iterator[Need]:
    if mount.type == "bind":
        # `..` after a link leads elsewhere than its text says, and a colon could pass for the grant's suffix.
        if ".." in mount.source.split("/") or ":" in mount.source:
            yield ungrantable_need(f"the path {mount.source}")
        yield from _with_link_check(owner, mount, Need(f"bind:{posixpath.normpath(mount.source)}"))
    elif mount.type not in ("volume", "tmpfs"):
        yield ungrantable_need(f"a mount of the type {mount.type}")
    elif mount.source and not owner.owns_volume(mount.source):
        yield from needs_of_mount(owner, Need(f"volume:{mount.source}"), mount)
    elif mount.source:
        # A node creates the volume with the options of the first service that needs it.
        for spec in owner.own_specs:
            for other in mounts_of(spec):
                if may_coincide(mount.source, other.source):
                    yield from _driver_options(owner, other, mount)


def _volume_options(owner: Ownership, mount: swarm.Mount) -> Iterator[Need]:
    options = mount.volume_options or swarm.VolumeOptions()
    yield from needs_of(owner, msgspec.structs.replace(options, driver_config=None))
    yield from _driver_options(owner, mount, mount)
    if is_anonymous(mount) and mount.read_only:  # an administrator's deployment may keep it as a writable mount
        yield from needs_of(owner, msgspec.structs.replace(mount, read_only=False))


def _driver_options(owner: Ownership, first: swarm.Mount, mount: swarm.Mount) -> Iterator[Need]:
    """`first` creates the volume. The grants name it, so that the options of two volumes cannot be combined."""
    options = first.volume_options or swarm.VolumeOptions()
    for need in _needs_of_options(
        f"volume-option:{first.source}", options.driver_config or swarm.Driver(), ("", "local")
    ):
        yield from _with_link_check(owner, mount, need)


def _needs_of_image(owner: Ownership, container: swarm.ContainerSpec) -> Iterator[Need]:
    """`specs.py` checks the rest."""
    yield from registry_needs(registry_of(container))
    if is_cronjob_image(container.image):  # the leader leaves these labels of all stacks to such a service
        yield Need("label:swarm.cronjob")


def _needs_of_capabilities(owner: Ownership, container: swarm.ContainerSpec) -> Iterator[Need]:
    return (Need(f"capability:{name}") for name in added_capabilities(container) - _DEFAULT_CAPABILITIES)


def _needs_of_sysctls(owner: Ownership, container: swarm.ContainerSpec) -> Iterator[Need]:
    return (Need(f"sysctl:{name}") for name in container.sysctls if not _OWN_SYSCTLS.fullmatch(name))


def _needs_of_variables(owner: Ownership, container: swarm.ContainerSpec) -> Iterator[Need]:
    for name in container.secret_env.values():
        yield from references.needs_of_dependency(owner, "secret", name)


def _needs_of_secret(owner: Ownership, secret: swarm.SecretReference) -> Iterator[Need]:
    return references.needs_of_dependency(owner, "secret", secret.secret_name, secret.secret_id)


def _needs_of_config(owner: Ownership, config: swarm.ConfigReference) -> Iterator[Need]:
    return references.needs_of_dependency(owner, "config", config.config_name, config.config_id)


def _needs_of_ports(owner: Ownership, endpoint: swarm.EndpointSpec) -> Iterator[Need]:
    for port in endpoint.ports:
        grant = f"port:{port.published_port or 'auto'}/{port.protocol.lower() or 'tcp'}".removesuffix("/tcp")
        try:
            check_free(owner.other_services, swarm.ServiceSpec(endpoint_spec=swarm.EndpointSpec(ports=[port])), "")
        except InvalidArgument as error:  # a grant would not help
            yield ungrantable_need(f"{grant}: {error.message}")
        else:
            yield Need(grant)
    yield from needs_of(owner, endpoint.ports)


def _needs_of_template(owner: Ownership, spec: swarm.ServiceSpec) -> Iterator[Need]:
    """A container's host name is an alias on each of its networks."""
    container = msgspec.structs.replace(spec.task_template.container_spec, mounts=mounts_of(spec))
    yield from needs_of(owner, msgspec.structs.replace(spec.task_template, container_spec=container))
    yield from sizes.needs_of_templates(spec.task_template.container_spec)
    if hostname := spec.task_template.container_spec.hostname:
        for attachment in network_attachments_of(spec):
            yield from references.needs_of_aliases(owner, msgspec.structs.replace(attachment, aliases=[hostname]))


def _older_networks(owner: Ownership, spec: swarm.ServiceSpec) -> Iterator[Need]:
    for network in spec.networks:
        if isinstance(network, str):
            yield from references.needs_of_network(owner, network)
        else:
            yield from needs_of(owner, network)


def _needs_of_labels(
    owner: Ownership, part: swarm.VolumeOptions | swarm.NetworkSpec | DependencySpec
) -> Iterator[Need]:
    return labels.needs_of_object(owner, part.labels)


def _make_grant_rule(template: str, unless: Callable[[Any], bool] = lambda part: False) -> Rule:
    """`template`: the grant, in which `{0}` is the struct."""

    def rule(owner: Ownership, part: Any) -> Iterator[Need]:
        if not unless(part):
            yield Need(template.format(part))

    return rule


def _make_refusing_rule(what: str) -> Rule:
    return lambda owner, part: [ungrantable_need(what)]


def leave_to_spec_checks(owner: Ownership, part: object) -> list[Need]:
    """For names and images, which `specs.py` checks: they depend on more than the spec."""
    return []


_DEPENDENCY: Final = Fields("data templating", name=leave_to_spec_checks, labels=_needs_of_labels)
FIELDS: Final[dict[type, Fields]] = {
    swarm.ServiceSpec: Fields(
        "mode update_config rollback_config endpoint_spec",
        name=leave_to_spec_checks,
        labels=labels.needs_of_service,
        task_template=_needs_of_template,
        networks=_older_networks,
    ),
    swarm.TaskSpec: Fields(
        "container_spec resources restart_policy placement networks force_update",
        log_driver=_log_driver,
        pinned_image=leave_to_spec_checks,
    ),
    swarm.ContainerSpec: Fields(
        "command args hostname env dir user groups tty open_stdin read_only mounts stop_signal stop_grace_period "
        "healthcheck hosts dns_config privileges init capability_drop ulimits secrets configs wait_for_attach",
        image=_needs_of_image,
        labels=lambda owner, container: labels.needs_of_container(owner, container.labels),
        sysctls=_needs_of_sysctls,
        capability_add=_needs_of_capabilities,
        oom_score_adj=_make_grant_rule("resource:oom-score", unless=lambda container: container.oom_score_adj > 0),
        secret_env=_needs_of_variables,
    ),
    swarm.Mount: Fields(
        "target read_only consistency bind_options tmpfs_options",
        type=_needs_of_mount,
        source=_needs_of_mount,
        volume_options=_volume_options,
    ),
    swarm.BindOptions: Fields(
        "non_recursive create_mountpoint read_only_force_recursive",
        propagation=_make_grant_rule(
            "security:propagation", unless=lambda bind: bind.propagation in ("private", "rprivate")
        ),
        read_only_non_recursive=_make_grant_rule("security:writable-submounts"),
    ),
    swarm.VolumeOptions: Fields(
        "no_copy subpath", labels=_needs_of_labels, driver_config=_make_refusing_rule("a driver")
    ),
    swarm.TmpfsOptions: Fields("size_bytes mode options"),
    swarm.Privileges: Fields("seccomp app_armor no_new_privileges"),
    swarm.SeccompOptions: Fields(
        "",
        mode=_make_grant_rule("security:seccomp", unless=lambda seccomp: seccomp.mode == "default"),
        profile=_make_grant_rule("security:seccomp"),
    ),
    swarm.AppArmorOptions: Fields(
        "", mode=_make_grant_rule("security:apparmor", unless=lambda armor: armor.mode == "default")
    ),
    swarm.Ulimit: Fields(
        "soft hard", name=_make_grant_rule("ulimit:{0.name}", unless=lambda limit: limit.name in _OWN_ULIMITS)
    ),
    swarm.SecretReference: Fields("file", secret_id=_needs_of_secret, secret_name=_needs_of_secret),
    swarm.ConfigReference: Fields(
        "file",
        config_id=_needs_of_config,
        config_name=_needs_of_config,
        runtime=_make_refusing_rule("a runtime config"),
    ),
    swarm.FileTarget: Fields("name uid gid mode"),
    swarm.HealthCheck: Fields("test interval timeout retries start_period start_interval"),
    swarm.DNSConfig: Fields("nameservers search options"),
    swarm.ResourceRequirements: Fields("limits reservations swap_bytes memory_swappiness"),
    swarm.Resources: Fields(
        "nano_cpus memory_bytes pids cpu memory", generic_resources=_make_grant_rule("resource:generic")
    ),
    swarm.RestartPolicy: Fields("condition delay max_attempts window"),
    swarm.Placement: Fields("constraints preferences max_replicas platforms"),
    swarm.PlacementPreference: Fields("spread"),
    swarm.SpreadOver: Fields("spread_descriptor"),
    swarm.Platform: Fields("architecture os"),
    swarm.NetworkAttachmentConfig: Fields(
        "",
        target=lambda owner, attachment: references.needs_of_network(owner, attachment.target),
        aliases=references.needs_of_aliases,
        driver_opts=lambda owner, link: _needs_of_options(
            "network-option", swarm.Driver(options=link.driver_opts), [""]
        ),
    ),
    swarm.ServiceMode: Fields("replicated global_ replicated_job global_job"),
    swarm.ReplicatedService: Fields("replicas"),
    swarm.ReplicatedJob: Fields("max_concurrent total_completions"),
    swarm.UpdateConfig: Fields("parallelism delay failure_action monitor max_failure_ratio order"),
    swarm.EndpointSpec: Fields("mode", ports=_needs_of_ports),
    swarm.PortConfig: Fields("name protocol target_port published_port publish_mode"),
    swarm.NetworkSpec: Fields(
        "internal attachable ipam_options ipv6",
        name=leave_to_spec_checks,
        labels=_needs_of_labels,
        driver_configuration=lambda owner, network: _needs_of_options(
            "network-option", network.driver_configuration, ("", "overlay"), ("encrypted", OPTION_MTU)
        ),
        ingress=_make_refusing_rule("the role of the ingress network"),
        of_nodes=_make_grant_rule("network-option:driver={0.driver_configuration.name}"),
        config_from=_make_grant_rule("network:{0.config_from}"),
    ),
    swarm.IPAMOptions: Fields(
        "configs", driver=lambda owner, ipam: _needs_of_options("network-option:ipam", ipam.driver, ("", "default"))
    ),
    swarm.IPAMPool: Fields("range gateway auxiliary", subnet=_make_grant_rule("network-option:subnet={0.subnet}")),
    swarm.Driver: Fields("name options"),  # only as the template engine; the other drivers are below a rule
    DependencySpec: _DEPENDENCY,
    SecretBody: _DEPENDENCY,
}
