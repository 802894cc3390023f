"""Keeps the bridges of containers in a firewalld zone, through firewalld's D-Bus API.

From version 2.2 firewalld owns its nftables table, and the kernel refuses changes by other programs. The zone accepts
packets from containers, to the host and through it. The policy accepts packets to containers. Our own table still
decides which of them may pass.

firewalld takes new zones and policies only into its permanent configuration, so creating them needs one reload. Bridges
are added to the runtime configuration. firewalld forgets them when it restarts; it then rewrites its rules, which
triggers the daemon's check.
"""

import asyncio
import contextlib
import logging
import os
from collections.abc import AsyncIterator, Collection

from api.errors import Internal
from base import dbus
from worker.engine.networks.kernel.links import index_of

log = logging.getLogger(__name__)

ZONE = "shoal"
POLICY = "shoal-forwarding"
TIMEOUT_S = 30.0
"""For all calls of one update, which may include a reload."""

_SERVICE, _PATH = "org.fedoraproject.FirewallD1", "/org/fedoraproject/FirewallD1"
_MAIN = dbus.Address(_SERVICE, _PATH, _SERVICE)
_ZONES = dbus.Address(_SERVICE, _PATH, f"{_SERVICE}.zone")
_POLICIES = dbus.Address(_SERVICE, _PATH, f"{_SERVICE}.policy")
_PERMANENT = dbus.Address(_SERVICE, f"{_PATH}/config", f"{_SERVICE}.config")
_ZONE_SETTINGS = {"short": ("s", "Shoal"), "description": ("s", "Bridges of containers"), "target": ("s", "ACCEPT")}
_POLICY_SETTINGS = {
    "description": ("s", "Packets to containers. The nftables table of shoald filters them."),
    "target": ("s", "ACCEPT"),
    "ingress_zones": ("as", ["ANY"]),
    "egress_zones": ("as", [ZONE]),
}


class Firewalld:
    """One per daemon. Daemons on one host share the zone."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._bridges: set[str] = set()
        """Ours that may be in the zone."""

    async def update(self, bridges: Collection[str]) -> bool:
        """Put these bridges into the zone, and take our others out. Returns whether firewalld runs. Raises Internal."""
        async with self._lock, _connect() as bus:
            if bus is None:
                return False
            if bridges:
                await _define_zone_and_policy(bus)
            elif ZONE not in (await bus.call(_ZONES, "getZones"))[0]:
                return True
            (present,) = await bus.call(_ZONES, "getInterfaces", "s", ZONE)
            self._bridges.update(bridges)
            for name in set(present).difference(bridges):
                if name in self._bridges or index_of(name) is None:
                    await bus.call(_ZONES, "removeInterface", "ss", ZONE, name)
            for name in sorted(set(bridges).difference(present)):
                (chosen,) = await bus.call(_ZONES, "getZoneOfInterface", "s", name)
                if not chosen:  # a zone that the administrator chose stays
                    await bus.call(_ZONES, "addInterface", "ss", ZONE, name)
            self._bridges = set(bridges)
            return True


async def zone_of(link: str) -> str:
    """The zone that decides on packets from this interface; empty unless firewalld runs. Raises Internal."""
    async with _connect() as bus:
        if bus is None:
            return ""
        (chosen,) = await bus.call(_ZONES, "getZoneOfInterface", "s", link)
        return str(chosen or (await bus.call(_MAIN, "getDefaultZone"))[0])


async def remove() -> None:
    """Take deleted bridges out of the zone. If it is empty then, remove zone and policy from the permanent
    configuration. The running firewalld drops them at its next reload. Raises Internal."""
    await Firewalld().update(())
    async with _connect() as bus:
        if bus is None:
            return
        if ZONE in (await bus.call(_ZONES, "getZones"))[0] and (await bus.call(_ZONES, "getInterfaces", "s", ZONE))[0]:
            return
        for kind, name in (("Policy", POLICY), ("Zone", ZONE)):
            if name in (await bus.call(_PERMANENT, f"get{kind}Names"))[0]:
                (path,) = await bus.call(_PERMANENT, f"get{kind}ByName", "s", name)
                await bus.call(dbus.Address(_SERVICE, path, f"{_PERMANENT.interface}.{kind.lower()}"), "remove")


async def _define_zone_and_policy(bus: dbus.Connection) -> None:
    """Create zone and policy where they are missing. Existing ones keep the administrator's changes."""
    if ZONE not in (await bus.call(_PERMANENT, "getZoneNames"))[0]:
        await bus.call(_PERMANENT, "addZone2", "sa{sv}", ZONE, _ZONE_SETTINGS)
    if POLICY not in (await bus.call(_PERMANENT, "getPolicyNames"))[0]:
        await bus.call(_PERMANENT, "addPolicy", "sa{sv}", POLICY, _POLICY_SETTINGS)
    if (
        ZONE not in (await bus.call(_ZONES, "getZones"))[0]
        or POLICY not in (await bus.call(_POLICIES, "getPolicies"))[0]
    ):
        log.info("reloading firewalld to activate a new zone and policy zone=%s policy=%s", ZONE, POLICY)
        await bus.call(_MAIN, "reload")


@contextlib.asynccontextmanager
async def _connect() -> AsyncIterator[dbus.Connection | None]:
    """None unless firewalld runs in this network namespace. Errors become Internal."""
    try:
        async with asyncio.timeout(TIMEOUT_S), contextlib.AsyncExitStack() as stack:
            try:
                bus = await stack.enter_async_context(dbus.connect(dbus.SYSTEM_BUS))
                (pid,) = await bus.call(dbus.BUS, "GetConnectionUnixProcessID", "s", _SERVICE)
                here = os.path.samefile(f"/proc/{pid}/ns/net", "/proc/thread-self/ns/net")
            except OSError, dbus.CallError:
                here = False
            yield bus if here else None
    except TimeoutError:
        raise Internal(f"firewalld did not respond within {TIMEOUT_S:.0f} s") from None
    except (OSError, dbus.CallError) as error:
        raise Internal(f"cannot update the firewalld zone {ZONE}: {error}") from error
