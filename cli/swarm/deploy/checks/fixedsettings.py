"""Refuses other settings for a volume or a network that exists. Neither can change, so tasks would get the old ones."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from api.types.mountsharing import bound_device
from api.types.network import Network, NetworkCreate
from api.types.swarm import Driver, Mount, ServiceSpec
from api.types.volumeviews import SwarmVolume
from cli.swarm.deploy.model import Stack, mounts_of
from cli.swarm.deploy.notes import digest_note

_PLAIN: Final = Driver(name="local")


def find_network_refusals(stack: Stack, existing: Iterable[Network], known_warnings: Collection[str]) -> Iterator[str]:
    """`known_warnings`: the digests of the last deployment's. Release 0.10.0 only warned; its files still deploy."""
    by_name = {network.name: network for network in existing if network.scope == "swarm"}
    for wanted in stack.networks:
        keys = list_differences(wanted, by_name[wanted.name]) if wanted.name in by_name else []
        if keys and digest_note(describe_kept_network(wanted.name)) not in known_warnings:
            yield (
                f"network {wanted.name}: exists with another setting for {', '.join(keys)}, which cannot change. To "
                f"get a new network, give it a name in the file, such as name: {wanted.name}_2"
            )


def describe_kept_network(name: str) -> str:
    """Revisions have the digest of this text."""
    return f"network {name}: keeps its settings, which cannot change; rename it"


def list_differences(wanted: NetworkCreate, existing: Network) -> list[str]:
    """As keys of the Compose file."""
    subnets = {pool.subnet for pool in (wanted.ipam and wanted.ipam.config) or []}
    subnets = {subnet for subnet in subnets if existing.enable_ipv6 or ":" not in subnet}  # the daemon leaves these out
    differs = {
        "driver": wanted.driver != existing.driver,
        "internal": wanted.internal != existing.internal,
        "attachable": wanted.attachable and not existing.attachable,
        "enable_ipv6": wanted.enable_ipv6 is not None and wanted.enable_ipv6 != existing.enable_ipv6,
        "ipam": not subnets <= {pool.subnet for pool in existing.ipam.config or []},
        "driver_opts": not (wanted.options or {}).items() <= existing.options.items(),
    }
    return [key for key, is_different in differs.items() if is_different]


def find_volume_refusals(
    stack: Stack,
    present: Iterable[ServiceSpec],
    read_earlier: Callable[[], Iterable[ServiceSpec]],
    list_volumes: Callable[[], Sequence[SwarmVolume]],
) -> Iterator[str]:
    """A node keeps the options with which it has created a volume.

    Args:
        present: the stack's services. What they already have is accepted, and costs no request.
        read_earlier: returns the last specs of the stack, also of removed services.
    """
    running = _drivers_of(present)
    external = {name for service in stack.services for name in service.external_volumes}
    for name, drivers in sorted(_drivers_of(service.spec for service in stack.services).items()):
        wanted, had = drivers[0], running.get(name, [])
        if name in external or wanted in had or (wanted == _PLAIN and not had):
            continue
        had = had or _drivers_of(read_earlier()).get(name, [])
        start, template, _ = name.partition("{{")
        for volume in list_volumes():
            if (volume.name.startswith(start) if template else volume.name == name) and _differs(wanted, had, volume):
                yield (
                    f"volume {volume.name}: exists on {volume.node} with another driver or other driver_opts, which "
                    "cannot change. To get a new volume, give it another name in the file. The old one keeps its files"
                )
                break


def _differs(wanted: Driver, had: Sequence[Driver], volume: SwarmVolume) -> bool:
    """A node reports only the driver, and the directory of a bind. Only the specs have the other options."""
    if (wanted.name, bound_device(wanted.options) if wanted.name == "local" else "") != (volume.driver, volume.path):
        return True
    # Such a spec has never applied, so the file may return to what the volume has.
    applied = [driver for driver in had if bound_device(driver.options) == volume.path]
    return bool(applied) and wanted not in applied


def _drivers_of(specs: Iterable[ServiceSpec]) -> Mapping[str, list[Driver]]:
    drivers: dict[str, list[Driver]] = {}
    for spec in specs:
        for mount in mounts_of(spec):
            if mount.type == "volume" and mount.source:
                drivers.setdefault(mount.source, []).append(_driver_of(mount))
    return drivers


def _driver_of(mount: Mount) -> Driver:
    driver = (mount.volume_options.driver_config if mount.volume_options is not None else None) or _PLAIN
    return Driver(name=driver.name or _PLAIN.name, options=driver.options)
