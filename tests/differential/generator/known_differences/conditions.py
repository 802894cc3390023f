"""Conditions for accepted differences: each checks what an entry's reason states and its patterns cannot. Pure."""

from __future__ import annotations

import ast
import re
from collections import Counter
from collections.abc import Callable, Collection
from typing import Any

from tests.differential.compare import ABSENT, Difference

Condition = Callable[[Difference], bool]
_RESTRICTIONS = {"nosuid", "nodev", "noexec"}


def values(found: Difference) -> tuple[Any, Any]:
    """The JSON values of shoald and dockerd; None for an absent one."""
    ours, theirs = (None if text == ABSENT else ast.literal_eval(text) for text in (found.shoald, found.dockerd))
    return ours, theirs


def same_without(pattern: str) -> Condition:
    """Both values are equal once every match of the pattern is removed."""
    return lambda found: re.sub(pattern, "", found.shoald) == re.sub(pattern, "", found.dockerd)


def same_lines_without(pattern: str) -> Condition:
    """Both outputs have the same lines, apart from those that match."""

    def others(text: str) -> list[str]:
        return [line for line in text.splitlines() if not re.fullmatch(pattern, line)]

    return lambda found: others(found.shoald) == others(found.dockerd)


def enclosing(found: Difference, name: str) -> tuple[Any, Any]:
    """The innermost values with the key `name` that contain the difference; (None, None) if there are none."""
    return next(((ours, theirs) for key, ours, theirs in reversed(found.path) if key == name), (None, None))


def has_ended(found: Difference) -> bool:
    """The container of `containers/NAME/…` or `rows/NAME/…` does not run, on either engine."""
    if len(found.path) < 3:
        return False
    (_, *documents), _, (name, *_) = found.path[:3]
    states = [each["containers"].get(name, {}).get("State", {}) for each in documents]
    return all(state.get("Running") is False or state.get("Restarting") for state in states)


def on_host_network(found: Difference) -> bool:
    return all("host" in (settings or {}).get("Networks", ()) for settings in enclosing(found, "NetworkSettings"))


def only_adds(*items: str) -> Condition:
    """shoald's list is dockerd's, with these items more."""

    def check(found: Difference) -> bool:
        ours, theirs = values(found)
        return bool(ours and theirs) and set(ours) == {*theirs, *items}

    return check


def mount_as_strict(found: Difference) -> bool:
    """The topmost mount at a path of /proc, /sys or /dev protects as much as dockerd's, and takes no access away."""
    ours, theirs = (each[-1] if isinstance(each, list) else each for each in values(found))
    if ours is None:
        return False
    path = found.place.partition("/mounts/")[2]
    flags, kind = _mount(ours)
    if theirs is None:
        return "ro" in flags and re.fullmatch("/proc/interrupts|/sys/.*/thermal_throttle", path) is not None
    expected_flags, expected_kind = _mount(theirs)
    if (kind, expected_kind) == ("devtmpfs", "tmpfs"):  # a masked file: the host's /dev/null, or the container's
        return path.startswith("/proc/")
    if kind != expected_kind or (path.startswith("/sys") and expected_flags & _RESTRICTIONS - flags):
        return False
    # runc leaves the directory above the cgroup controllers writable.
    return ("ro" in flags) == ("ro" in expected_flags) or ("ro" in flags and path == "/sys/fs/cgroup")


def _mount(text: str) -> tuple[set[str], str]:
    """The flags and the file system type, from a line of probe.sh."""
    flags, *rest = (word for word in text.split() if word not in ("master", "shared"))
    return set(flags.split(",")), rest[0]


def same_hard_limit(found: Difference) -> bool:
    ours, theirs = values(found)
    return ours is not None and ours.split()[1:] == theirs.split()[1:]


def counts_differ_by_at_most(count: int) -> Condition:
    """Two lists of events have the same entries, except for `count` of them."""

    def check(found: Difference) -> bool:
        lists = values(found)
        if not all(each is None or isinstance(each, list) for each in lists):
            return False
        ours, theirs = map(Counter, lists)
        return (ours - theirs).total() + (theirs - ours).total() <= count

    return check


def only_execs_of(commands: Collection[str]) -> Condition:
    """The exec events of a container are those of these commands."""

    def check(found: Difference) -> bool:
        container, _, action = found.place.partition("/events/")[2].partition(" exec_")
        if action != "die":
            return action.partition(": ")[2].strip() in commands
        prefix = f"{container} exec_start: "  # `exec_die` does not name its command
        started = [key.removeprefix(prefix) for key in enclosing(found, "events")[1] or () if key.startswith(prefix)]
        return bool(started) and all(command.strip() in commands for command in started)

    return check


def same_ports(found: Difference) -> bool:
    """`ExposedPorts` or `PortBindings` are equal once each port is named by itself, with its protocol."""
    ours, theirs = enclosing(found, "ExposedPorts" if "/ExposedPorts/" in found.place else "PortBindings")
    return ours is not None and theirs is not None and _each_port(ours) == _each_port(theirs)


def _each_port(ports: dict[str, Any]) -> dict[str, list[Any]]:
    found: dict[str, list[Any]] = {}
    for key, bindings in ports.items():
        numbers, _, protocol = key.lower().partition("/")
        span = re.fullmatch(r"(\d+)-(\d+)", numbers)
        for number in range(int(span[1]), int(span[2]) + 1) if span else [numbers]:
            found.setdefault(f"{number}/{protocol or 'tcp'}", []).extend(bindings or ())
    return found


def reordered(name: str) -> Condition:
    """The enclosing list with the key `name` has the same items in another order."""

    def check(found: Difference) -> bool:
        ours, theirs = enclosing(found, name)
        return isinstance(ours, list) and isinstance(theirs, list) and sorted(ours, key=str) == sorted(theirs, key=str)

    return check


def one_route_is_wider(found: Difference) -> bool:
    """The routes are equal, except that one subnet is a /16 with shoald and a /24 with dockerd."""
    ours, theirs = (
        Counter((key, each) for key, value in (routes or {}).items() for each in _listed(value))
        for routes in enclosing(found, "routes")
    )
    only_ours, only_theirs = list((ours - theirs).elements()), list((theirs - ours).elements())
    wide = [route for key, route in only_ours if key == "subnet/16"]
    return len(only_ours) == len(wide) == 1 and only_theirs == [("subnet/24", wide[0])]


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]
