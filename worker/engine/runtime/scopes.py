"""Cgroups of containers on a host with systemd.

systemd owns the cgroup tree, and turns controllers off in cgroups that it does not know. So containers run below scope
units with `Delegate=yes`, whose subtrees systemd leaves alone. The OCI runtime creates a plain cgroup there.

- By default, with cgroup v2, all containers share `shoal-containers.scope`. The zygote enters it once, and monitors
  inherit it, so a start needs no call to systemd.
- A container with a slice as its parent gets its own scope in that slice, which its monitor enters.

systemd removes a scope when its last process ends. Every scope is ordered before the daemon's unit: at shutdown
systemd stops it only after the daemon has stopped the containers.
"""

import asyncio
import contextlib
import posixpath
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from api.errors import Internal, InvalidArgument
from base import dbus
from worker.engine.runtime.cgroups import CGROUPS
from worker.engine.runtime.spec import DEFAULT_CGROUP_PARENT

TIMEOUT_S: Final = 60.0
STOP_S: Final = 15
"""When a scope is stopped, from SIGTERM to SIGKILL."""
INFINITY: Final = 2**64 - 1
"""As the value of a limit."""
MONITORS_WEIGHT: Final = 1000
"""Ten times a container's. All monitors and the check runner share one cgroup, and carry every container's output."""
_POLL_S = 0.002
_PRIVATE_SOCKET = "/run/systemd/private"
"""systemctl uses it, too. It works on hosts without a D-Bus daemon."""
_MONITORS = "monitors"
"""Cgroup v2 allows no process in a cgroup that has children with controllers."""
_SLICE = re.compile(r"-\.slice|[\w:.\\]+(-[\w:.\\]+)*\.slice", re.ASCII)
_SERVICE = "org.freedesktop.systemd1"
_MANAGER = dbus.Address(_SERVICE, "/org/freedesktop/systemd1", f"{_SERVICE}.Manager")


class Scope(msgspec.Struct, frozen=True):
    """A transient unit of systemd."""

    name: str
    slice: str
    description: str

    @property
    def cgroup(self) -> str:
        return posixpath.join(slice_cgroup(self.slice), self.name)


SHARED: Final = Scope("shoal-containers.scope", "shoal.slice", "Shoal containers")


def slice_cgroup(name: str) -> str:
    """`a-b.slice` is at `/a.slice/a-b.slice`."""
    if name == "-.slice":
        return "/"
    words = name.removesuffix(".slice").split("-")
    return "".join(f"/{'-'.join(words[:count])}.slice" for count in range(1, len(words) + 1))


def choose_cgroup(cgroup: str, *, shared: bool, always_scope: bool) -> tuple[str, Scope | None]:
    """Returns the cgroup for a container that asks for `<parent>/<id>`, and its own scope if it needs one.

    Args:
        shared: the monitors are in the shared scope.
        always_scope: `native.cgroupdriver=systemd`.

    Raises:
        InvalidArgument: the parent is an invalid slice name.
    """
    parent, container_id = posixpath.split(cgroup)
    name = posixpath.basename(parent)
    if parent == f"/{DEFAULT_CGROUP_PARENT}":
        if not always_scope:
            return f"{SHARED.cgroup}/{container_id}" if shared else cgroup, None
        name = "system.slice"
    elif not name.endswith(".slice") or parent not in (f"/{name}", slice_cgroup(name)):
        return cgroup, None
    if not _SLICE.fullmatch(name):
        raise InvalidArgument(
            f"cgroup parent {name!r} is not a valid systemd slice: use a name such as app.slice or app-small.slice"
        )
    # Monitoring tools find containers by dockerd's name for the scope.
    scope = Scope(f"docker-{container_id}.scope", name, f"Shoal container {container_id[:12]}")
    return f"{scope.cgroup}/container", scope


def is_systemd_running() -> bool:
    """Whether systemd is process 1 here, and not only on a machine whose /run is visible."""
    try:
        return Path("/run/systemd/system").is_dir() and Path("/proc/1/comm").read_text() == "systemd\n"
    except OSError:
        return False


def has_cgroup_v2() -> bool:
    """Whether the host has cgroup v2."""
    return (CGROUPS / "cgroup.controllers").exists()


async def enter(scope: Scope, pid: int) -> None:
    """Move a process into a scope, which is started if it does not run. Raises Internal."""
    failure = "no response"
    try:
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                try:
                    async with dbus.connect(_PRIVATE_SOCKET, direct=True) as systemd:
                        if await _enter_scope(systemd, scope, pid):
                            return
                    failure = "the unit does not become active"
                except ConnectionError as error:  # daemon-reexec closes all connections
                    failure = str(error)
                await asyncio.sleep(0.05)
    except TimeoutError:
        pass
    except (OSError, dbus.CallError) as error:
        failure = str(error)
    raise Internal(f"systemd cannot start {scope.name} in {scope.slice}: {failure}")


