"""A service's keys that describe its containers, as a ContainerSpec and `shoal.run.*` labels. Pure."""

import re
from typing import Final

from api.rules.labels import runoptions
from api.types.swarm import (
    AppArmorOptions,
    ContainerSpec,
    DNSConfig,
    HealthCheck,
    Privileges,
    SeccompOptions,
    Ulimit,
)
from cli.swarm.deploy.model import Workstation
from cli.swarm.deploy.translate.document import Section

ESCAPED_BRACES: Final = '{{"{{"}}'
_NOT_A_PLACEHOLDER: Final = re.compile(r"\{\{(?![^{}]*\.(?:Service|Node|Task)\.)")


def container_spec(service: Section, workstation: Workstation) -> tuple[ContainerSpec, dict[str, str]]:
    """Without image, labels, mounts, secrets and configs. Also returns labels for the service."""
    privileges, security = _translate_security(service, workstation)
    dns = DNSConfig(
        nameservers=service.get_texts("dns"),
        search=service.get_texts("dns_search"),
        options=service.get_texts("dns_opt"),
    )
    entrypoint, command = service.get_texts("entrypoint"), service.get_texts("command")
    if "entrypoint" in service and not any(entrypoint):  # a spec cannot clear the entrypoint, but can replace it
        entrypoint, command = command, []
        if not entrypoint:
            service.refuse("entrypoint", "an empty entrypoint needs a command")
    spec = ContainerSpec(
        command=entrypoint,
        args=command,
        hostname=".".join(filter(None, (service.text("hostname"), service.text("domainname")))),
        env=[f"{name}={escape_templates(value)}" for name, value in sorted(service.get_pairs("environment").items())],
        dir=service.text("working_dir"),
        user=service.text("user"),
        groups=service.get_texts("group_add"),
        tty=service.get_flag("tty"),
        open_stdin=service.get_flag("stdin_open"),
        read_only=service.get_flag("read_only"),
        stop_signal=service.text("stop_signal"),
        stop_grace_period=service.get_duration("stop_grace_period"),
        healthcheck=_translate_healthcheck(service.get_section("healthcheck")),
        hosts=sorted(map(_host_line, service.get_texts("extra_hosts"))),
        dns_config=dns if dns != DNSConfig() else None,
        privileges=privileges if privileges != Privileges() else None,
        init=service.get_flag("init") if "init" in service else None,
        sysctls=service.get_pairs("sysctls"),
        capability_add=service.get_texts("cap_add"),
        capability_drop=service.get_texts("cap_drop"),
        ulimits=[_translate_ulimit(name, value) for name, value in sorted(service.get("ulimits", {}).items())],
        oom_score_adj=service.get_integer("oom_score_adj"),
    )
    if "domainname" in service and "hostname" not in service:
        service.refuse("domainname", "it needs a hostname")
    return spec, _run_labels(service, security)


def escape_templates(value: str) -> str:
    """A swarm expands `{{.Task.Slot}}` and the like. Other braces are the application's own, and are escaped."""
    return _NOT_A_PLACEHOLDER.sub(ESCAPED_BRACES, value)


def _translate_healthcheck(check: Section) -> HealthCheck | None:
    if not check:
        return None
    test = check.get_texts("test")
    return HealthCheck(
        test=["NONE"] if check.get_flag("disable") else test,
        interval=check.get_duration("interval") or 0,
        timeout=check.get_duration("timeout") or 0,
        retries=check.get_integer("retries"),
        start_period=check.get_duration("start_period") or 0,
        start_interval=check.get_duration("start_interval") or 0,
    )


def _host_line(entry: str) -> str:
    name, _, address = entry.partition("=" if "=" in entry else ":")
    return f"{address.strip('[]')} {name}"


def _translate_ulimit(name: str, value: int | dict[str, int]) -> Ulimit:
    if isinstance(value, dict):
        return Ulimit(name=name, soft=value.get("soft", 0), hard=value.get("hard", 0))
    return Ulimit(name=name, soft=value, hard=value)


def _translate_security(service: Section, workstation: Workstation) -> tuple[Privileges, list[str]]:
    """Also returns the options that a spec has no field for."""
    no_new_privileges, seccomp, app_armor, others = False, None, None, []
    for option in service.get_texts("security_opt"):
        name, _, value = option.partition("=" if "=" in option else ":")
        if name == "no-new-privileges":
            no_new_privileges = value != "false"
        elif (name, value) == ("seccomp", "unconfined"):
            seccomp = SeccompOptions(mode="unconfined")
        elif name == "seccomp":
            seccomp = SeccompOptions(mode="custom", profile=workstation.read(value))
        elif (name, value) == ("apparmor", "unconfined"):
            app_armor = AppArmorOptions(mode="disabled")
        elif name != "label":  # Shoal gives no container an SELinux label
            others.append(f"{name}={value}" if value else name)
    return Privileges(no_new_privileges=no_new_privileges, seccomp=seccomp, app_armor=app_armor), others


def _run_labels(service: Section, security: list[str]) -> dict[str, str]:
    options = {
        "privileged": "true" if service.get_flag("privileged") else "",
        "devices": ",".join([*map(_translate_device, service.get("devices", [])), *_translate_gpus(service)]),
        "device-cgroup-rules": ",".join(service.get_texts("device_cgroup_rules")),
        "security-opt": ",".join(security),
        "memory-swap": str(service.size("memswap_limit") or ""),
        "cgroup-parent": service.text("cgroup_parent"),
    }
    for key in ("pid", "ipc"):
        if (mode := service.text(key)) == "host":
            options[key] = mode
        elif mode not in ("", "private"):
            service.refuse(key, "a task can share this namespace only with its host")
    return {runoptions.PREFIX + name: value for name, value in options.items() if value}


def _translate_device(device: str | dict[str, str]) -> str:
    if isinstance(device, str):
        return device
    if not device["source"].startswith("/"):  # a CDI name
        return device["source"]
    return ":".join(filter(None, (device["source"], device.get("target"), device.get("permissions"))))


def _translate_gpus(service: Section) -> list[str]:
    """Device requests as CDI names."""
    reservations = service.get_section("deploy").get_section("resources").get_section("reservations")
    names = []
    for request in [*service.get_sections("gpus"), *reservations.get_sections("devices")]:
        driver, ids, count = request.text("driver"), request.get_texts("device_ids"), request.get_integer("count", -1)
        capabilities = request.get_texts("capabilities") or ["gpu"]
        if driver == "cdi":
            names += ids
        elif driver == "nvidia" or (not driver and "gpu" in capabilities):
            names += [f"nvidia.com/gpu={device}" for device in ids or range(count) or ["all"]]
        else:
            request.refuse("driver", "only GPUs of the drivers nvidia and cdi can be requested")
    return names
