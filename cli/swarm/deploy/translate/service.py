"""One service of a Compose file as a service spec. Pure."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.rules.labels import httplabels, publishing, runoptions
from api.types.genericresource import DiscreteResource, GenericResource
from api.types.labels import AFTER, DEPENDS_ON, DEPLOYED_BY, DNS, SCHEDULE, VOLUMES
from api.types.lease import is_exclusive
from api.types.mountsharing import is_persistent, writable_local_volumes
from api.types.swarm import (
    HOST_NETWORK,
    ContainerSpec,
    Driver,
    EndpointSpec,
    GlobalJob,
    GlobalService,
    NetworkAttachmentConfig,
    Placement,
    PlacementPreference,
    Platform,
    PortConfig,
    ReplicatedJob,
    ReplicatedService,
    ResourceRequirements,
    Resources,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    SpreadOver,
    TaskSpec,
    UpdateConfig,
)
from base.clock import NS
from cli.swarm.deploy.model import IMAGE, STACK, StackService, Workstation, service_name
from cli.swarm.deploy.translate import references
from cli.swarm.deploy.translate.container import container_spec
from cli.swarm.deploy.translate.document import Section
from cli.swarm.deploy.translate.files import Files
from cli.swarm.deploy.translate.mounts import Mounts
from cli.swarm.deploy.translate.projectvolumes import ProjectVolumes

COMPLETED: Final = "service_completed_successfully"
_READ_BY_COMPOSE: Final = ("profiles", "env_file", "label_file", "extends", "expose", "attach")
"""Compose has applied these, or they change nothing in a running service."""
_WITHOUT_EFFECT: Final = {
    "develop": "only `docker compose watch` uses it",
    "external_links": "services on a common network find each other by name",
    "cpu_shares": "use deploy.resources.reservations.cpus",
}
_UNSUPPORTED: Final = {
    "mac_address": "each task gets its own address",
    "post_start": "run the command in the entrypoint",
    "pre_stop": "handle the stop signal in the entrypoint",
    "pre_start": f"use a separate service, and depends_on with {COMPLETED}",
}

PORTS_MAX: Final = 10_000
"""More never fit into a service's spec. The managers would say so too, but only after all checks of a deployment."""


class Relations(NamedTuple):
    """What the services of a file say about each other. It is read once, because a file can have hundreds."""

    services: Mapping[str, Section]
    awaited: set[str]
    """Those whose completion another one waits for."""
    link_aliases: Mapping[str, list[str]]
    """By service, the names that the `links` of others give it."""
    backends: set[str]
    """Those on which a service with a route depends."""


def read_relations(document: Section) -> Relations:
    services = document.get_named_sections("services")
    awaited: set[str] = set()
    backends: set[str] = set()
    link_aliases: dict[str, list[str]] = {}
    for service in services.values():
        dependencies = _translate_dependencies(service, services)
        awaited.update(name for name, has_to_complete in dependencies.items() if has_to_complete)
        if httplabels.HOST in service.get_pairs("labels") | service.get_section("deploy").get_pairs("labels"):
            backends.update(dependencies)
        for link in service.get_texts("links"):
            linked, _, alias = link.partition(":")
            link_aliases.setdefault(linked, []).append(alias)
    return Relations(services, awaited, link_aliases, backends)