async def _enter_scope(systemd: dbus.Connection, scope: Scope, pid: int) -> bool:
    """False if an earlier scope of this name is just ending."""
    try:
        await systemd.call(
            _MANAGER, "StartTransientUnit", "ssa(sv)a(sa(sv))", scope.name, "fail", _unit_properties(scope, pid), []
        )
        started = True
    except dbus.CallError as error:
        if error.name != f"{_SERVICE}.UnitExists":
            raise
        started = False
    if not await _is_active(systemd, scope):
        if started:
            raise dbus.CallError("", f"the unit failed; see sudo journalctl -u {scope.name} -u {scope.slice}")
        return False
    try:
        if has_cgroup_v2():
            (CGROUPS / scope.cgroup.lstrip("/") / _MONITORS).mkdir(exist_ok=True)
            await systemd.call(_MANAGER, "AttachProcessesToUnit", "ssau", scope.name, f"/{_MONITORS}", [pid])
            _favor_monitors(CGROUPS / scope.cgroup.lstrip("/"))
        elif not started:
            await systemd.call(_MANAGER, "AttachProcessesToUnit", "ssau", scope.name, "", [pid])
    except OSError, dbus.CallError:
        if started or await _is_active(systemd, scope):
            raise
        return False
    return started or await _is_active(systemd, scope)


def _favor_monitors(scope: Path) -> None:
    for controller in ("cpu", "io"):
        with contextlib.suppress(OSError):  # the host does not offer this controller
            (scope / "cgroup.subtree_control").write_text(f"+{controller}")
            (scope / _MONITORS / f"{controller}.weight").write_text(str(MONITORS_WEIGHT))


async def set_properties(unit: str, properties: Mapping[str, int]) -> None:
    """Until the host reboots. Raises Internal."""
    values = [(name, ("t", value)) for name, value in properties.items()]
    try:
        async with asyncio.timeout(TIMEOUT_S), dbus.connect(_PRIVATE_SOCKET, direct=True) as systemd:
            await systemd.call(_MANAGER, "SetUnitProperties", "sba(sv)", unit, True, values)
    except (OSError, dbus.CallError) as error:
        raise Internal(f"systemd cannot change {unit}: {str(error) or 'no response'}") from None


def _unit_properties(scope: Scope, pid: int) -> list[tuple[str, tuple[str, object]]]:
    return [
        ("Description", ("s", scope.description)),
        ("Slice", ("s", scope.slice)),
        ("PIDs", ("au", [pid])),
        ("Delegate", ("b", True)),
        ("TasksMax", ("t", INFINITY)),
        ("CollectMode", ("s", "inactive-or-failed")),
        ("TimeoutStopUSec", ("t", STOP_S * 1_000_000)),
        ("Before", ("as", [own_service(Path("/proc/self/cgroup").read_text())])),
    ]


def own_service(membership: str) -> str:
    """The daemon's unit, from the text of /proc/self/cgroup."""
    match = re.search(r"^\d+:(?:name=systemd)?:(?:/[^/\n]+\.slice)+/([^/\n]+\.service)", membership, re.MULTILINE)
    return match[1] if match else "shoald.service"


async def _is_active(systemd: dbus.Connection, scope: Scope) -> bool:
    """Whether the unit is active once it has no job."""
    try:
        (path,) = await systemd.call(_MANAGER, "GetUnit", "s", scope.name)
    except dbus.CallError:  # it is gone
        return False
    unit = dbus.Address(_SERVICE, path, "org.freedesktop.DBus.Properties")

    async def read(name: str) -> tuple[object, ...]:
        (variant,) = await systemd.call(unit, "Get", "ss", f"{_SERVICE}.Unit", name)
        return tuple(variant)

    while await read("Job") != ("(uo)", (0, "/")):
        await asyncio.sleep(_POLL_S)
    return await read("ActiveState") == ("s", "active")


def remove_v1_directories(cgroup: str) -> None:
    """With cgroup v1, the OCI runtime creates the scope's directory in hierarchies that systemd does not manage."""
    parent = posixpath.dirname(cgroup)
    if cgroup.endswith(".scope/container") and not has_cgroup_v2():
        for directory in CGROUPS.glob(f"*{parent}"):
            with contextlib.suppress(OSError):  # the monitor is still there, and systemd will remove it
                directory.rmdir()
