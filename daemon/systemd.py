"""The service manager behind this daemon: it may have opened our sockets (sd_listen_fds(3)), and hears when the daemon
serves (sd_notify(3)), so `Type=notify` units wait.

Invariant: no child process inherits the manager's socket: an OCI runtime would hand the socket on to its container. A
failed notification is no reason to end: the failure is logged, and the daemon serves on.
"""

import asyncio
import faulthandler
import logging
import os
import socket
from pathlib import Path

log = logging.getLogger(__name__)
SYSTEMD = Path("/run/systemd/system")
"""Present while systemd runs the machine."""
UNIT = "shoald.service"
ASK_S = 10
FIRST = 3
"""The lowest descriptor from a service manager."""


class ServiceManager:
    """The owner of NOTIFY_SOCKET in our environment, if there is any. Made before anything is started."""

    def __init__(self) -> None:
        self._address = os.environ.pop("NOTIFY_SOCKET", "")
        self.watchdog_s = _watchdog_s()
        """The manager kills the daemon after this time without `WATCHDOG=1`; 0 without a watchdog."""
        self.sockets = _passed_sockets()
        """Sockets held by the manager, also while no daemon runs."""

    def notify(self, message: str) -> None:
        """Send a message such as `READY=1`."""
        if not self._address.startswith(("/", "@")):
            return
        # An @ stands for the abstract namespace.
        address = "\0" + self._address[1:] if self._address.startswith("@") else self._address
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as link:
                link.setblocking(False)
                link.sendto(message.encode(), address)
        except OSError as error:
            log.warning("failed to notify systemd of %s: %s", message, error)

    async def feed_watchdog(self, dump_to: int) -> None:
        """Tell the manager that the event loop runs, until cancelled. If the loop is blocked, the stacks of all threads
        are written to `dump_to` before the manager's limit."""
        try:
            while True:
                self.notify("WATCHDOG=1")
                faulthandler.dump_traceback_later(self.watchdog_s * 2 / 3, file=dump_to)
                await asyncio.sleep(self.watchdog_s / 10)
        finally:
            faulthandler.cancel_dump_traceback_later()

    async def ask_for_time(self) -> None:
        """Keep the manager from ending us by force, until this call is cancelled."""
        while True:
            self.notify(f"EXTEND_TIMEOUT_USEC={3 * ASK_S * 1_000_000}")
            await asyncio.sleep(ASK_S)


async def is_host_shutting_down() -> bool:
    """Whether systemd is shutting this machine down or restarting it. If that is unknown, containers keep running."""
    return await _ask_systemd("is-system-running") == [b"stopping"]


async def is_daemon_restarting() -> bool:
    """Whether systemd will start this daemon again as soon as it has stopped, as during an upgrade."""
    # A job's line has its number, unit, type and state.
    return (await _ask_systemd("list-jobs", "--no-legend", UNIT))[1:3] == [UNIT.encode(), b"restart"]


async def _ask_systemd(*arguments: str) -> list[bytes]:
    """The words of systemctl's response; none without systemd."""
    if not SYSTEMD.is_dir():
        return []
    try:
        async with asyncio.timeout(ASK_S):
            process = await asyncio.create_subprocess_exec(
                "systemctl",
                *arguments,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.DEVNULL,
            )
            response, _ = await process.communicate()
    except (OSError, TimeoutError) as error:
        log.warning("failed to ask systemd why the daemon is stopping command=%s error=%s", arguments[0], error)
        return []
    return response.split()


def _watchdog_s() -> float:
    """As in sd_watchdog_enabled(3)."""
    mine, limit = os.environ.pop("WATCHDOG_PID", ""), os.environ.pop("WATCHDOG_USEC", "")
    return int(limit) / 1e6 if limit.isdecimal() and mine in ("", str(os.getpid())) else 0.0


def _passed_sockets() -> list[socket.socket]:
    mine, count = os.environ.pop("LISTEN_PID", ""), os.environ.pop("LISTEN_FDS", "")
    os.environ.pop("LISTEN_FDNAMES", None)
    if mine != str(os.getpid()) or not count.isdecimal():
        return []
    sockets = [socket.socket(fileno=FIRST + number) for number in range(int(count))]
    for sock in sockets:
        sock.set_inheritable(False)
    return sockets