def translate(
    stack: str,
    name: str,
    document: Section,
    relations: Relations,
    files: Files,
    volumes: ProjectVolumes,
    workstation: Workstation,
) -> StackService:
    services = relations.services
    service = services[name]
    deploy = service.get_section("deploy")
    _report_unsupported_keys(service)
    container, run_labels = container_spec(service, workstation)
    mounts = Mounts(stack, service_name(stack, name), document, service, files, volumes, workstation)
    secrets, configs = files.references_of_service(service)
    image = service.text("image") or f"{stack}-{name}"
    own_labels = service.get_pairs("labels")
    container = replace(
        container,
        image=image,
        labels=own_labels | {STACK: stack},
        mounts=mounts.mounts,
        secrets=secrets + mounts.secrets,
        configs=configs + mounts.configs,
    )
    endpoint, port_labels = _translate_endpoint(service)
    after = _translate_dependencies(service, services)
    mode = _translate_mode(service, awaited=name in relations.awaited)
    labels = run_labels | port_labels | files.variables(service)
    if after:
        entries = (other.replace(".", "-") + (":completed" if completed else "") for other, completed in after.items())
        labels[AFTER] = ",".join(entries)
    networks = _translate_networks(name, document, relations)
    if not mode.is_job and _checks_own_name(container, service_name(stack, name), networks):
        labels[DNS] = "self"
    if not mode.on_each_node and (writable_local_volumes(container.mounts) or mounts.directories):
        labels[VOLUMES] = "stay"
    user_labels = {key: value for key, value in own_labels.items() if key.partition(".")[0] == "shoal"}
    user_labels |= deploy.get_pairs("labels")
    labels |= references.resolve_labels(stack, user_labels, document, files)
    labels |= {STACK: stack, IMAGE: image, DEPLOYED_BY: "shoal"}
    if after and AFTER not in user_labels:
        labels[DEPENDS_ON] = labels[AFTER]
    template = TaskSpec(
        container_spec=container,
        resources=_translate_resources(service),
        restart_policy=_restart_policy(service, is_job=mode.is_job),
        placement=_translate_placement(service),
        networks=networks,
        log_driver=_log_driver(service.get_section("logging")),
    )
    spec = ServiceSpec(
        name=service_name(stack, name), labels=labels, task_template=template, mode=mode, endpoint_spec=endpoint
    )
    return StackService(
        spec=_with_update_configs(spec, deploy, is_backend=name in relations.backends),
        after=[service_name(stack, other) for other in after],
        restarts_with=[
            service_name(stack, other) for other in after if service.get("depends_on")[other].get("restart")
        ],
        has_volume_policy=VOLUMES in user_labels,
        copied_files=[file.name for file in mounts.copied],
        restarts_by_default=not (
            mode.is_job or "restart" in service or "condition" in deploy.get_section("restart_policy")
        ),
        container_name=service.text("container_name"),
        build=service.get("build") is not None,
        builds_afresh=any(service.get("build", {}).get(key) for key in ("no_cache", "pull")),
        pull_policy=service.text("pull_policy"),
        http_ports=_list_http_ports(service),
        has_deploy_resources=bool(deploy.get("resources")),
        has_order="order" in deploy.get_section("update_config"),
        project_paths=sorted(set(mounts.project_paths)),
        directories=mounts.directories,
        external_volumes=mounts.external_volumes,
        plan_lines=mounts.plan_lines,
        warnings=mounts.warnings,
    )


def _checks_own_name(container: ContainerSpec, name: str, networks: list[NetworkAttachmentConfig]) -> bool:
    """Otherwise the health check of a new task would reach the old one, and pass."""
    words = re.findall(r"[\w.-]+", " ".join(container.healthcheck.test)) if container.healthcheck else []
    return not {name, *(alias for network in networks for alias in network.aliases)}.isdisjoint(words)


def _report_unsupported_keys(service: Section) -> None:
    for key in _READ_BY_COMPOSE:
        service.get(key)
    for key, reason in _WITHOUT_EFFECT.items():
        if key in service:
            service.note(key, f"has no effect: {reason}")
    for key, hint in _UNSUPPORTED.items():
        if key in service:
            service.refuse(key, f"services have no such setting: {hint}")
    if sources := service.get_texts("volumes_from"):
        reason = "services have no such setting: mount the same named volume in both services"
        service.refuse("volumes_from", reason, has_data=not all(source.endswith(":ro") for source in sources))


def _translate_dependencies(service: Section, services: Mapping[str, Section]) -> dict[str, bool]:
    """For each dependency, whether it has to complete. An optional one may be in a profile that is not enabled."""
    declared = sorted(service.get("depends_on", {}).items())
    return {name: dependency.get("condition") == COMPLETED for name, dependency in declared if name in services}


def _translate_mode(service: Section, *, awaited: bool) -> ServiceMode:
    """`awaited`: another service waits for its completion, so it is a job."""
    deploy = service.get_section("deploy")
    scale, replicas = service.optional_integer("scale"), deploy.optional_integer("replicas")
    replicas = scale if replicas is None else replicas
    match deploy.text("mode", "replicated"), awaited:
        case "replicated", False:
            return ServiceMode(replicated=ReplicatedService(replicas=replicas))
        case "global", False:
            return ServiceMode(global_=GlobalService())
        case (("replicated" | "replicated-job"), _):
            return ServiceMode(replicated_job=ReplicatedJob(max_concurrent=replicas, total_completions=replicas))
        case (("global" | "global-job"), _):
            return ServiceMode(global_job=GlobalJob())
    raise deploy.invalid_key_error("mode", "it must be replicated, global, replicated-job or global-job")


