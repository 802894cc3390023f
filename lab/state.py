"""The lab's state between two commands: one JSON file, replaced atomically.

`down` does not need this file: the cgroup alone is enough.
"""

import os
from pathlib import Path
from typing import Literal

import msgspec

from lab.paths import RUN, LabError, make_directory, run_dir

Engine = Literal["shoald", "dockerd", "dockerd-26", "dockerd-28"]
"""`dockerd` is 20.10, the last version that fully supports API 1.24; `dockerd-26` speaks 1.44, `dockerd-28` 1.51."""


class Process(msgspec.Struct, frozen=True):
    """A process. The start time tells it from a later process with the same id."""

    pid: int
    born: int
    """Start time in clock ticks since boot (proc(5), stat field 22)."""


class Host(msgspec.Struct, frozen=True, kw_only=True):
    """One host of the lab. The switch and the registry are hosts too."""

    name: str
    role: Literal["manager", "worker", "switch", "registry"]
    address: str
    """IPv4 address on the lab's bridge."""
    init: Process | None = None
    """Process 1 of the host; None when the host is off."""
    daemon: Process | None = None
    """The engine as it was last started."""
    unprivileged: bool = False
    """The host has a user namespace, like an unprivileged LXC container."""
    wireguard: bool = False
    """The host gets WireGuard when it starts."""


class Cut(msgspec.Struct, frozen=True, order=True):
    """Packets from `source` to `target` are dropped by the switch."""

    source: str
    target: str


class Distance(msgspec.Struct, frozen=True, kw_only=True):
    """Between any two sites."""

    round_trip_ms: float = 0.0
    jitter_ms: float = 0.0
    """So much may a round trip be shorter or longer."""
    loss_percent: float = 0.0
    """Lost packets between two sites, in percent."""


class State(msgspec.Struct, frozen=True, kw_only=True):
    """A whole lab."""

    name: str
    engine: Engine = "shoald"
    daemon_args: tuple[str, ...] = ()
    hosts: dict[str, Host] = {}
    switch: Host | None = None
    registry: Host | None = None
    cuts: tuple[Cut, ...] = ()
    sites: tuple[tuple[str, ...], ...] = ()
    distance: Distance = Distance()


def path_of(lab: str) -> Path:
    """The state file of a lab."""
    return run_dir(lab) / "state.json"


def load(lab: str) -> State:
    """The state of a lab. Raises LabError for an unknown lab."""
    try:
        return msgspec.json.decode(path_of(lab).read_bytes(), type=State)
    except FileNotFoundError:
        others = ", ".join(names()) or "none"
        raise LabError(f"no lab named {lab} is up (labs here: {others})") from None


def save(state: State) -> None:
    """Replace the state file."""
    path = path_of(state.name)
    make_directory(path.parent)
    temporary = path.with_suffix(".new")
    temporary.write_bytes(msgspec.json.format(msgspec.json.encode(state)))
    os.replace(temporary, path)


def names() -> list[str]:
    """Names of all labs on this machine."""
    return sorted(path.parent.name for path in RUN.glob("*/state.json"))


def born(pid: int) -> int:
    """Start time of a process in clock ticks since boot; ProcessLookupError if there is none."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text()
    except FileNotFoundError, ProcessLookupError:
        raise ProcessLookupError(pid) from None
    fields = text.rpartition(")")[2].split()
    if fields[0] == "Z":
        raise ProcessLookupError(pid)
    return int(fields[19])


def alive(process: Process | None) -> bool:
    """Whether this very process still runs. A zombie does not count."""
    if process is None:
        return False
    try:
        return born(process.pid) == process.born
    except ProcessLookupError:
        return False
