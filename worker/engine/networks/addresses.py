"""Chooses and frees a container's addresses on one network."""

import contextlib
import re
import secrets
from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import NamedTuple

import msgspec

from api.errors import Conflict, InvalidArgument, Unavailable
from api.rules.network.ipam import mac_of, parse_address, parse_address6
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings
from worker.engine.networks.model import GATEWAY_NETWORK, EndpointRecord, NetworkRecord
from worker.engine.networks.store import NetworkStore

_MAC = re.compile("[0-9A-Fa-f]{2}([:-][0-9A-Fa-f]{2}){5}")


class AddressRequest(msgspec.Struct, frozen=True):
    """The requested addresses; None leaves the choice to the engine."""

    address: IPv4Address | None = None
    address6: IPv6Address | None = None
    link_local: tuple[str, ...] = ()


class AddressError(NamedTuple):
    """What is wrong with a requested address, in Docker's words."""

    message: str
    legacy_message: str
    """The text for clients of API 1.24."""


def parse_request(record: NetworkRecord, settings: EndpointSettings, catalog: NetworkStore) -> AddressRequest:
    """The addresses that a container asks for on a network. Raises InvalidArgument with all faults of the settings."""
    ipam = settings.ipam_config or EndpointIPAMConfig()
    unsupported: list[AddressError] = []
    if record.predefined and (ipam.ipv4_address or ipam.ipv6_address):
        unsupported.append(
            _error_for_all_versions("user specified IP address is supported on user defined networks only")
        )
    if record.predefined and settings.aliases:
        unsupported.append(
            _error_for_all_versions("network-scoped alias is supported only for containers in user defined networks")
        )
    requested, no_addresses = _parse_addresses(ipam, record)
    _raise_if_invalid([*unsupported, *no_addresses, *_check_in_subnets(record, ipam, requested, catalog)])
    return requested


def check_form(settings: EndpointSettings) -> None:
    """Check the addresses for a network that does not exist yet. Raises InvalidArgument as `parse_request` does."""
    _raise_if_invalid(_parse_addresses(settings.ipam_config or EndpointIPAMConfig(), None)[1])


def _parse_addresses(
    ipam: EndpointIPAMConfig, record: NetworkRecord | None
) -> tuple[AddressRequest, list[AddressError]]:
    """The texts that are addresses, and a complaint for each other text."""
    wrong: list[AddressError] = []
    address, address6, link_local = None, None, []
    if ipam.ipv4_address:
        try:
            address = parse_address("IPv4Address", ipam.ipv4_address)
        except InvalidArgument as error:
            wrong.append(AddressError(f"invalid IPv4 address: {ipam.ipv4_address}", error.message))
    if ipam.ipv6_address:
        try:
            address6 = parse_address6("IPv6Address", ipam.ipv6_address)
        except InvalidArgument as error:
            wrong.append(AddressError(f"invalid IPv6 address: {ipam.ipv6_address}", error.message))
    for text in ipam.link_local_ips or ():
        try:
            link_local.append(_link_local(record, text))
        except InvalidArgument as error:
            wrong.append(AddressError(error.message, error.legacy_message))
    return AddressRequest(address, address6, tuple(link_local)), wrong


def _check_in_subnets(
    record: NetworkRecord, ipam: EndpointIPAMConfig, requested: AddressRequest, catalog: NetworkStore
) -> Iterator[AddressError]:
    """A complaint for each requested address that is in no subnet of the network."""
    if ipam.ipv4_address:
        if record.predefined or record.without_ipv4:
            yield _error_for_all_versions(_NO_SUBNET)
        elif requested.address is None or requested.address not in catalog.subnets[record.id].network:
            yield _outside_subnet_error(ipam.ipv4_address)
    if ipam.ipv6_address:
        subnet = catalog.subnets6.get(record.id)
        if record.predefined:
            yield _error_for_all_versions(_NO_SUBNET)
        elif subnet is None:
            yield AddressError(
                _NO_SUBNET, f"invalid IPv6Address {ipam.ipv6_address}: network {record.name} has no IPv6"
            )
        elif requested.address6 is None or requested.address6 not in subnet.network:
            yield _outside_subnet_error(ipam.ipv6_address)


def _raise_if_invalid(wrong: list[AddressError]) -> None:
    if wrong:
        mark = "* " if len(wrong) > 1 else ""
        lines = [f"{mark}{error.message}" for error in wrong]
        raise InvalidArgument("\n".join(["invalid endpoint settings:", *lines]), legacy_message=wrong[0].legacy_message)


_NO_SUBNET = "user specified IP address is supported only when connecting to networks with user configured subnets"


def _error_for_all_versions(words: str) -> AddressError:
    return AddressError(words, words)


