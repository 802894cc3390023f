"""The output of `docker compose config` as a stack. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from graphlib import CycleError, TopologicalSorter
from typing import Any

from api.errors import InvalidArgument
from api.types.mountsharing import is_local_volume
from api.types.network import IPAM, IPAMConfig, NetworkCreate
from api.types.swarm import NODE_NETWORKS
from cli.swarm.deploy import service
from cli.swarm.deploy.document import Findings, Section
from cli.swarm.deploy.files import Files
from cli.swarm.deploy.model import IMAGE, STACK, Stack, StackService, Workstation, tagged


def translate(name: str, config: Mapping[str, Any], workstation: Workstation) -> tuple[Stack, Findings]:
    """Raises InvalidArgument for an invalid value. What a swarm cannot do is in the findings."""
    findings = Findings()
    document = Section(config, findings)
    document.get("name")
    document.get("version")
    document.get("volumes")
    files = Files(name, document, workstation)
    services = [service.translate(name, each, document, files, workstation) for each in document.named("services")]
    if not services:
        raise InvalidArgument("cannot deploy: the file has no services, or none in the enabled profiles")
    _mark_shared_volumes(services)
    built = {tagged(each.spec.labels[IMAGE]) for each in services if each.build}
    for each in services:
        each.build = tagged(each.spec.labels[IMAGE]) in built
    stack = Stack(name=name, services=_ordered(services))
    stack.files = list({(file.kind, file.spec.name): file for file in files.used.values()}.values())
    used = {attachment.target for each in services for attachment in each.spec.task_template.networks}
    for key, declared in document.get("networks", {}).items():
        if (network := (declared or {}).get("name", key)) in used - NODE_NETWORKS:
            section = document.section_of("networks", key)
            if section.get("external"):
                stack.external_networks.append(network)
            else:
                stack.networks.append(_network(name, network, section))
    findings.unsupported += [f"{path}: a swarm has no such setting" for path in document.unread()]
    return stack, findings


def _ordered(services: list[StackService]) -> list[StackService]:
    named = {each.spec.name: each for each in services}
    if len(named) < len(services):
        raise InvalidArgument("cannot deploy: the names of two services differ only in . and -, so rename one")
    try:
        return [named[name] for name in TopologicalSorter({n: each.after for n, each in named.items()}).static_order()]
    except CycleError as error:
        raise InvalidArgument(f"cannot deploy: depends_on has a cycle: {' -> '.join(error.args[1])}") from None


def _mark_shared_volumes(services: list[StackService]) -> None:
    volumes = [
        sorted({mount.source for mount in each.spec.task_template.container_spec.mounts if is_local_volume(mount)})
        for each in services
    ]
    users = Counter(name for names in volumes for name in names)
    for each, names in zip(services, volumes, strict=True):
        each.shared_volume = next((name for name in names if users[name] > 1 and "{{" not in name), "")


def _network(stack: str, name: str, network: Section) -> NetworkCreate:
    driver, options = network.text("driver", "overlay"), network.pairs("driver_opts")
    if driver == "bridge":
        network.note("driver", "bridge is replaced by overlay, which spans all nodes")
        driver = "overlay"
        for option in [each for each in options if each.startswith("com.docker.network.bridge.")]:
            network.note(f"driver_opts.{option}", "has no effect on an overlay network")
            del options[option]
    ipam = network.section("ipam")
    pools = [
        IPAMConfig(
            subnet=pool.text("subnet"),
            ip_range=pool.text("ip_range"),
            gateway=pool.text("gateway"),
            auxiliary_addresses=pool.pairs("aux_addresses") or None,
        )
        for pool in ipam.sections("config")
    ]
    return NetworkCreate(
        name=name,
        driver=driver,
        scope="swarm",
        internal=network.flag("internal"),
        attachable=network.flag("attachable"),
        ipam=IPAM(driver=ipam.text("driver", "default"), options=ipam.pairs("options") or None, config=pools),
        enable_ipv4=network.get("enable_ipv4"),
        enable_ipv6=network.get("enable_ipv6"),
        options=options,
        labels=network.pairs("labels") | {STACK: stack},
    )
