"""The settings for containers: taken out of flags and daemon.json, and read."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from api.errors import InvalidArgument
from api.types.container import Ulimit
from base.text import parse_byte_size, parse_whole_number
from daemon.config.errors import ConfigErrors
from worker.engine.containers.config.defaults import Defaults
from worker.engine.containers.config.security import check_security
from worker.engine.runtime.host import RLIMITS

_OWN_PROFILE = ("", "builtin", "default")
"""Words for the default seccomp profile."""


def pop_defaults(settings: dict[str, Any], refusals: ConfigErrors) -> Defaults:
    """Remove the settings for containers from `settings`."""
    for key, reader in _READERS.items():
        refusals.read(settings, key, reader)
    values = {field: settings.pop(key) for key, field in _FIELDS.items() if key in settings}
    return Defaults(**values, program=str(settings.get("runtime", "crun")), runtimes=frozenset(settings["runtimes"]))


def _parse_ulimits(setting: dict[str, Any] | list[str]) -> tuple[Ulimit, ...]:
    ulimits = tuple(_from_flag(text) for text in setting) if isinstance(setting, list) else _from_file(setting)
    for limit in ulimits:
        if limit.name not in RLIMITS:
            raise InvalidArgument(f"default-ulimits: invalid ulimit type: {limit.name}")
        if limit.hard != -1 and (limit.soft > limit.hard or limit.soft == -1):
            raise InvalidArgument(f"default-ulimits: {limit.name}: the soft limit is above the hard one")
    return ulimits


def _from_file(setting: dict[str, Any]) -> tuple[Ulimit, ...]:
    """`{"nofile": {"Name": "nofile", "Soft": 1024, "Hard": 2048}}`."""
    ulimits = []
    for name, value in setting.items():
        words = {key.lower(): limit for key, limit in value.items()} if isinstance(value, dict) else {}
        if words.get("name", name) != name:
            raise InvalidArgument(f"default-ulimits: {name}: Name is {words['name']!r}, and must be the same")
        ulimits.append(
            Ulimit(name=name, soft=_parse_limit(name, "Soft", words), hard=_parse_limit(name, "Hard", words))
        )
    return tuple(ulimits)


def _parse_limit(name: str, key: str, words: dict[str, Any]) -> int:
    """dockerd takes a missing limit for 0, and no container starts then with a higher soft limit."""
    value = words.get(key.lower())
    if value is None:
        raise InvalidArgument(f"default-ulimits: {name}: {key} is missing")
    if not isinstance(value, int):
        raise InvalidArgument(f"default-ulimits: {name}: {key} is {value!r}, and must be a whole number without quotes")
    return value


def _from_flag(text: str) -> Ulimit:
    """`nofile=1024:2048`."""
    name, _, limits = text.partition("=")
    soft, _, hard = limits.partition(":")
    numbers = [-1 if part == "-1" else parse_whole_number(part) for part in (soft, hard or soft)]
    if None in numbers:
        raise InvalidArgument(f"default-ulimit: {text!r} is not name=soft:hard")
    return Ulimit(name=name, soft=numbers[0] or 0, hard=numbers[1] or 0)


def _parse_size(setting: str | int) -> int:
    size = parse_byte_size(str(setting))
    if size is None:
        raise InvalidArgument(f"default-shm-size: invalid size {setting!r} (example: 64m)")
    return size


def _read_seccomp_profile(setting: Any) -> str:
    """The matching value of `--security-opt seccomp=`."""
    path = str(setting)
    if path in _OWN_PROFILE:
        return ""
    if path == "unconfined":
        return path
    try:
        profile = Path(path).read_text(encoding="utf-8-sig")
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"seccomp-profile: {path}: {error}") from None
    check_security([f"seccomp={profile}"])
    return profile


def _make_choice_parser(key: str, *words: str) -> Callable[[Any], str]:
    def read(setting: Any) -> str:
        if setting not in ("", *words):
            raise InvalidArgument(f"{key}: {str(setting)!r} is neither {words[0]} nor {words[1]}")
        return str(setting)

    return read


_READERS: Mapping[str, Callable[[Any], Any]] = {
    "default-ulimits": _parse_ulimits,
    "default-shm-size": _parse_size,
    "default-ipc-mode": _make_choice_parser("default-ipc-mode", "private", "shareable"),
    "default-cgroupns-mode": _make_choice_parser("default-cgroupns-mode", "private", "host"),
    "seccomp-profile": _read_seccomp_profile,
    "cdi-spec-dirs": lambda setting: tuple(str(entry) for entry in setting if entry),
}
_FIELDS = {
    "default-ulimits": "ulimits",
    "default-shm-size": "shm_size",
    "default-ipc-mode": "ipc_mode",
    "default-cgroupns-mode": "cgroupns_mode",
    "default-runtime": "runtime",
    "init": "init",
    "no-new-privileges": "no_new_privileges",
    "seccomp-profile": "seccomp",
    "cdi-spec-dirs": "cdi_spec_dirs",
    "default-stop-timeout": "stop_timeout",
    "replace-docker": "replace_docker",
}
"""The field of `Defaults` for each setting."""
