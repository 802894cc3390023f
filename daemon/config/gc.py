"""Reads the settings of garbage collection. Pure. All functions raise InvalidArgument naming the setting."""

from typing import Any

from api.errors import InvalidArgument
from api.types.build import CacheLimits
from base.clock import parse_duration
from base.text import parse_byte_size
from daemon.config.options import lowercase_keys
from worker.engine.gc.policy import MARGIN_PERCENT, CacheRule, ImagePolicy
from worker.tasklogs.retention import Limits

_FILTERS = ("id", "parent", "type", "description", "inuse", "shared", "private")
_LIMITS = ("ReservedSpace", "KeepStorage", "MaxUsedSpace", "MinFreeSpace")


def take_image_policy(settings: dict[str, Any]) -> ImagePolicy:
    """Removes its keys from `settings`."""
    default = ImagePolicy()
    enabled, age = settings.pop("image-gc", default.enabled), settings.pop("image-gc-max-age", None)
    threshold = settings.pop("image-gc-threshold", default.threshold_percent)
    if not MARGIN_PERCENT <= threshold <= 100:
        raise InvalidArgument(f"image-gc-threshold: {threshold} is not a percentage from {MARGIN_PERCENT} to 100")
    return ImagePolicy(
        enabled, default.max_age_ns if age is None else _parse_duration("image-gc-max-age", age), threshold
    )


def take_task_log_limits(settings: dict[str, Any]) -> Limits:
    """Removes its keys from `settings`."""
    default, age, text = Limits(), settings.pop("task-log-max-age", None), settings.pop("task-log-max-size", None)
    most = default.max_bytes if text is None else parse_byte_size(str(text))
    if most is None:
        raise InvalidArgument(f"task-log-max-size: {text!r} is not a size such as 500MB")
    return Limits(default.max_age_ns if age is None else _parse_duration("task-log-max-age", age), most)


def cache_rules(builder: Any) -> tuple[CacheRule, ...]:
    """From the object `builder` of dockerd's daemon.json. Empty: the build cache is not collected."""
    gc = lowercase_keys(lowercase_keys(builder).get("gc"))
    if not gc or gc.get("enabled") is False:
        return ()
    policy = gc.get("policy") or []
    if not isinstance(policy, list) or not all(isinstance(rule, dict) for rule in policy):
        raise InvalidArgument("builder: gc: policy must be a list of objects")
    limits = _parse_limits(gc, "default")
    return tuple(_parse_rule(lowercase_keys(rule)) for rule in policy) or (
        CacheRule(limits if limits != CacheLimits() else None),
    )


def unknown_keys(builder: Any) -> list[str]:
    """A sentence for each key below `gc` that nothing reads."""
    gc = next((value for key, value in builder.items() if key.lower() == "gc"), None)
    if not isinstance(gc, dict):
        return [] if gc is None else ["builder: gc: must be an object"]
    policy = lowercase_keys(gc).get("policy")
    objects = [(gc, ["enabled", "policy", *(f"default{name}" for name in _LIMITS)])]
    of_rules = ["all", "filter", *(name[0].lower() + name[1:] for name in _LIMITS)]
    if isinstance(policy, list):
        objects += [(rule, of_rules) for rule in policy if isinstance(rule, dict)]
    return [
        f"builder: gc: unknown key {key!r}; use {', '.join(known)}"
        for section, known in objects
        for key in section
        if key.lower() not in map(str.lower, known)
    ]


def _parse_rule(rule: dict[str, Any]) -> CacheRule:
    filter_setting, filters, unused_for_ns = rule.get("filter") or [], dict[str, list[str]](), 0
    if not isinstance(filter_setting, list):
        raise InvalidArgument('builder: gc: filter must be a list such as ["unused-for=48h"]')
    for text in map(str, filter_setting):
        name, _, value = text.replace("==", "=", 1).partition("=")
        if name in ("unused-for", "until"):
            unused_for_ns = _parse_duration(f"builder: gc: {name}", value)
        elif name in _FILTERS:
            filters.setdefault(name, []).extend([value] if value else [])
        else:
            raise InvalidArgument(f"builder: gc: unknown filter {name!r}; use unused-for, {', '.join(_FILTERS)}")
    return CacheRule(_parse_limits(rule, ""), unused_for_ns, filters)


def _parse_limits(section: dict[str, Any], prefix: str) -> CacheLimits:
    def read(name: str) -> int:
        text = section.get(f"{prefix}{name.lower()}") or "0"
        size = parse_byte_size(str(text))
        if size is None:
            raise InvalidArgument(f"builder: gc: {prefix}{name}: {text!r} is not a size such as 20GB")
        return size

    reserved = read("ReservedSpace") or read("KeepStorage")
    return CacheLimits(reserved=reserved, most=read("MaxUsedSpace"), free=read("MinFreeSpace"))


def _parse_duration(key: str, text: Any) -> int:
    try:
        duration_ns = parse_duration(str(text))
    except ValueError:
        duration_ns = -1
    if duration_ns < 0:
        raise InvalidArgument(f"{key}: {text!r} is not a duration such as 72h")
    return duration_ns
