"""Keeps this host's tasks reachable for new containers on other nodes while the daemon is down or has no managers.

Normally the daemon writes the tables of the VXLAN links. Without it, the kernel could not send responses to a container
that has started elsewhere in the meantime, such as the replacement of one of this node's own tasks. So the daemon
leaves a process behind (`Standby`). When the daemon has been down for DELAY_S, this process lets the links learn MAC
addresses from received packets, and adds the neighbour entries that belong to them. It turns learning off and exits
when a daemon runs again, or when no overlay is left. A daemon without managers does the same by itself.
"""

import asyncio
import fcntl
import logging
import os
import select
import socket
import subprocess
import time
from contextlib import suppress
from ipaddress import IPv6Address
from pathlib import Path

from base import interpreter, privileges
from worker.engine.networks.kernel.rtnl import NEIGHBOUR_GROUP, RouteSocket
from worker.engine.networks.overlay import vxlan
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)

DELAY_S = 5.0
"""Longer than a restart of the daemon, and shorter than the managers wait before they replace its tasks."""
POLL_S = 0.25
EXIT_S = 1.0
"""For this long, the lock may still belong to the daemon that has just exited."""


class Standby:
    """The daemon's side: a shell that waits for the daemon's exit, and then runs `main`."""

    def __init__(self, directory: Path, lock: Path) -> None:
        """
        Args:
            directory: has the namespaces of the overlays.
            lock: the file that a running daemon has locked.
        """
        self._arguments = (directory, lock)
        self._log = directory.with_name("overlay-standby.log")
        self._process: subprocess.Popen[bytes] | None = None
        self._pipe: tuple[int, int] | None = None
        """The shell reads from it until the kernel closes the daemon's end."""

    def start(self) -> None:
        """Idempotent."""
        if self._process is not None and self._process.poll() is None:
            return
        command = interpreter.command(__name__, *self._arguments, libraries=True)
        try:
            self._pipe = self._pipe or os.pipe()
            with self._log.open("ab") as errors:
                self._process = subprocess.Popen(
                    ("/bin/sh", "-c", 'read line; exec "$@"', "shoald-overlay-standby", *command),
                    stdin=self._pipe[0],
                    stdout=subprocess.DEVNULL,
                    stderr=errors,
                    env={"LC_ALL": "C.UTF-8"},
                    cwd="/",
                    start_new_session=True,
                )
        except OSError as error:
            log.warning("failed to start the standby process of overlay networks error=%s", error)

    async def stop(self) -> None:
        """No overlay is left. Idempotent."""
        process, pipe, self._process, self._pipe = self._process, self._pipe, None, None
        if process is not None:
            process.kill()
        for descriptor in pipe or ():
            os.close(descriptor)
        if process is not None:
            await asyncio.to_thread(process.wait)

    def detach(self) -> None:
        """The daemon is about to exit."""
        if self._process is not None:
            self._process.returncode = 0  # or Popen warns about a process that still runs


def main(directory: str, lock: str) -> None:
    privileges.keep_only_capabilities((privileges.Capability.NET_ADMIN, privileges.Capability.SYS_ADMIN), for_good=True)
    started_s = time.monotonic()
    watched: dict[socket.socket, Path] = {}
    try:
        while namespaces := [path for path in Path(directory).glob("*") if netns.is_namespace(path)]:
            if time.monotonic() - started_s > EXIT_S and not _is_free(Path(lock)):
                return
            if not watched and time.monotonic() - started_s >= DELAY_S:
                for path in namespaces:
                    with suppress(OSError):  # a namespace without links
                        watched[netns.call(path, enable_and_watch)] = path
            poll = select.poll()
            for events in watched:
                poll.register(events, select.POLLIN)
            ready = {descriptor for descriptor, _ in poll.poll(POLL_S * 1000)}
            for events, path in watched.items():
                if events.fileno() in ready and has_news(events):
                    with suppress(OSError):
                        netns.call(path, add_neighbours)
    finally:
        for path in watched.values():
            with suppress(OSError):
                netns.call(path, vxlan.stop_learning)


def _is_free(lock: Path) -> bool:
    """False also if the data root is gone. A daemon that starts at this moment retries."""
    try:
        with lock.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError:
        return False
    return True


def enable_and_watch() -> socket.socket:
    """Turn learning on. Returns a socket that is readable after each change of the tables."""
    index = socket.if_nametoindex(vxlan.VXLAN)
    events = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE)
    events.bind((0, NEIGHBOUR_GROUP))
    with RouteSocket() as route:
        # A link that learns drops packets whose sender differs from a permanent entry, as on hosts with two addresses.
        for entry in route.list_neighbours(index, socket.AF_BRIDGE):
            route.set_forwarding(index, entry.mac, entry.address, permanent=False)
        route.vxlan_learning(index, on=True)
    return events


def has_news(events: socket.socket) -> bool:
    """Whether the tables have changed since the last call."""
    changed = False
    while True:
        try:
            events.recv(1 << 16)
        except BlockingIOError:
            return changed
        except OSError:  # the kernel has dropped events
            return True
        changed = True


def add_neighbours() -> None:
    """For the MAC addresses that the link in the calling thread's namespace has learnt."""
    index = socket.if_nametoindex(vxlan.VXLAN)
    with RouteSocket() as route:
        known = {entry.mac for entry in route.list_neighbours(index, socket.AF_INET) if entry.permanent}
        # A container's IPv6 address ends with its IPv4 address. The prefix is that of other containers or the gateway.
        examples = [entry.address for entry in route.list_neighbours(index, socket.AF_INET6) if entry.permanent]
        examples = examples or [address for _, address in route.addresses() if ":" in address]
        prefixes = {IPv6Address(address).packed[:12] for address in examples}
        for entry in route.list_neighbours(index, socket.AF_BRIDGE):
            if entry.mac not in known and (address := vxlan.address_of(entry.mac)):
                route.set_neighbour(index, address, entry.mac)
                for prefix in prefixes:
                    route.set_neighbour(index, str(IPv6Address(prefix + socket.inet_aton(address))), entry.mac)
