"""Finds the values of `shoal.run.*` labels that every node would refuse, so that the manager refuses the service. Pure.

Each function raises ValueError with the reason. The engine has the same rules for `docker run`, with Docker's messages;
tests/unit/api/test_runoptions.py checks that both agree. Whatever depends on a node or an image is left to the node.
"""

import re
from typing import Any

import msgspec

from api.types.container import DeviceMapping
from api.types.swarm import TaskSpec
from base import decoding
from base.text import parse_whole_number

ID_MAX = (1 << 31) - 1
NAME_BYTES_MAX, PATH_BYTES_MAX = 255, 4096
_SWITCHES = ("no-new-privileges", "writable-cgroups")
_DEVICE_RULE = re.compile(r"[abc]\s+(\*|[0-9]{1,18}):(\*|[0-9]{1,18})\s+[rwm]+")
_IPC_SYSCTL = re.compile(r"fs\.mqueue\.|kernel\.(msg(max|mnb|mni)|sem|shm(all|max|mni|_rmid_forced))")


def security_option(option: str) -> None:
    name, _, value = option.partition("=" if "=" in option else ":")
    if name in _SWITCHES:
        if value not in ("", "true", "1", "false", "0"):
            raise ValueError(f"{name} must be true or false")
    elif name not in ("seccomp", "apparmor", "label") or not value:
        raise ValueError(f"expected {', '.join(_SWITCHES)}, seccomp=PROFILE, apparmor=PROFILE or label=VALUE")
    elif name == "seccomp" and value not in ("default", "builtin", "unconfined") and not _is_profile(value):
        raise ValueError("seccomp must be unconfined or builtin; this label cannot name a file or contain commas")


def _is_profile(text: str) -> bool:
    try:
        return "defaultAction" in decoding.from_json(text, dict[str, Any])
    except msgspec.MsgspecError, RecursionError:
        return False


def device_rule(rule: str) -> None:
    match = _DEVICE_RULE.fullmatch(rule)
    if match is None or any(number != "*" and int(number) >> 32 for number in match.groups()):
        raise ValueError("expected a device cgroup rule such as 'c 188:* rmw'")


def check_device(mapping: DeviceMapping) -> None:
    _check_path(mapping.path_on_host)
    _check_path(mapping.path_in_container)


def check_group(name: str) -> None:
    if re.fullmatch(r"-?[0-9]+", name):
        number = parse_whole_number(name)
        if number is None or number > ID_MAX:
            raise ValueError(f"a group ID must be between 0 and {ID_MAX}")
    elif re.search(r"[:\n]", name):
        raise ValueError("a group name cannot contain a colon or a line break")


def cgroup_parent(path: str) -> None:
    if re.search(r"[\x00-\x1f\x7f]", path):
        raise ValueError("a cgroup name cannot contain control characters")
    _check_path(path)


def _check_path(path: str) -> None:
    if "\0" in path:
        raise ValueError("a path cannot contain a NUL character")
    encoded = path.encode()
    if len(encoded) >= PATH_BYTES_MAX or any(len(part) > NAME_BYTES_MAX for part in encoded.split(b"/")):
        raise ValueError("the path or a name in it is too long")


def memory_swap(swap: int, task: TaskSpec) -> None:
    limits = task.resources.limits if task.resources is not None else None
    memory = limits.memory_bytes if limits is not None else 0
    if swap > 0 and not memory:
        raise ValueError("it requires a memory limit (--limit-memory, or resources.limits.memory)")
    if 0 < swap < memory:
        raise ValueError(f"it is memory plus swap, so it must be at least the memory limit of {memory} bytes")


def host_ipc(task: TaskSpec) -> None:
    for name in task.container_spec.sysctls:
        if _IPC_SYSCTL.match(name):
            raise ValueError(f"sysctl {name} is not allowed in the host's IPC namespace")
