"""The options of `HostConfig.SecurityOpt`, as values. Pure."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from api.errors import InvalidArgument
from api.types.container import HostConfig
from worker.engine.containers.config.seccompprofile import parse_profile
from worker.engine.runtime import apparmor
from worker.engine.runtime.host import Host

_TRUE, _FALSE = ("", "true", "1"), ("false", "0")
_BUILT_IN = ("default", "builtin")


class Security(msgspec.Struct, frozen=True):
    no_new_privileges: bool = False
    seccomp: str | Mapping[str, Any] = "default"
    """`default`, `unconfined`, or a profile in Docker's form."""
    writable_cgroups: bool = False
    """The container may make cgroups below its own."""


def check_security(options: Sequence[str]) -> Security:
    """Raises InvalidArgument for an unknown or malformed option. Labels (SELinux) have no effect. For AppArmor see
    `apparmor_profile`."""
    no_new_privileges, writable_cgroups = False, False
    seccomp: str | Mapping[str, Any] = "default"
    for option in options:
        name, _, value = option.partition("=") if "=" in option else option.partition(":")
        if name == "no-new-privileges" and value in (*_TRUE, *_FALSE):
            no_new_privileges = value in _TRUE
        elif name == "writable-cgroups" and value in (*_TRUE, *_FALSE):
            writable_cgroups = value in _TRUE
        elif name == "seccomp" and value:
            seccomp = "default" if value in _BUILT_IN else value if value == "unconfined" else parse_profile(value)
        elif name in ("apparmor", "label") and value:
            continue
        else:
            number = 2 if "=" in option or ":" in option else 1
            raise InvalidArgument(f'invalid --security-opt {number}: "{option}"')
    return Security(no_new_privileges, seccomp, writable_cgroups)


def named_apparmor(options: Sequence[str]) -> str:
    """The profile of AppArmor that the options name last, as the user wrote it; `unconfined` is one, too."""
    pairs = [option.partition("=") if "=" in option else option.partition(":") for option in options]
    return next((value for name, _, value in reversed(pairs) if name == "apparmor"), "")


def apparmor_profile(host_config: HostConfig, host: Host) -> str:
    """The profile of AppArmor for all processes of a container; `unconfined` is one, too. Empty on a host without
    AppArmor: options that name a profile have no effect there, as with Docker."""
    named = named_apparmor(host_config.security_opt or [])
    if not host.apparmor or (named == apparmor.DEFAULT and not host.apparmor_default):
        return ""
    return named or (apparmor.UNCONFINED if host_config.privileged else host.apparmor_default)


def disable_label_if_shared(host_config: HostConfig) -> list[str] | None:
    """The options of a container as they are kept: one that shares processes or memory with the host, or is privileged,
    has no label of SELinux, and says so."""
    options = host_config.security_opt or []
    named = any(option.partition("=")[0] == "label" for option in options)
    if named or not (host_config.privileged or "host" in (host_config.pid_mode, host_config.ipc_mode)):
        return host_config.security_opt
    return [*options, "label=disable"]
