"""The fields of a service's spec in the keys and units of a Compose file, for plans and the history. Pure.

The names on the left are those of `specdiff.py`. A field that a Compose file cannot set keeps its name.
"""

import re
from typing import Any, Final

from api.types.swarm import PortConfig
from base.clock import NS

_KEYS: Final = {
    "Args": "command",
    "CapabilityAdd": "cap_add",
    "CapabilityDrop": "cap_drop",
    "Command": "entrypoint",
    "DNSConfig.Nameservers": "dns",
    "DNSConfig.Options": "dns_opt",
    "DNSConfig.Search": "dns_search",
    "Dir": "working_dir",
    "EndpointSpec.Mode": "deploy.endpoint_mode",
    "EndpointSpec.Ports": "ports",
    "ForceUpdate": "forced restarts",
    "Groups": "group_add",
    "Hostname": "hostname",
    "Hosts": "extra_hosts",
    "Image": "image",
    "Init": "init",
    "LogDriver.Name": "logging.driver",
    "Mode.Replicated.Replicas": "deploy.replicas",
    "Mode.ReplicatedJob.TotalCompletions": "deploy.replicas",
    "Mounts": "volumes",
    "Networks": "networks",
    "OomScoreAdj": "oom_score_adj",
    "OpenStdin": "stdin_open",
    "Placement.MaxReplicas": "deploy.placement.max_replicas_per_node",
    "Privileges.AppArmor.Mode": "security_opt apparmor",
    "Privileges.NoNewPrivileges": "security_opt no-new-privileges",
    "Privileges.Seccomp.Mode": "security_opt seccomp",
    "Privileges.Seccomp.Profile": "security_opt seccomp profile",
    "ReadOnly": "read_only",
    "Resources.Limits.MemoryBytes": "deploy.resources.limits.memory",
    "Resources.Limits.NanoCPUs": "deploy.resources.limits.cpus",
    "Resources.Limits.Pids": "deploy.resources.limits.pids",
    "Resources.MemorySwappiness": "mem_swappiness",
    "Resources.Reservations.GenericResources": "deploy.resources.reservations.generic_resources",
    "Resources.Reservations.MemoryBytes": "deploy.resources.reservations.memory",
    "Resources.Reservations.NanoCPUs": "deploy.resources.reservations.cpus",
    "Resources.SwapBytes": "swap of memswap_limit",
    "RestartPolicy.Condition": "restart",
    "StopGracePeriod": "stop_grace_period",
    "StopSignal": "stop_signal",
    "TTY": "tty",
    "Ulimits": "ulimits",
    "User": "user",
}
_SHORT_KEYS: Final = {
    "Resources.Limits.MemoryBytes": "mem_limit",
    "Resources.Limits.NanoCPUs": "cpus",
    "Resources.Limits.Pids": "pids_limit",
    "Resources.Reservations.MemoryBytes": "mem_reservation",
}
"""For a service without `deploy.resources`."""
_SECTIONS: Final = {
    "Healthcheck.": "healthcheck.",
    "Placement.": "deploy.placement.",
    "RestartPolicy.": "deploy.restart_policy.",
    "RollbackConfig.": "deploy.rollback_config.",
    "UpdateConfig.": "deploy.update_config.",
}
"""The rest of the name is a field."""
_MAPS: Final = {
    "Configs.": "configs ",
    "ContainerLabels.": "labels.",
    "Env.": "environment.",
    "Labels.": "label ",  # Shoal's own may stand under `labels` or `deploy.labels`
    "LogDriver.Options.": "logging.options.",
    "SecretEnv.": "environment.",
    "Secrets.": "secrets ",
    "Sysctls.": "sysctls.",
}
"""The rest of the name is the user's."""
_DURATIONS: Final = ("Delay", "Interval", "Monitor", "StartPeriod", "StopGracePeriod", "Timeout", "Window")
_RESTARTS: Final = {"any": "always", "none": '"no"'}
_SIZE_UNITS: Final = (("g", 1 << 30), ("m", 1 << 20), ("k", 1 << 10))
_TIME_UNITS: Final = (("h", 3600 * NS), ("m", 60 * NS), ("s", NS))


def key_of(name: str, *, has_deploy_resources: bool) -> str:
    """`has_deploy_resources`: the file has that section in place of keys such as `mem_limit`."""
    if name in _SHORT_KEYS and not has_deploy_resources:
        return _SHORT_KEYS[name]
    if name in _KEYS:
        return _KEYS[name]
    for prefix, key in _MAPS.items():
        if name.startswith(prefix):
            return key + name.removeprefix(prefix)
    for prefix, key in _SECTIONS.items():
        if name.startswith(prefix):
            return key + re.sub(r"(?<=[a-z])(?=[A-Z])", "_", name.removeprefix(prefix)).lower()
    return name


def value_of(name: str, value: Any) -> Any:
    """Returns the value as a Compose file has it, or unchanged. The user's own names and values are never changed."""
    if value is None or name.startswith(tuple(_MAPS)):
        return value
    if name.endswith(_DURATIONS):
        return _format_in_units(value, _TIME_UNITS) or f"{value / NS:g}s"
    if name.endswith("Bytes"):
        return _format_in_units(value, _SIZE_UNITS) or value
    if name.endswith("NanoCPUs"):
        return f"{value / NS:g}"
    if name == "RestartPolicy.Condition":
        return _RESTARTS.get(value, value)
    if name == "EndpointSpec.Ports":
        return ", ".join(map(_format_port, value))
    if (
        isinstance(value, list)
        and all(isinstance(element, str) for element in value)
        and name not in ("Args", "Command")
    ):
        return ", ".join(value)
    return value


def _format_in_units(number: int, units: tuple[tuple[str, int], ...]) -> str:
    """In the largest unit that divides it; empty if none does."""
    return next((f"{number // size}{unit}" for unit, size in units if number > 0 and not number % size), "")


def _format_port(port: PortConfig) -> str:
    text = f"{port.published_port}:{port.target_port}" if port.published_port else str(port.target_port)
    if port.protocol not in ("", "tcp"):
        text += f"/{port.protocol}"
    return f"{text} (mode: host)" if port.on_host else text
