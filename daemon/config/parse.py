"""Parses the values of settings, from flags or daemon.json. Pure. All functions raise InvalidArgument naming the
setting."""

import ipaddress
import os
import re
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from api.errors import InvalidArgument
from api.types import genericresource
from api.wire.hosts import split_host
from base.text import parse_byte_size
from daemon.config.options import LOG_LEVELS
from worker.engine.runtime.runtimes import OWN_RUNTIMES


class AddressPool(msgspec.Struct, frozen=True):
    base: str
    size: int


def _validate_with(key: str, read: Callable[[str], object], text: Any) -> str:
    """The text, if `read` can make something of it."""
    try:
        if text:
            read(str(text))
    except ValueError as error:
        raise InvalidArgument(f"{key}: {error}") from None
    return str(text)


def parse_number(key: str, value: Any) -> int:
    try:
        return int(value)
    except TypeError, ValueError, OverflowError:
        raise InvalidArgument(f"{key}: {value!r} is not a whole number") from None


def _parse_positive(key: str, value: Any) -> int:
    if (number := parse_number(key, value)) < 1:
        raise InvalidArgument(f"{key}: must be at least 1")
    return number


def _parse_level(text: Any) -> str:
    text = {"": "info", "trace": "debug", "panic": "fatal"}.get(text, text)
    if text not in LOG_LEVELS:
        raise InvalidArgument(f"log-level: {text!r} is not one of {', '.join(LOG_LEVELS)}")
    return str(text)


def _parse_log_format(text: Any) -> str:
    if text not in ("", "text", "json"):
        raise InvalidArgument(f"log-format: {text!r} is neither text nor json")
    return str(text) or "text"


def _parse_path(text: Any) -> Path:
    return Path(os.path.abspath(text))


def _parse_hosts(setting: list[Any]) -> tuple[str, ...]:
    """As for dockerd, an address without a scheme is one for TCP."""
    hosts = tuple(dict.fromkeys(host if "://" in host else f"tcp://{host}" for host in map(str, setting)))
    for host in hosts:
        split_host(host)
    return hosts


def _parse_listener(text: Any) -> str:
    if text:
        split_host(f"tcp://{text}")
    return str(text)


def _parse_labels(setting: list[Any]) -> tuple[str, ...]:
    for label in setting:
        if "=" not in str(label):
            raise InvalidArgument(f"label: bad attribute format: {label}")
    return tuple(map(str, setting))


def _parse_resources(setting: list[Any]) -> tuple[str, ...]:
    resources = tuple(map(str, setting))
    genericresource.parse(resources)
    return resources


def _parse_pools(setting: list[Any]) -> tuple[AddressPool, ...]:
    return tuple(map(_parse_pool, setting))


def _parse_pool(item: Any) -> AddressPool:
    if isinstance(item, str):
        item = dict(part.partition("=")[::2] for part in item.split(","))
    try:
        fields = {key.lower(): value for key, value in item.items()}  # as dockerd reads them, with host bits too
        base, size = ipaddress.ip_network(str(fields["base"]), strict=False), int(fields["size"])
    except (AttributeError, KeyError, TypeError, ValueError, OverflowError) as error:
        raise InvalidArgument(f"default-address-pools: needs base and size: {error}") from None
    if size < base.prefixlen:
        raise InvalidArgument(f"default-address-pools: size {size} is larger than its base {base}")
    if size > base.max_prefixlen:
        raise InvalidArgument(f"default-address-pools: size {size} is not a prefix length of {base}")
    return AddressPool(base=str(base), size=size)


def _parse_subnet(key: str, family: Callable[..., object], text: Any) -> str:
    """Without its host bits."""
    try:
        return str(family(str(text), strict=False)) if text else ""
    except ValueError as error:
        raise InvalidArgument(f"{key}: {error}") from None


def _peer_port(port: int) -> int:
    if not 0 <= port < 65536:
        raise InvalidArgument(f"swarm-peer-port: {port} is not a port")
    if port == 2377:
        raise InvalidArgument(f"swarm-peer-port: {port} is the managers' port")
    return port


