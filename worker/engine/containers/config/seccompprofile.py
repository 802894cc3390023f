"""A seccomp profile in Docker's format, and the OCI object that it means for a container on this host. Pure."""

from collections.abc import Collection, Mapping
from typing import Annotated, Any

import msgspec

from api.errors import InvalidArgument
from base import decoding
from worker.engine.runtime.host import Host
from worker.engine.runtime.seccomp import ARCHITECTURES

_RULE_KEYS = ("names", "action", "args", "errnoRet")


class _Filter(msgspec.Struct, rename="camel"):
    caps: list[str] | None = None
    arches: list[str] | None = None
    min_kernel: Annotated[str, msgspec.Meta(pattern=r"^(\d{1,3}\.\d{1,3})?$")] | None = None

    def is_kernel_new_enough(self, host: Host) -> bool:
        return host.kernel >= tuple(int(part) for part in (self.min_kernel or "0").split("."))


class _Conditions(msgspec.Struct):
    includes: _Filter | None = None
    excludes: _Filter | None = None


class _Architecture(msgspec.Struct, rename="camel"):
    architecture: str = ""
    sub_architectures: list[str] | None = None


class _Shape(msgspec.Struct, rename="camel"):
    """What the engine interprets. The runtime checks the rest."""

    arch_map: list[_Architecture] | None = None
    syscalls: list[_Conditions] | None = None


def parse_profile(text: str) -> Mapping[str, Any]:
    """Raises InvalidArgument."""
    try:
        profile = decoding.from_json(text, dict[str, Any])
        decoding.convert(profile, _Shape)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"opening seccomp profile failed: {error}") from None
    if "defaultAction" not in profile:
        raise InvalidArgument("opening seccomp profile failed: defaultAction is missing")
    return profile


def oci_seccomp(profile: str | Mapping[str, Any], capabilities: Collection[str], host: Host) -> str | Mapping[str, Any]:
    """The rules of a parsed profile whose `includes` and `excludes` fit the container and the host. Names of profiles
    are returned unchanged."""
    if isinstance(profile, str):
        return profile
    shape = decoding.convert(profile, _Shape)
    pairs = zip(profile.get("syscalls") or [], shape.syscalls or [], strict=True)
    rules = [_convert_rule(rule) for rule, conditions in pairs if _is_applicable(conditions, capabilities, host)]
    result: dict[str, Any] = {"defaultAction": profile["defaultAction"], "syscalls": rules}
    if "defaultErrnoRet" in profile:
        result["defaultErrnoRet"] = profile["defaultErrnoRet"]
    native = ARCHITECTURES.get(host.architecture, ())[:1]
    mapped = [mapping for mapping in shape.arch_map or [] if mapping.architecture in native]
    names = [name for mapping in mapped for name in (mapping.architecture, *(mapping.sub_architectures or []))]
    if architectures := profile.get("architectures") or names:
        result["architectures"] = architectures
    return result


def _is_applicable(rule: _Conditions, capabilities: Collection[str], host: Host) -> bool:
    includes, excludes = rule.includes or _Filter(), rule.excludes or _Filter()
    return (
        all(name in capabilities for name in includes.caps or [])
        and host.architecture in (includes.arches or [host.architecture])
        and includes.is_kernel_new_enough(host)
        and not any(name in capabilities for name in excludes.caps or [])
        and host.architecture not in (excludes.arches or [])
        and not (excludes.min_kernel and excludes.is_kernel_new_enough(host))
    )


def _convert_rule(rule: Mapping[str, Any]) -> dict[str, Any]:
    result = {key: rule[key] for key in _RULE_KEYS if rule.get(key)}
    if "name" in rule:
        result["names"] = [rule["name"]]
    return result