def _restart_policy(service: Section, *, is_job: bool) -> RestartPolicy:
    word, _, attempts = service.text("restart").partition(":")
    conditions = {"no": "none", "on-failure": "on-failure", "always": "any", "unless-stopped": "any"}
    if word not in ("", *conditions) or (attempts and not attempts.isdecimal()):
        raise service.invalid_key_error(
            "restart", 'it must be "no", always, unless-stopped, on-failure or on-failure:COUNT'
        )
    policy = service.get_section("deploy").get_section("restart_policy")
    condition = policy.text("condition", conditions.get(word, "none" if is_job and not policy else "any"))
    condition = conditions.get(condition, condition)  # Compose accepts the words of `restart` here too
    if condition not in ("", "none", "on-failure", "any"):
        raise policy.invalid_key_error("condition", "it must be none, on-failure or any")
    return RestartPolicy(
        condition=condition,
        delay=policy.get_duration("delay"),
        max_attempts=policy.get_integer("max_attempts", int(attempts or 0)),
        window=policy.get_duration("window"),
    )


def _translate_resources(service: Section) -> ResourceRequirements:
    resources = service.get_section("deploy").get_section("resources")
    limits, reservations = resources.get_section("limits"), resources.get_section("reservations")
    quota = max(service.get_number("cpu_quota"), 0) / (service.get_number("cpu_period") or 100_000)
    generic = [
        section.get_section("discrete_resource_spec") for section in reservations.get_sections("generic_resources")
    ]
    return ResourceRequirements(
        memory_swappiness=service.optional_integer("mem_swappiness"),
        limits=Resources(
            nano_cpus=round(limits.get_number("cpus", service.get_number("cpus", quota)) * NS),
            memory_bytes=max(limits.size("memory"), service.size("mem_limit")),
            pids=limits.get_integer("pids") or service.get_integer("pids_limit"),
        ),
        reservations=Resources(
            nano_cpus=round(reservations.get_number("cpus") * NS),
            memory_bytes=max(reservations.size("memory"), service.size("mem_reservation")),
            generic_resources=[
                GenericResource(
                    discrete_resource_spec=DiscreteResource(
                        kind=resource.text("kind"), value=resource.get_integer("value")
                    )
                )
                for resource in generic
            ],
        ),
    )


def _translate_placement(service: Section) -> Placement:
    placement = service.get_section("deploy").get_section("placement")
    system, architecture, *_ = [*service.text("platform").split("/"), ""]
    spreads = [
        SpreadOver(spread_descriptor=preference.text("spread")) for preference in placement.get_sections("preferences")
    ]
    return Placement(
        constraints=placement.get_texts("constraints"),
        preferences=[PlacementPreference(spread=spread) for spread in spreads],
        max_replicas=placement.get_integer("max_replicas_per_node"),
        platforms=[Platform(os=system, architecture=architecture)] if system else [],
    )


def _log_driver(logging: Section) -> Driver | None:
    return Driver(name=logging.text("driver"), options=logging.get_pairs("options")) if logging else None


def _translate_networks(name: str, document: Section, relations: Relations) -> list[NetworkAttachmentConfig]:
    service = relations.services[name]
    names = [name, service.text("container_name"), service.text("hostname")]
    names += relations.link_aliases.get(name, [])
    if mode := service.text("network_mode"):
        if mode in ("host", "bridge"):
            return [NetworkAttachmentConfig(target=mode)]
        service.refuse("network_mode", f"a task cannot use {mode}: {_instead_of(mode)}")
    attachments = []
    for key, attachment in service.get_named_sections("networks").items():
        for address in ("ipv4_address", "ipv6_address"):
            if address in attachment:
                attachment.refuse(address, "the swarm assigns addresses: connect to the service by its name")
        aliases = [alias for alias in (*names, *attachment.get_texts("aliases")) if alias and "{{" not in alias]
        options = attachment.get_pairs("driver_opts")
        if "interface_name" in attachment:
            options["com.docker.network.endpoint.ifname"] = attachment.text("interface_name")
        target = document.section_of("networks", key).text("name", key)
        attachments.append(
            NetworkAttachmentConfig(target=target, aliases=list(dict.fromkeys(aliases)), driver_opts=options)
        )
    return attachments


def _instead_of(network_mode: str) -> str:
    if network_mode == "none":
        return "use a network with internal: true"
    return (
        "tasks share no network namespace. Put both services on one network, and connect by name instead of "
        "localhost. Behind a VPN container, use a network with internal: true and that container's proxy"
    )


