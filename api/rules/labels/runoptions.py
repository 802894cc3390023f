"""What `docker run` may and services have no field for: labels of a service that a node applies to its tasks. Pure.

Whoever may set these is root on the node, so a node has to allow them (`--allow-service-options`).
"""

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from api.errors import InvalidArgument
from api.rules.labels import runchecks
from api.rules.labels.publishing import split_words
from api.types.container import DeviceMapping, DeviceRequest, HostConfig
from api.types.swarm import ServiceSpec
from base.text import parse_byte_size

PREFIX: Final = "shoal.run."
_CDI_NAME: Final = re.compile(r"[A-Za-z][\w.-]*/[A-Za-z][\w.-]*=\w[\w.:-]*", re.ASCII)


def options_in(labels: Mapping[str, str]) -> dict[str, str]:
    """The options among a service's labels, by their names."""
    return {name.removeprefix(PREFIX): value for name, value in labels.items() if name.startswith(PREFIX)}


def apply(labels: Mapping[str, str], host: HostConfig) -> None:
    """Set the options in `host`. Raises InvalidArgument naming the label."""
    for name, text in options_in(labels).items():
        if name not in _OPTIONS:
            raise InvalidArgument(f"label {PREFIX}{name} is unknown: expected one of {', '.join(_OPTIONS)}")
        field, read = _OPTIONS[name]
        try:
            value = read(text)
        except ValueError as error:
            raise InvalidArgument(f"label {PREFIX}{name}: {text!r} is {error}") from None
        if isinstance(value, list):
            value = [*(getattr(host, field) or []), *value]
        setattr(host, field, value)
    if names := cdi_devices(labels):
        host.device_requests = [DeviceRequest(driver="cdi", device_ids=names)]


def cdi_devices(labels: Mapping[str, str]) -> list[str]:
    """Devices that are named as in `nvidia.com/gpu=all`."""
    return [device for device in split_words(options_in(labels).get("devices", "")) if _CDI_NAME.fullmatch(device)]


def check(spec: ServiceSpec) -> None:
    """Raises InvalidArgument as `apply` does, and for values with which no node could start a task."""
    host, task = HostConfig(), spec.task_template
    apply(spec.labels, host)
    checks: dict[str, Callable[[Any], None]] = {
        "devices": runchecks.check_device,
        "device-cgroup-rules": runchecks.device_rule,
        "security-opt": runchecks.security_option,
        "group-add": runchecks.check_group,
        "cgroup-parent": runchecks.cgroup_parent,
        "memory-swap": lambda swap: runchecks.memory_swap(swap, task),
        "ipc": lambda _: runchecks.host_ipc(task),
    }
    for name, text in options_in(spec.labels).items():
        value = getattr(host, _OPTIONS[name][0])
        try:
            for element in value if isinstance(value, list) else [value]:
                checks.get(name, lambda _: None)(element)
        except ValueError as error:
            raise InvalidArgument(f"label {PREFIX}{name}: invalid value {text!r:.100}: {error}") from None


def _parse_devices(text: str) -> list[DeviceMapping]:
    devices = []
    for entry in split_words(text):
        if _CDI_NAME.fullmatch(entry):
            continue
        source, _, rest = entry.partition(":")
        target, _, rights = rest.partition(":")
        if not target.startswith("/"):
            target, rights = source, rights or target
        if not source.startswith("/") or not re.fullmatch("[rwm]{0,3}", rights):
            raise ValueError("not a device (examples: /dev/ttyUSB0, /dev/sda:/dev/xvda:r, nvidia.com/gpu=all)")
        devices.append(DeviceMapping(path_on_host=source, path_in_container=target, cgroup_permissions=rights or "rwm"))
    return devices


def _parse_size(text: str) -> int:
    size = parse_byte_size(text.strip())
    if size is None:
        raise ValueError("not a size (example: 64m)")
    return size


def _parse_swap(text: str) -> int:
    return -1 if text.strip() == "-1" else _parse_size(text)


def _parse_bool(text: str) -> bool:
    if text not in ("true", "false"):
        raise ValueError("neither true nor false")
    return text == "true"


def _parse_host(text: str) -> str:
    if text != "host":
        raise ValueError("not supported: the only value is host")
    return text


_OPTIONS: Final[Mapping[str, tuple[str, Callable[[str], Any]]]] = {
    "privileged": ("privileged", _parse_bool),
    "devices": ("devices", _parse_devices),
    "device-cgroup-rules": ("device_cgroup_rules", split_words),
    "shm-size": ("shm_size", _parse_size),
    "security-opt": ("security_opt", split_words),
    "pid": ("pid_mode", _parse_host),
    "ipc": ("ipc_mode", _parse_host),
    "memory-swap": ("memory_swap", _parse_swap),
    "group-add": ("group_add", split_words),
    "cgroup-parent": ("cgroup_parent", str),
}
