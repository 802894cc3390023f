"""The daemon's side of the embedded DNS: opens the sockets inside containers' namespaces, and sends them and all names
to the DNS process (`process.py`).

The server of a container listens on free ports of 127.0.0.11. Two nftables rules in the namespace redirect port 53, so
that a DNS server of the container's own can use port 53. The sockets stay open here as well. So a new process gets them
when one has died, and questions wait meanwhile.
"""

import asyncio
import logging
import secrets
import socket
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from api.errors import Unavailable
from base import taskhealth
from base.offload import Pool
from base.starvation import Silence
from base.supervise import OnFailure, TaskOwner
from base.unprivileged import Unprivileged, User
from worker.engine.networks.dns.etcfiles import EMBEDDED_DNS
from worker.engine.networks.dns.handover import Handover
from worker.engine.networks.dns.protocol import CONNECTIONS_WAITING_MAX, REFRESH, Close, Listen, Refreshed, Sync, Update
from worker.engine.networks.dns.updates import UpdateQueue
from worker.engine.networks.firewall import rules
from worker.engine.networks.kernel.conntrack import forget_udp
from worker.engine.networks.kernel.nft import apply_here, remove_here
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)

DNS_PORT = 53
START_S = 15.0
"""Time for the process to start, also on an overloaded host."""
RELEASE_S = 5.0
"""Time for the process to close a container's sockets."""
CHECK_S = 2.5
CHECKS_MAX, FIRST_CHECKS_MAX = 4, 24
"""A process that misses so many checks in a row hangs; a new one has longer. Checks are counted instead of seconds,
because the whole host may have been paused."""


def open_sockets(
    namespace: Path, inherited: Sequence[socket.socket] = (), gateway: str = ""
) -> Sequence[socket.socket]:
    """Open a UDP and a listening TCP socket inside the namespace unless they are inherited, and redirect port 53 to
    them. Blocking. On failure nothing stays open."""

    def inside() -> Sequence[socket.socket]:
        udp, tcp = inherited or [
            socket.socket(socket.AF_INET, kind | socket.SOCK_NONBLOCK)
            for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM)
        ]
        try:
            if not inherited:
                udp.bind((EMBEDDED_DNS, 0))
                tcp.bind((EMBEDDED_DNS, 0))
                tcp.listen(CONNECTIONS_WAITING_MAX)
            apply_here(rules.resolver_table(udp.getsockname()[1], tcp.getsockname()[1], gateway))
            if not inherited:  # tracked flows may lead to the port of an earlier server
                with suppress(OSError):
                    forget_udp([DNS_PORT], socket.AF_INET)
        except BaseException:
            udp.close()
            tcp.close()
            raise
        return udp, tcp

    return netns.call(namespace, inside)


@dataclass(eq=False)
class _Served:
    container_id: str
    sockets: Sequence[socket.socket]


