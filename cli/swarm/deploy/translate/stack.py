"""The output of `docker compose config` as a stack. Pure."""

from collections.abc import Mapping
from graphlib import CycleError, TopologicalSorter
from typing import Any, Final

from api.errors import InvalidArgument
from api.types.network import IPAM, IPAMConfig, NetworkCreate
from api.types.swarm import NODE_NETWORKS
from cli.swarm.deploy.model import IMAGE, STACK, Stack, StackService, Workstation, with_default_tag
from cli.swarm.deploy.translate import service
from cli.swarm.deploy.translate.document import Findings, Section
from cli.swarm.deploy.translate.files import Files
from cli.swarm.deploy.translate.projectvolumes import ProjectVolumes

NAME_MAX: Final = 63


def translate(name: str, config: Mapping[str, Any], workstation: Workstation) -> tuple[Stack, Findings]:
    """Raises InvalidArgument for an invalid value. What a swarm cannot do is in the findings."""
    findings = Findings()
    document = Section(config, findings)
    document.get("name")
    document.get("version")
    document.get("volumes")
    files = Files(name, document, workstation)
    relations = service.read_relations(document)
    volumes = ProjectVolumes(name, config, workstation)
    services = [
        service.translate(name, key, document, relations, files, volumes, workstation) for key in relations.services
    ]
    if not services:
        raise InvalidArgument("cannot deploy: the file has no services, or none in the enabled profiles")
    if long_names := [member.spec.name for member in services if len(member.spec.name) > NAME_MAX]:
        raise InvalidArgument(
            f"cannot deploy: {long_names[0]} has more than the {NAME_MAX} characters of a DNS name. Rename the service "
            "in the file, or choose a shorter name for the stack"
        )
    built = {with_default_tag(translated.spec.labels[IMAGE]) for translated in services if translated.build}
    afresh = {with_default_tag(translated.spec.labels[IMAGE]) for translated in services if translated.builds_afresh}
    for member in services:
        member.builds_afresh = with_default_tag(member.spec.labels[IMAGE]) in afresh
        member.build = with_default_tag(member.spec.labels[IMAGE]) in built
    stack = Stack(name=name, services=_sort_by_dependency(services))
    stack.files = list({(file.kind, file.spec.name): file for file in files.used.values()}.values())
    used = {attachment.target for member in services for attachment in member.spec.task_template.networks}
    for key, declared in document.get("networks", {}).items():
        if (network := (declared or {}).get("name", key)) in used - NODE_NETWORKS:
            section = document.section_of("networks", key)
            if section.get("external"):
                section.ignore_rest()  # it exists already, so its other keys have no effect, under Compose either
                stack.external_networks.append(network)
            else:
                stack.networks.append(_translate_network(name, network, section))
    findings.unsupported += [f"{path}: a swarm has no such setting" for path in document.unread()]
    return stack, findings


def _sort_by_dependency(services: list[StackService]) -> list[StackService]:
    named = {member.spec.name: member for member in services}
    if len(named) < len(services):
        raise InvalidArgument("cannot deploy: the names of two services differ only in . and -, so rename one")
    try:
        return [
            named[name] for name in TopologicalSorter({n: member.after for n, member in named.items()}).static_order()
        ]
    except CycleError as error:
        raise InvalidArgument(f"cannot deploy: depends_on has a cycle: {' -> '.join(error.args[1])}") from None


def _translate_network(stack: str, name: str, network: Section) -> NetworkCreate:
    driver, options = network.text("driver", "overlay"), network.get_pairs("driver_opts")
    if driver == "bridge":
        driver = "overlay"
        for option in [option for option in options if option.startswith("com.docker.network.bridge.")]:
            network.note(f"driver_opts.{option}", "has no effect on an overlay network")
            del options[option]
    if network.get_flag("enable_ipv6") and not network.get_flag("internal"):
        network.note("enable_ipv6", "tasks use IPv6 among themselves, but cannot connect to the internet over it")
    ipam = network.get_section("ipam")
    pools = [
        IPAMConfig(
            subnet=pool.text("subnet"),
            ip_range=pool.text("ip_range"),
            gateway=pool.text("gateway"),
            auxiliary_addresses=pool.get_pairs("aux_addresses") or None,
        )
        for pool in ipam.get_sections("config")
    ]
    return NetworkCreate(
        name=name,
        driver=driver,
        scope="swarm",
        internal=network.get_flag("internal"),
        attachable=network.get_flag("attachable"),
        ipam=IPAM(driver=ipam.text("driver", "default"), options=ipam.get_pairs("options") or None, config=pools),
        enable_ipv4=network.get("enable_ipv4"),
        enable_ipv6=network.get("enable_ipv6"),
        options=options,
        labels=network.get_pairs("labels") | {STACK: stack},
    )