def _outside_subnet_error(address: str) -> AddressError:
    return AddressError(
        f"no configured subnet or ip-range contain the IP address {address}",
        f"Invalid address {address}: It does not belong to any of this network's subnets",
    )


def _link_local(record: NetworkRecord | None, text: str) -> str:
    try:
        address = ip_address(text)
    except ValueError:
        address = None
    wrong = f"IP address: {text}"
    if address is not None and address.is_link_local and "%" not in text:
        if record is None or address.version == 4 or record.ipv6 or not record.joinable:
            return str(address)
        wrong += f": network {record.name} has no IPv6"
    raise InvalidArgument(f"invalid link-local {wrong}", legacy_message=f"invalid link local {wrong}")


def check_mac(text: str) -> str:
    """A unicast MAC address in lower case. Raises InvalidArgument."""
    if not _MAC.fullmatch(text) or int(text[:2], 16) & 1:
        raise InvalidArgument(f"{text} is not a valid mac address")
    return text.replace("-", ":").lower()


def allocate(
    record: NetworkRecord, requested: AddressRequest, catalog: NetworkStore, *, without_ipv6: bool = False
) -> tuple[IPv4Address | None, IPv6Address | None]:
    """All or none. Raises Conflict (in use), InvalidArgument, Unavailable."""
    subnet = catalog.subnets.get(record.id)
    subnet6 = None if without_ipv6 else catalog.subnets6.get(record.id)
    address, fixed = None, _find_fixed_addresses(record, catalog)
    try:
        address = subnet.allocate(requested.address, fixed) if subnet is not None else None
        return address, subnet6.allocate(requested.address6, fixed) if subnet6 is not None else None
    except BaseException as error:
        if subnet is not None and address is not None:
            subnet.release(address)
        if isinstance(error, Unavailable):  # a container may have several networks
            raise Unavailable(f"{error.message}: {record.name} ({record.id})", legacy_message=error.message) from None
        raise


def _find_stored_requests(record: NetworkRecord, catalog: NetworkStore) -> Iterator[EndpointSettings]:
    """A stopped container needs its addresses again, and after a reboot the containers start in any order."""
    for ref, settings in catalog.fixed_addresses():
        if (network := catalog.find(ref)) is not None and network.id == record.id:
            yield settings


def _find_fixed_addresses(record: NetworkRecord, catalog: NetworkStore) -> set[IPv4Address | IPv6Address]:
    fixed: set[IPv4Address | IPv6Address] = set()
    for settings in _find_stored_requests(record, catalog):
        ipam = settings.ipam_config or EndpointIPAMConfig()
        for text in filter(None, (ipam.ipv4_address, ipam.ipv6_address)):
            with contextlib.suppress(ValueError):  # the container's start reports it
                fixed.add(ip_address(text.partition("/")[0]))
    return fixed


def _find_fixed_macs(record: NetworkRecord, catalog: NetworkStore) -> set[str]:
    fixed = set()
    for settings in _find_stored_requests(record, catalog):
        with contextlib.suppress(InvalidArgument):  # it asks for none, or its start reports it
            fixed.add(check_mac(settings.mac_address))
    return fixed


def check_mac_is_free(record: NetworkRecord, mac: str, catalog: NetworkStore) -> None:
    """Two endpoints with one MAC address cannot reach each other, and take each other's traffic. Raises Conflict."""
    if (record.id, mac) in catalog.macs:
        raise Conflict(f"MAC address {mac} is already in use on network {record.name}")


def choose_mac(record: NetworkRecord, address: IPv4Address | None, catalog: NetworkStore, *, is_fixed: bool) -> str:
    """A MAC address for an endpoint with this IP address, which no other container has or asks for.

    Tools recreate a container with the MAC address that `inspect` shows. So it is random: one that follows from the IP
    address would return with that address's next owner. A fixed IP address has no next owner, and `inspect` does not
    show the gateway network. There the MAC address follows from the IP address, and stays the same at each start.
    """
    mac = mac_of(address) if address is not None and (is_fixed or record.name == GATEWAY_NETWORK) else ""
    fixed = _find_fixed_macs(record, catalog)
    while not mac or mac in fixed or (record.id, mac) in catalog.macs:
        mac = mac_of(IPv4Address(secrets.randbits(32)))
    return mac


def release(endpoints: Iterable[EndpointRecord], catalog: NetworkStore) -> None:
    """Give the addresses back; idempotent."""
    for endpoint in endpoints:
        catalog.macs.discard((endpoint.network_id, endpoint.mac))
        if endpoint.address and endpoint.network_id in catalog.subnets:
            catalog.subnets[endpoint.network_id].release(IPv4Address(endpoint.address))
        if endpoint.address6 and endpoint.network_id in catalog.subnets6:
            catalog.subnets6[endpoint.network_id].release(IPv6Address(endpoint.address6))