def _translate_endpoint(service: Section) -> tuple[EndpointSpec, dict[str, str]]:
    """Also returns the labels that restrict ports to addresses."""
    ports: list[PortConfig] = []
    addresses: dict[int, list[str]] = {}
    entries = service.get_sections("ports")
    if len(entries) > PORTS_MAX:
        raise service.invalid_key_error(
            "ports",
            f"it has {len(entries)} ports, and a service can publish at most {PORTS_MAX}. Publish a smaller range, or "
            "use network_mode: host",
        )
    for entry in entries:
        first, _, last = entry.text("published", "0").partition("-")
        if not (first or "0").isdecimal():
            raise entry.invalid_key_error("published", "it must be a port number")
        if last:
            entry.note("published", f"the swarm publishes port {first} for all tasks, not a range")
        port = PortConfig(
            name=entry.text("name"),
            protocol=entry.text("protocol", "tcp"),
            target_port=entry.get_integer("target"),
            published_port=int(first or 0),
            publish_mode=entry.text("mode", "ingress"),
        )
        address = entry.text("host_ip")
        if address and not port.published_port:
            entry.refuse("host_ip", "a port on one address needs a published port number")
            continue
        addresses.setdefault(port.published_port, []).append(address)
        ports.append(port)
    labels = {}
    for number, wanted in addresses.items():
        if all(wanted):
            labels[f"{publishing.PREFIX}{number}"] = ",".join(dict.fromkeys(wanted))
        elif any(wanted):
            raise service.invalid_key_error("ports", f"port {number} is published both with and without an address")
    mode = service.get_section("deploy").text("endpoint_mode", "vip")
    return EndpointSpec(mode=mode, ports=list(dict.fromkeys(ports))), labels


def _list_http_ports(service: Section) -> list[int]:
    entries = service.get_sections("ports")
    return sorted({entry.get_integer("target") for entry in entries if entry.text("app_protocol").lower() == "http"})


def _with_update_configs(spec: ServiceSpec, deploy: Section, *, is_backend: bool) -> ServiceSpec:
    if spec.mode.is_job:
        for key in ("update_config", "rollback_config"):
            if key in deploy:
                deploy.note(key, "has no effect on a job")
        return spec
    policy = spec.task_template.restart_policy
    ends = policy is not None and policy.condition == "none"  # a task that exits with 0 would cause a rollback
    order = "start-first" if _can_overlap(spec, is_backend=is_backend) else "stop-first"
    update = _update_config(deploy.get_section("update_config"), "pause" if ends else "rollback", order)
    rollback = _update_config(deploy.get_section("rollback_config"), "pause", update.order)
    return replace(spec, update_config=update, rollback_config=rollback)


def with_data(service: StackService) -> ServiceSpec:
    """The defaults for a service that gets its first writable volume after the translation."""
    spec = replace(service.spec, labels={VOLUMES: "stay"} | service.spec.labels)
    if service.has_order or spec.update_config is None or spec.rollback_config is None:
        return spec
    update, rollback = (replace(config, order="stop-first") for config in (spec.update_config, spec.rollback_config))
    return replace(spec, update_config=update, rollback_config=rollback)


def _can_overlap(spec: ServiceSpec, *, is_backend: bool) -> bool:
    """Whether the service takes requests, and nothing shows that an old and a new task would conflict."""
    task = spec.task_template
    exclusive = (
        any(is_persistent(mount) and not mount.read_only for mount in task.container_spec.mounts)
        or spec.host_ports
        or runoptions.options_in(spec.labels)
        or (task.placement is not None and task.placement.max_replicas)
        or is_exclusive(spec.labels)
        or any(attachment.target == HOST_NETWORK for attachment in task.networks)
    )
    # A node may have room for only one task with a reservation, and the update would then fail.
    reserves = task.resources is not None and task.resources.reservations not in (None, Resources())
    is_called = is_backend and not reserves and SCHEDULE not in spec.labels
    return (spec.on_mesh or httplabels.HOST in spec.labels or is_called) and not exclusive


def _update_config(config: Section, failure_action: str, order: str) -> UpdateConfig:
    return UpdateConfig(
        parallelism=config.get_integer("parallelism", 1),
        delay=config.get_duration("delay") or 0,
        failure_action=config.text("failure_action", failure_action),
        monitor=config.get_duration("monitor") or 0,
        max_failure_ratio=config.get_number("max_failure_ratio"),
        order=config.text("order", order),
    )