class DnsServers:
    """The servers of this host's containers."""

    def __init__(self, run: Path, namespaces: Path, all_names: Callable[[], None], refresh: Callable[[], None]) -> None:
        """
        Args:
            run: the exec root.
            namespaces: the directory of the containers' namespace files.
            all_names: called for each new process, to `update` everything.
            refresh: called to `update` the containers if the host's name servers have changed.
        """
        self._directory = run / "dns"
        self._namespaces = namespaces
        self._all_names = all_names
        self._refresh = refresh
        self._socket_path = self._directory / f"{secrets.token_hex(4)}.sock"
        self._pool = Pool("dns", 2)
        self._owner = TaskOwner("dns")
        self._served: dict[str, _Served] = {}
        """By the name of the namespace file."""
        self._process = Unprivileged(
            User.NAMES, "worker.engine.networks.dns.process", run, self._on_connected, network=True, outlives=True
        )
        self._started = False
        self._queue: UpdateQueue | None = None
        self._handover: Handover | None = None
        self._requested = self._acknowledged = 0
        """Numbers of `Sync` messages."""
        self._progress = asyncio.Event()
        self._checks_left = FIRST_CHECKS_MAX

    def start_process(self) -> None:
        """Idempotent. Hosts without containers that need the embedded DNS have no process. Raises OSError."""
        if not self._started:
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._namespaces.mkdir(parents=True, exist_ok=True)
            self._process.start(options={"handover": str(self._socket_path), "namespaces": str(self._namespaces)})
            self._owner.supervise(self._replace_hung_process, name="liveness", on_failure=OnFailure.RESTART)
            self._started = True

    def update(self, keys: Iterable[str], describe: Callable[[str], Update]) -> None:
        """Send the process the entries with these keys. `describe` is called when an entry's turn has come."""
        if self._queue is not None:
            for key in keys:
                self._queue.put(key, partial(_without_sockets, describe, key))

    async def begin_handover(self) -> None:
        """Get the sockets of the containers that have run on without a daemon. `finish_handover` must follow."""
        self._handover = Handover()
        await self._pool.run(self._handover.begin, self._directory)

    def finish_handover(self) -> None:
        """Call after `start` for all of these containers. The old process serves them until the new one is ready."""
        handover, self._handover = self._handover, None
        if handover is not None:
            self._owner.spawn(self._retire_previous_processes(handover), name="handover").add_done_callback(
                lambda _: handover.close()
            )

    async def _retire_previous_processes(self, handover: Handover) -> None:
        while self._served and not await self._wait_until_applied(START_S):
            log.warning("the DNS process has not started, the previous one keeps serving")
        handover.finish()

    async def start(self, container_id: str, namespace: Path, gateway: str = "") -> None:
        """Start a server inside `namespace`, in place of an earlier one. It also answers at the address `gateway`.
        Raises OSError, Internal."""
        await self.stop(namespace)
        self.start_process()
        inherited = self._handover.sockets.pop(namespace.name, ()) if self._handover is not None else ()
        sockets = await self._pool.run(open_sockets, namespace, inherited, gateway)
        self._served[namespace.name] = _Served(container_id, sockets)
        self._send_sockets(namespace.name)
        if self._handover is None and not self._acknowledged and not await self._wait_until_applied(START_S):
            log.warning("container starts before the DNS process is ready container=%s", container_id[:12])

    async def stop(self, namespace: Path) -> None:
        """Idempotent."""
        served = self._served.pop(namespace.name, None)
        if served is None:
            return
        for sock in served.sockets:
            sock.close()
        self._send_sockets(namespace.name)
        if self._queue is not None and not await self._wait_until_applied(RELEASE_S):
            log.warning("the DNS process keeps a container's sockets container=%s", served.container_id[:12])

    async def stop_server(self, namespace: Path) -> None:
        """Stop a server and remove the rules that redirect port 53. Idempotent."""
        await self.stop(namespace)
        await self._pool.run(netns.call, namespace, lambda: remove_here(rules.RESOLVER_TABLE))

    async def close(self) -> None:
        """The process runs on if it serves containers."""
        await self._owner.close()
        if self._handover is not None:
            self._handover.close()
        if self._served:
            await self._wait_until_applied(RELEASE_S)
        await self._process.close(leave_running=bool(self._served))
        self._queue = None
        if not self._served:
            self._socket_path.unlink(missing_ok=True)
        for served in self._served.values():
            for sock in served.sockets:
                sock.close()
        self._served.clear()
        await asyncio.to_thread(self._pool.close)

    # --- the process ------------------------------------------------------------------------------------------

    async def _replace_hung_process(self) -> None:
        silence = Silence(self._process.pid)
        while True:
            await asyncio.sleep(CHECK_S)
            if self._checks_left > 1:
                silence = Silence(self._process.pid)
            elif self._checks_left == 0 and silence.is_starvation():
                continue
            elif self._checks_left == 0:
                self._process.kill()
                taskhealth.report_failure("dns/process", Unavailable("the DNS process hung, and was killed"))
                self._checks_left = FIRST_CHECKS_MAX
            self._checks_left -= 1
            self._send_sync()

    def _on_connected(self, control: socket.socket) -> None:
        """A new process gets all names before it gets any socket."""
        self._checks_left = FIRST_CHECKS_MAX
        self._queue = UpdateQueue(control)
        asyncio.get_running_loop().add_reader(control.fileno(), self._read, control)
        self._all_names()
        for namespace in self._served:
            self._send_sockets(namespace)
        self._send_sync()

    def _send_sockets(self, namespace: str) -> None:
        def describe() -> tuple[Update, Sequence[socket.socket]]:
            served = self._served.get(namespace)
            return (
                (Close(namespace), ()) if served is None else (Listen(namespace, served.container_id), served.sockets)
            )

        if self._queue is not None:
            self._queue.put(("sockets", namespace), describe)

    def _send_sync(self) -> None:
        self._requested += 1
        if self._queue is not None:
            self._queue.put("sync", lambda: (Sync(self._requested), ()), last=True)

    async def _wait_until_applied(self, timeout_s: float) -> bool:
        """Wait until the process has applied all updates so far. Returns False after the timeout."""
        self._send_sync()
        number = self._requested
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._acknowledged < number:
                    self._progress.clear()
                    await self._progress.wait()
        return self._acknowledged >= number

    def _read(self, control: socket.socket) -> None:
        try:
            message = control.recv(20)
            number = int(message.removeprefix(REFRESH))
        except BlockingIOError:
            return
        except OSError, ValueError:  # the process has died
            asyncio.get_running_loop().remove_reader(control.fileno())
            return
        self._checks_left = CHECKS_MAX
        if not message.startswith(REFRESH):
            self._acknowledged = max(self._acknowledged, min(number, self._requested))
            self._progress.set()
        elif self._queue is not None:
            self._refresh()
            self._queue.put("refreshed", lambda: (Refreshed(number), ()), last=True)


def _without_sockets(describe: Callable[[str], Update], key: str) -> tuple[Update, Sequence[socket.socket]]:
    return describe(key), ()
