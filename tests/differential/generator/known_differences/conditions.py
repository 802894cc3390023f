"""Conditions for accepted differences: each checks what an entry's reason states and its patterns cannot. Pure."""

import ast
import re
from collections import Counter
from collections.abc import Callable, Collection
from ipaddress import ip_address, ip_network
from typing import Any

from tests.differential.compare import ABSENT, Difference
from tests.differential.generator.known_differences.entry import Condition

REFUSED = "<refused>"
"""Follows a command in `Difference.commands` if dockerd has refused it."""
NOT_SENT = "<not sent>"
"""Follows a command that creates an object if the docker CLI has refused it."""
_RESTRICTIONS = {"nosuid", "nodev", "noexec"}


def on_values(check: Callable[[Difference], object]) -> Condition:
    """A condition that looks at the two values."""
    return Condition(check, checks_values=True)


def values(found: Difference) -> tuple[Any, Any]:
    """The JSON values of shoald and dockerd; None for an absent one."""
    ours, theirs = (None if text == ABSENT else ast.literal_eval(text) for text in (found.shoald, found.dockerd))
    return ours, theirs


def _has_all(command: str, patterns: tuple[str, ...]) -> bool:
    return all(re.search(pattern, f"{command} ") for pattern in patterns)


def command_has(*patterns: str) -> Condition:
    """The command that differed has all these."""
    return Condition(lambda found: found.commands and _has_all(found.commands[-1], patterns))


def earlier(*patterns: str, refused: bool = False) -> Condition:
    """One command of the sequence so far has all these, and dockerd has `refused` it if that is set."""
    patterns += (REFUSED,) * refused
    return Condition(lambda found: any(_has_all(command, patterns) for command in found.commands))


def refused_value_was_asked(message: str) -> Condition:
    """What the groups of `message` capture in shoald's error is part of the command."""

    def check(found: Difference) -> bool:
        named = re.search(message, found.shoald)
        return named is not None and all(value in "".join(found.commands[-1:]) for value in named.groups())

    return Condition(check)


@Condition
def names_missing_object(found: Difference) -> bool:
    """The network or container that shoald misses was never created, or a later command may have removed it."""
    named = re.search(r"No such container: ([\w.-]*\w)|network (\S+) not found", found.shoald)
    if named is None or named[2] in ("bridge", "host", "none"):
        return False
    name = re.escape((named[1] or named[2]).replace("gen", "$N", 1))
    creates = rf'^network create .*{name}$|--name {name} |^rename \S+ {name}$|name={name} |"Name": "{name}"'
    asks = [(at, command) for at, command in enumerate(found.commands[:-1]) if re.search(creates, command)]
    made = [at for at, request_text in asks if not request_text.endswith((REFUSED, NOT_SENT))]
    return not made or any(
        re.search(r"\b(rm|prune|rename|DELETE)\b", command) for command in found.commands[made[-1] :]
    )


_CAUSES = re.compile(
    "no such file or directory|executable file not found|permission denied|operation not permitted|not a directory|"
    "is a directory|invalid argument|read-only file system|no such device|no such process|file exists|"
    "numerical result out of range|device or resource busy|cannot allocate memory|resource temporarily unavailable"
)


@on_values
def same_cause(found: Difference) -> bool:
    """crun and runc report the same error of the kernel. An error that runc finds by itself has none."""
    ours, theirs = (set(_CAUSES.findall(text.lower())) for text in (found.shoald, found.dockerd))
    return bool(ours & theirs) or not theirs


def same_without(pattern: str) -> Condition:
    """Both values are equal once every match of the pattern is removed."""
    return on_values(lambda found: re.sub(pattern, "", found.shoald) == re.sub(pattern, "", found.dockerd))


def same_lines_without(pattern: str) -> Condition:
    """Both outputs have the same lines, apart from those that match."""

    def others(text: str) -> list[str]:
        return [line for line in text.splitlines() if not re.fullmatch(pattern, line)]

    return on_values(lambda found: others(found.shoald) == others(found.dockerd))


def enclosing(found: Difference, name: str) -> tuple[Any, Any]:
    """The innermost values with the key `name` that contain the difference; (None, None) if there are none."""
    return next(((ours, theirs) for key, ours, theirs in reversed(found.path) if key == name), (None, None))


def _containers(found: Difference) -> list[dict[str, Any]]:
    """shoald's and dockerd's inspection of the container of `containers/NAME/…`, `rows/NAME/…` or `sees/NAME/…`."""
    if len(found.path) < 3 or found.path[1][0] not in ("containers", "rows", "sees"):
        return [{}, {}]
    (_, *documents), _, (name, *_) = found.path[:3]
    return [document.get("containers", {}).get(name, {}) for document in documents]


def _states(found: Difference) -> list[dict[str, Any]]:
    return [container.get("State", {}) for container in _containers(found)]


def container(path: str, pattern: str) -> Condition:
    """With both engines, the container's field at `path` (`HostConfig.NetworkMode`) matches."""

    def check(found: Difference) -> bool:
        fields: list[Any] = _containers(found)
        for key in path.split("."):
            fields = [(field or {}).get(key) for field in fields]
        return all(re.fullmatch(pattern, str(field)) for field in fields)

    return Condition(check)


@Condition
def has_ended(found: Difference) -> bool:
    """The container of `containers/NAME/…` or `rows/NAME/…` does not run, on either engine."""
    return all(state.get("Running") is False or state.get("Restarting") for state in _states(found))


@Condition
def on_host_network(found: Difference) -> bool:
    return all("host" in (settings or {}).get("Networks", ()) for settings in enclosing(found, "NetworkSettings"))