def _network_options(setting: Any) -> dict[str, dict[str, str]]:
    """Flags give texts as `bridge=com.docker.network.driver.mtu=1400`, the file an object for each driver."""
    key, by_driver = "default-network-opts", dict[str, dict[str, str]]()
    if isinstance(setting, list):
        for text in map(str, setting):
            driver, _, option = text.partition("=")
            name, _, value = option.partition("=")
            if not name:
                raise InvalidArgument(f"{key}: {text!r}: must be driver=option=value")
            by_driver.setdefault(driver, {})[name] = value
    else:
        for driver, options in setting.items():
            if not isinstance(options, dict) or not all(isinstance(option, str) for option in options.values()):
                raise InvalidArgument(f"{key}: {driver}: must be an object with string values")
            by_driver[driver] = options
    if others := sorted(by_driver.keys() - {"bridge", "macvlan"}):
        raise InvalidArgument(f"{key}: {', '.join(others)}: only bridge and macvlan networks take default options")
    return by_driver


def _parse_gateways(text: Any) -> tuple[str, ...]:
    key, addresses = "host-gateway-ip", tuple(filter(None, str(text).split(",")))
    for address in addresses:
        _validate_with(key, ipaddress.ip_address, address)
    if len(addresses) > len({":" in address for address in addresses}):
        raise InvalidArgument(f"{key}: one IPv4 and one IPv6 address at most")
    return addresses


def _log_options(setting: dict[str, str] | list[str]) -> dict[str, str]:
    return dict(item.partition("=")[::2] for item in setting) if isinstance(setting, list) else setting


def _host_reserve(setting: Any) -> int:
    size = parse_byte_size(str(setting))
    if size is None:
        raise InvalidArgument(f"host-reserve: {setting!r} is not a size such as 256MB")
    return size


READERS: Mapping[str, Callable[[Any], Any]] = {
    "host-reserve": _host_reserve,
    **dict.fromkeys(
        ("data-root", "exec-root", "pidfile", "swarm-root-ca", "tlscacert", "tlscert", "tlskey"), _parse_path
    ),
    **{
        key: partial(_parse_positive, key)
        for key in ("max-concurrent-downloads", "max-concurrent-uploads", "max-download-attempts")
    },
    **{
        key: partial(_validate_with, key, read)
        for key, read in (
            ("bip", ipaddress.IPv4Interface),
            ("bip6", ipaddress.IPv6Interface),
            ("default-gateway", ipaddress.IPv4Address),
            ("default-gateway-v6", ipaddress.IPv6Address),
            ("ip", ipaddress.ip_address),
        )
    },
    "default-address-pools": _parse_pools,
    "default-network-opts": _network_options,
    "fixed-cidr": partial(_parse_subnet, "fixed-cidr", ipaddress.IPv4Network),
    "fixed-cidr-v6": partial(_parse_subnet, "fixed-cidr-v6", ipaddress.IPv6Network),
    "host-gateway-ip": _parse_gateways,
    "hosts": _parse_hosts,
    "labels": _parse_labels,
    "log-format": _parse_log_format,
    "log-level": _parse_level,
    "log-opts": _log_options,
    "metrics-addr": _parse_listener,
    "mtu": lambda mtu: mtu or 1500,
    "node-generic-resources": _parse_resources,
    "swarm-peer-port": _peer_port,
    "ui": _parse_listener,
}
"""By the key of the setting. Settings without a reader are kept as they are."""


_RUNC_SHIM = "io.containerd.runc.v2"
"""The runtime type of containerd that starts the OCI runtime in its option BinaryName."""


def runtime_command(name: str, value: Any) -> tuple[str, ...]:
    if not re.fullmatch(r"[a-zA-Z0-9][\w.-]{0,31}", name, re.ASCII) or name in OWN_RUNTIMES:
        raise InvalidArgument(f"runtimes: {name!r} is not a valid runtime name")
    if isinstance(value, dict) and value.get("runtimeType") == _RUNC_SHIM and isinstance(value.get("options"), dict):
        value = {"path": value["options"].get("BinaryName")}
    if not isinstance(value, dict) or not isinstance(value.get("path"), str) or not value["path"]:
        raise InvalidArgument(
            f"runtimes: {name}: needs a path; other runtimes of containerd (runtimeType) are not supported"
        )
    arguments = value.get("runtimeArgs") or []
    if not isinstance(arguments, list):
        raise InvalidArgument(f"runtimes: {name}: runtimeArgs must be a list")
    return value["path"], *map(str, arguments)