def only_adds(*items: str) -> Condition:
    """shoald's list is dockerd's, with these items more."""

    def check(found: Difference) -> bool:
        ours, theirs = values(found)
        return bool(ours and theirs) and set(ours) == {*theirs, *items}

    return on_values(check)


@on_values
def mount_as_strict(found: Difference) -> bool:
    """The topmost mount at a path of /proc, /sys or /dev protects as much as dockerd's, and takes no access away."""
    ours, theirs = (value[-1] if isinstance(value, list) else value for value in values(found))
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


@on_values
def same_hard_limit(found: Difference) -> bool:
    ours, theirs = values(found)
    return ours is not None and ours.split()[1:] == theirs.split()[1:]


def counts_differ_by_at_most(count: int) -> Condition:
    """Two lists of events have the same entries, except for `count` of them."""

    def check(found: Difference) -> bool:
        lists = values(found)
        if not all(items is None or isinstance(items, list) for items in lists):
            return False
        ours, theirs = map(Counter, lists)
        return (ours - theirs).total() + (theirs - ours).total() <= count

    return on_values(check)


def only_execs_of(commands: Collection[str]) -> Condition:
    """The exec events of a container are those of these commands."""

    def check(found: Difference) -> bool:
        container, _, action = found.place.partition("/events/")[2].partition(" exec_")
        if action != "die":
            return action.partition(": ")[2].strip() in commands
        prefix = f"{container} exec_start: "  # `exec_die` does not name its command
        started = [key.removeprefix(prefix) for key in enclosing(found, "events")[1] or () if key.startswith(prefix)]
        return bool(started) and all(command.strip() in commands for command in started)

    return on_values(check)


@on_values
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


def is_reordered(name: str) -> Condition:
    """The enclosing list with the key `name` has the same items in another order."""

    def check(found: Difference) -> bool:
        ours, theirs = enclosing(found, name)
        return isinstance(ours, list) and isinstance(theirs, list) and sorted(ours, key=str) == sorted(theirs, key=str)

    return on_values(check)


@on_values
def one_route_is_wider(found: Difference) -> bool:
    """The routes are equal, except that one subnet is a /16 with shoald and a /24 with dockerd."""
    ours, theirs = (
        Counter((key, item) for key, value in (routes or {}).items() for item in _listed(value))
        for routes in enclosing(found, "routes")
    )
    only_ours, only_theirs = list((ours - theirs).elements()), list((theirs - ours).elements())
    wide = [route for key, route in only_ours if key == "subnet/16"]
    return len(only_ours) == len(wide) == 1 and only_theirs == [("subnet/24", wide[0])]


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


@on_values
def as_inspected(found: Difference) -> bool:
    """shoald's value in the list of containers is the one at the same place of its inspection."""
    inspected: Any = _containers(found)[0]
    for key in [*(key for key, *_ in found.path[3:]), found.place.rpartition("/")[2]]:
        try:
            inspected = inspected[int(key) if isinstance(inspected, list) else key]
        except LookupError, TypeError, ValueError:
            return False
    return bool(inspected == values(found)[0])


@on_values
def gateway_in_subnet(found: Difference) -> bool:
    """shoald's gateway is an address of the pool beside it."""
    gateway, subnet = values(found)[0], found.path[-1][1].get("Subnet", "")
    if not gateway or {gateway[0], subnet[:1]} & {"<", "("}:  # an address that the engine chose is not compared
        return bool(gateway) and gateway[0] == subnet[:1]
    return ip_address(gateway.partition("/")[0]) in ip_network(subnet, strict=False)


@on_values
def mac_address_as_asked(found: Difference) -> bool:
    """An endpoint in use has a MAC address, and an address that a command asked for is not replaced by another."""
    ours, theirs = values(found)
    in_use = found.path[-1][1].get("EndpointID") and found.path[-1][2].get("EndpointID")
    wanted = bool(theirs) and any(theirs in command for command in found.commands)
    return not (in_use and (wanted or (theirs and not ours)))


@on_values
def same_but_for_the_bridge(found: Difference) -> bool:
    """The default bridge is listed under its other name."""
    ours, theirs = found.path[-1][1].get("shoal0"), found.path[-1][2].get("docker0")
    return bool(ours and theirs) and str(_listed(ours)[0]).replace("shoal0", "docker0") == str(_listed(theirs)[0])


@on_values
def only_adds_own_link(found: Difference) -> bool:
    """shoald's lines for an address in /etc/hosts are dockerd's line, and one with the container's name."""
    ours, theirs = values(found)
    return isinstance(ours, list) and len(ours) == 2 and ours[1] == theirs and "gen-" in ours[0]


@Condition
def has_own_image(found: Difference) -> bool:
    """The container's image was made in the sequence."""
    names = [str(container.get("Config", {}).get("Image")) for container in _containers(found)]
    return all(name.startswith("gen") for name in names) and earlier(r"commit|import|fromSrc").holds(found)


@on_values
def only_comments(found: Difference) -> bool:
    """The lines of resolv.conf that dockerd has more are comments, or empty."""
    return found.place.endswith("/resolv/#") or not any(_listed(values(found)[1]))


@on_values
def same_field(found: Difference) -> bool:
    """Both errors name the same field of the request, if dockerd names one."""
    named = re.search(r"struct field \S*?(\w+) of type", found.dockerd)
    return named is None or named[1] in found.shoald


@on_values
def same_paths(found: Difference) -> bool:
    """`Config.Volumes` are equal but for slashes at the ends of paths."""
    ours, theirs = ({path.rstrip("/") for path in items or ()} for items in enclosing(found, "Volumes"))
    return ours == theirs
