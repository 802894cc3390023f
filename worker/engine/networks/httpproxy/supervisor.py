"""Runs this node's HTTP proxy while the swarm has routes.

The daemon opens the listening sockets in the host's network namespace. HAProxy inherits them, and runs in the ingress
sandbox, from where it reaches the tasks. The sockets stay open when a process dies or is replaced, so new connections
wait in their queues.
"""

import asyncio
import contextlib
import errno
import logging
import os
import random
import resource
import shutil
import socket
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

import msgspec

from api.errors import Internal, ShoalError
from api.types.dataplane import OverlayService
from api.types.httpproxy import HostCertificate, HttpListeners, HttpUsers
from api.types.usage import HeldRequests, ProxyUsage, RequestCounts
from base.oldcode import replaced_files
from base.supervise import OnFailure, TaskOwner
from base.taskhealth import mark_busy
from base.unprivileged import User
from worker.engine.networks.httpproxy import config, floating, probe
from worker.engine.networks.httpproxy.certificates import CertificateFiles
from worker.engine.networks.httpproxy.desired import Desired, derive, service_of
from worker.engine.networks.httpproxy.holds import Holds
from worker.engine.networks.httpproxy.logfiles import LogFiles
from worker.engine.networks.httpproxy.logreceiver import LogReceiver, listen
from worker.engine.networks.httpproxy.process import HaproxyProcess, launch
from worker.engine.networks.httpproxy.runtimeapi import Counters, HealthChecks
from worker.engine.networks.httpproxy.taskerrors import TaskErrors
from worker.engine.networks.httpproxy.traffic import Traffic
from worker.engine.networks.httpproxy.users import UserFiles

log = logging.getLogger(__name__)

CHECK_S = 2.0
"""How often the counters are read, and a failed start is repeated."""
CODE_CHECK_S = 10.0
"""How often the process is checked for a program or library that an update has replaced."""
TRAFFIC_PAUSE_FACTOR, TRAFFIC_PAUSE_MAX_S = 10, 10.0
"""Tens of thousands of open requests take long to list. So the pause after that is this many times as long."""
RESTART_S = 0.2
"""The least time between two checks, for a process that keeps crashing."""
DRAIN_S = 5.0
"""How long a shutdown of the host waits for open requests."""
NOTICE_S = 15.0
"""The longest wait for load balancers. Cloud providers give a host as little as 30 s to shut down."""
FAILED_CHECKS = 3
"""After this many, load balancers with the usual settings take a node out."""
SWITCH_S = 2.0
"""For a load balancer to act on its last check, and for a floating address to move."""
DEPARTURE_S = 120.0
"""A node that is still here this long after its announcement has failed to leave, and takes requests again."""
BACKLOG = 4096
CONNECTIONS_MAX = 75_000
"""Two thirds of them are for clients."""
_ADDRESSES = {socket.AF_INET: "0.0.0.0", socket.AF_INET6: "::"}


class Assignment(msgspec.Struct, frozen=True):
    listeners: HttpListeners
    services: Sequence[OverlayService]
    namespace: Path
    """Of the ingress sandbox."""
    is_cut_off: bool = False
    local: str = ""
    """This node's underlay address."""


class HttpProxy:
    """One per daemon."""

    def __init__(self, directory: Path, access_log: LogFiles | None = None) -> None:
        """`directory`: below the exec root."""
        self._access_log = access_log
        self._log_socket: socket.socket | None = None
        self._receiver: LogReceiver | None = None
        self._directory = directory.absolute()
        self._owner = TaskOwner("http-proxy")
        self._lock = asyncio.Lock()
        self._changed = asyncio.Event()
        self._monitor: asyncio.Task[None] | None = None
        self._assignment: Assignment | None = None
        self._certificates = CertificateFiles(self._directory)
        self._users = UserFiles(self._directory)
        self._desired = Desired()
        self._holds = Holds()
        self._adopted = False
        self._departing_until_s = 0.0
        self._draining = False
        self._sockets: dict[tuple[int, int], socket.socket] = {}
        """By address family and port."""
        self._current: HaproxyProcess | None = None
        self._replaced: dict[HaproxyProcess, float] = {}
        """Processes that may get one more request on each idle connection, and until when."""
        self._error = ""
        self._retry_s = 0.0
        self._counters: dict[str, Counters] = {}
        self._held: dict[str, HeldRequests] = {}
        """By service id."""
        self._task_errors = TaskErrors()
        self._traffic = Traffic()
        self._traffic_due_s = 0.0
        self._code_due_s = 0.0
        self._unreachable: set[str] = set()
        """Pools that have accepted no connection since a request failed. New tasks or another port prove nothing."""

    @property
    def _is_departing(self) -> bool:
        return time.monotonic() < self._departing_until_s

    @property
    def listening_ports(self) -> set[int]:
        """The TCP ports that the proxy holds, on every address of the host."""
        return {port for _, port in self._sockets}

    def usage(self) -> ProxyUsage | None:
        """None on a node that should run no proxy."""
        if self._assignment is None:
            return None
        error = self._error or next(iter(self._certificates.rejected.values()), "")
        # A request that has waited in vain has not reached its route's backend.
        counts = {service_id: RequestCounts(held.refused, held.refused) for service_id, held in self._held.items()}
        for pool, pool_counters in self._counters.items():
            requests, errors = counts.get(service_of(pool), (0, 0))
            counts[service_of(pool)] = RequestCounts(requests + pool_counters.requests, errors + pool_counters.errors)
        unreachable = {service_of(pool) for pool in self._unreachable if self._desired.servers.get(pool)}
        return ProxyUsage(
            error=error,
            services=counts,
            unreachable=sorted(unreachable),
            routes=self._traffic.report(self._desired.servers),
            held=self._held,
            holding=self._holds.list_services(time.time()),
            task_errors=self._task_errors.by_task,
        )

    async def apply(self, assignment: Assignment | None) -> None:
        """On return, no new request goes to a task that is not serving. None stops the proxy. Failures are reported by
        `usage`, and retried."""
        self._assignment = assignment
        if assignment is not None and self._monitor is None:
            self._monitor = self._owner.supervise(self._run_monitor, name="monitor", on_failure=OnFailure.RESTART)
        if self._adopted and assignment is None and self._monitor is None:
            return
        # In a task of its own: the caller is cancelled when its session ends, and that must not interrupt a command.
        await asyncio.shield(self._owner.spawn(self._reconcile(), name="reconcile"))

    async def announce_departure(self) -> None:
        """Before the host shuts down or leaves the swarm: fail the health path, and keep serving until the load
        balancers have noticed. Returns at once if none checks this node."""
        checks = await self._health_checks(of_replaced=True)
        if not checks.counts or self._assignment is None:
            return
        log.info("failing the HTTP proxy's health path, and waiting for load balancers count=%d", len(checks.counts))
        deadline_s = time.monotonic() + NOTICE_S - SWITCH_S
        ports = {self._assignment.listeners.http_port, self._assignment.listeners.https_port}
        try:
            async with floating.new_connections_held(checks.floating, ports):
                if await floating.has_connections(checks.floating, ports):
                    await self._replace_process()  # a replaced one closes each connection after its next response
                    await floating.finish_connections(checks.floating, ports)
                self._departing_until_s = time.monotonic() + DEPARTURE_S
                # The new process counts from zero, so it has only the checks that failed.
                await self._replace_process()
                await self._await_failed_checks(checks.counts.keys(), deadline_s)
        except asyncio.CancelledError:
            self._departing_until_s = 0.0  # the node stays
            raise

    async def _replace_process(self) -> None:
        async with self._lock:
            if self._current is not None:
                self._current.signature = ""
        await asyncio.shield(self._owner.spawn(self._reconcile(), name="reconcile"))

    async def _await_failed_checks(self, checkers: Collection[str], deadline_s: float) -> None:
        while time.monotonic() < deadline_s:
            checks = await self._health_checks()
            if all(checks.counts.get(address, 0) >= FAILED_CHECKS for address in checkers):
                break
            await asyncio.sleep(RESTART_S)
        await asyncio.sleep(SWITCH_S)

    async def _health_checks(self, *, of_replaced: bool = False) -> HealthChecks:
        """`of_replaced`: a process that has only just started has seen no check yet, so ask the earlier ones too."""
        total = HealthChecks({}, set())
        async with self._lock:
            processes = list(self._replaced) if of_replaced else []
            if self._current is not None:
                processes.append(self._current)
            for process in processes:
                with contextlib.suppress(OSError):  # the monitor replaces a process that does not respond
                    checks = await process.api.health_checks()
                    total.counts.update(checks.counts)
                    total.floating.update(checks.floating)
        return total

    async def drain(self) -> None:
        """Before the host shuts down: refuse new connections, so that clients try another node, and wait for the open
        requests."""
        async with self._lock:
            self._draining = True
            self._close_sockets(keep=())  # first: nobody would accept a connection from their queues
            processes = [*self._replaced, *filter(None, [self._current])]
            self._current, self._replaced = None, {}
            await asyncio.gather(*(process.drain(DRAIN_S) for process in processes))

    async def close(self) -> None:
        """The proxy keeps running."""
        async with self._lock:
            await self._owner.close()
            await self._close_receiver()
        for process in self._replaced:
            process.finish()
        if self._current is not None:
            self._current.close()
        self._close_sockets(keep=())

    async def _run_monitor(self) -> None:
        while True:
            await asyncio.sleep(RESTART_S)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CHECK_S):
                    await self._changed.wait()
            self._changed.clear()
            if self._assignment is not None:
                with mark_busy():
                    await self._reconcile(check=True)
                    await self._probe_unreachable()

    async def _probe_unreachable(self) -> None:
        """One pool at each check, so that tasks which do not respond cannot delay the checks for long."""
        pools = [pool for pool in self._unreachable if self._desired.servers.get(pool)]
        if pools and self._assignment is not None:
            targets = list(self._desired.servers[pool := random.choice(pools)].values())
            if await asyncio.to_thread(probe.accepts_connections, self._assignment.namespace, random.choice(targets)):
                self._unreachable.discard(pool)

    async def _reconcile(self, *, check: bool = False) -> None:
        async with self._lock:
            if self._draining:
                return
            try:
                if not self._adopted:
                    self._adopted = True
                    await self._adopt_running_process()
                if self._assignment is None:
                    await self._stop()
                    return
                await self._check_code()
                await self._apply_assignment(self._assignment)
                if check and self._current is not None:
                    await self._current.limit_misses()
                    await self._read_counts(self._current)
            except (ShoalError, OSError) as error:
                if str(error) != self._error:
                    log.error("HTTP proxy failed error=%s", error)
                self._error, self._retry_s = str(error), time.monotonic() + CHECK_S

    async def _check_code(self) -> None:
        process = self._current
        if process is None or not process.signature or time.monotonic() < self._code_due_s:
            return
        self._code_due_s = time.monotonic() + CODE_CHECK_S
        if files := await asyncio.to_thread(replaced_files, process.pid):
            log.info("replacing the HTTP proxy after an update files=%s", ",".join(sorted(files)))
            process.signature = ""

    async def _adopt_running_process(self) -> None:
        if not self._directory.exists():
            return
        process = HaproxyProcess.find(self._directory)
        for other in await asyncio.to_thread(HaproxyProcess.find_all, self._directory):
            if process is not None and other.pid == process.pid:
                other.close()
            else:
                other.finish()
        if process is None:
            return
        try:
            await process.connect(self._changed.set)
            for sock in process.listening_sockets():
                if sock.family == socket.AF_UNIX:
                    self._log_socket = sock
                else:
                    self._sockets[sock.family, sock.getsockname()[1]] = sock
        except (OSError, ValueError) as error:
            log.warning("cannot adopt the running HTTP proxy, replacing it pid=%d error=%r", process.pid, error)
            await process.kill()
        else:
            self._current, self._holds = process, process.holds()

    async def _apply_assignment(self, assignment: Assignment) -> None:
        routed = [service.http for service in assignment.services if service.http]
        certificates = [certificate for http in routed for certificate in http.certificates]
        users = [route.users for http in routed for route in http.routes if route.users is not None]
        try:
            try:
                await self._write_secrets(certificates, users)
                self._open_receiver()
            finally:
                self._derive_desired_state(assignment)
            # New rules need a new process first: the old one passes it the requests of their routes.
            if self._current is not None and not self._current.has_rules(self._desired):
                await self._start_if_needed(assignment, certificates, outdated=True)
        finally:  # tasks and outdated rules leave the proxy on a full disk too, and if no new process starts
            complete = await self._update_processes()
        await self._start_if_needed(assignment, certificates, outdated=not complete)

    async def _write_secrets(self, certificates: Sequence[HostCertificate], users: Sequence[HttpUsers]) -> None:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        if not self._certificates.is_current(certificates):
            await asyncio.to_thread(self._certificates.write, certificates)
        if not self._users.is_current(users):
            await asyncio.to_thread(self._users.write, users)

    def _open_receiver(self) -> None:
        self._log_socket = self._log_socket or listen(self._directory)
        if self._receiver is None and self._access_log is not None:
            self._receiver = LogReceiver(self._log_socket, self._access_log)

    def _derive_desired_state(self, assignment: Assignment) -> None:
        hold_ends_s = self._holds.advance(assignment.services, time.time())
        self._desired = derive(
            assignment.services, assignment.listeners, self._certificates.ids, self._users.lines, hold_ends_s
        )
        self._task_errors.learn_tasks(self._desired.task_ids)
        tasks = [task for service in assignment.services for task in service.tasks]
        self._desired.is_cut_off = assignment.is_cut_off
        # Routes without any task, such as a maintenance page, need no other node.
        self._desired.needs_others = bool(tasks) and not any(
            task.serving and task.node == assignment.local for task in tasks
        )
        if self._receiver is not None:
            self._receiver.learn_task_names(self._desired.task_names)

    async def _start_if_needed(
        self, assignment: Assignment, certificates: Sequence[HostCertificate], *, outdated: bool
    ) -> None:
        program = _find_program()
        # After a reboot the stored routes name certificates whose keys only a leader can send. Clients try another node
        # if the connection is refused, but not if the handshake fails.
        https = bool(self._desired.certificates) or all(certificate.pem for certificate in certificates)
        facts = (os.stat(program).st_mtime_ns, assignment.namespace.stat().st_ino, https, self._is_departing)
        signature = config.restart_signature(assignment.listeners, *facts)
        if outdated or self._current is None or self._current.signature != signature:
            if time.monotonic() < self._retry_s:
                return
            await self._start(program, assignment, signature, https=https)
        self._error = ""

    async def _update_processes(self) -> bool:
        """Returns whether the current process serves all of the desired state."""
        for process, deadline_s in list(self._replaced.items()):
            if time.monotonic() < deadline_s:
                with contextlib.suppress(Internal, OSError):
                    await process.update(self._desired)
                    continue
            del self._replaced[process]
            process.finish()
        if self._current is None:
            return False
        try:
            if self._current.exited:
                raise ProcessLookupError("the process has exited")
            return await self._current.update(self._desired)
        except Internal as error:
            log.warning("replacing the HTTP proxy error=%s", error)
            self._current.signature = ""
        except OSError as error:
            await self._kill_current(error)
        return False

    async def _read_counts(self, process: HaproxyProcess) -> None:
        try:
            counters = await process.counters()
            await self._read_traffic(process, counters)
            self._held = await process.api.held_requests()
            self._task_errors.read(await process.api.task_errors())
        except OSError as error:
            await self._kill_current(error)
            self._changed.set()
            return
        servers = self._desired.servers
        refusing = set(map(service_of, self._unreachable - servers.keys()))  # new options give a route a new pool
        self._unreachable = {pool for pool in servers if pool in self._unreachable or service_of(pool) in refusing}
        for pool, now in counters.items():
            before = self._counters.get(pool, Counters(0, 0, 0, 0))
            if now.answered > before.answered:
                self._unreachable.discard(pool)
            elif now.unconnected > before.unconnected and servers.get(pool):
                self._unreachable.add(pool)
        self._counters = counters

    async def _read_traffic(self, process: HaproxyProcess, counters: Mapping[str, Counters]) -> None:
        if (began_s := time.monotonic()) < self._traffic_due_s:
            return
        await process.api.forget_maximums()
        pools = {pool: counts.outcomes for pool, counts in counters.items()}
        try:
            requests, begun = (
                await process.open_requests() if any(counts.open for counts in counters.values()) else ([], ())
            )
        except (OSError, asyncio.LimitOverrunError) as error:  # a long list is no reason to end its connections
            log.warning("cannot list the open requests of the HTTP proxy error=%r", error)
            self._traffic.read_counters(pools)
        else:
            self._traffic.read(pools, requests, begun, began_s)
        self._traffic_due_s = began_s + min(TRAFFIC_PAUSE_FACTOR * (time.monotonic() - began_s), TRAFFIC_PAUSE_MAX_S)

    async def _kill_current(self, error: OSError) -> None:
        process, self._current = self._current, None
        if process is not None:
            log.error("restarting the HTTP proxy pid=%d error=%r", process.pid, error)
            await process.kill()

    async def _start(self, program: str, assignment: Assignment, signature: str, *, https: bool) -> None:
        listeners, previous = assignment.listeners, self._current
        http_fds, https_fds = self._listen(listeners.http_port), self._listen(listeners.https_port) if https else []
        fds = [*http_fds, *https_fds, *([self._log_socket.fileno()] if self._log_socket else [])]
        _, open_files = resource.getrlimit(resource.RLIMIT_NOFILE)
        files = config.render_files(
            self._desired,
            listeners,
            http_fds=http_fds,
            https_fds=https_fds,
            description=" ".join([signature, *map(str, fds)]),
            user=User.HTTP_PROXY,
            connections=min(CONNECTIONS_MAX, open_files * 2 // 5),
            departing=self._is_departing,
        )
        await asyncio.to_thread(launch, program, self._directory, files, fds, assignment.namespace)
        if previous is not None:
            await self._retire_process(previous)
        self._close_sockets(keep=(listeners.http_port, listeners.https_port) if https else (listeners.http_port,))
        self._current, self._counters, self._held = HaproxyProcess.find(self._directory), {}, {}
        self._traffic.start_process()
        if self._current is None:
            raise Internal(f"{program} exited right after its start")
        try:
            await self._current.connect(self._changed.set)
        except OSError as error:
            await self._kill_current(error)
            raise
        log.info("HTTP proxy started pid=%d routes=%d https=%s", self._current.pid, len(self._desired.routes), https)

    async def _retire_process(self, process: HaproxyProcess) -> None:
        try:
            await process.stop_accepting()
        except Internal, OSError:
            process.finish()
        else:
            self._replaced[process] = time.monotonic() + config.KEEP_ALIVE_S + CHECK_S

    async def _stop(self) -> None:
        for process in [*self._replaced, *filter(None, [self._current])]:
            process.close()
        self._current, self._replaced = None, {}
        self._departing_until_s = 0.0
        self._close_sockets(keep=())
        await self._close_receiver()
        if self._directory.exists():
            for process in await asyncio.to_thread(HaproxyProcess.find_all, self._directory):
                await process.kill()
            await asyncio.to_thread(shutil.rmtree, self._directory)
        self._certificates, self._users = CertificateFiles(self._directory), UserFiles(self._directory)
        self._error, self._retry_s, self._counters, self._unreachable = "", 0.0, {}, set()
        self._holds, self._held, self._task_errors = Holds(), {}, TaskErrors()

    async def _close_receiver(self) -> None:
        receiver, self._receiver = self._receiver, None
        if receiver is not None:
            await receiver.close()
        if self._log_socket is not None:
            self._log_socket.close()
            self._log_socket = None

    def _listen(self, port: int) -> list[int]:
        """The descriptors of a port's sockets. Raises Internal."""
        for family, address in _ADDRESSES.items():
            if (family, port) not in self._sockets:
                try:
                    self._sockets[family, port] = socket.create_server((address, port), family=family, backlog=BACKLOG)
                except OSError as error:
                    if error.errno != errno.EAFNOSUPPORT:
                        self._close_sockets(keep=self.listening_ports - {port})  # also that of the other family
                        raise Internal(
                            f"cannot listen on port {port}: {os.strerror(error.errno or 0).lower()}. Stop the program "
                            "that uses it, or choose another port with shoal http set"
                        ) from None
        return [sock.fileno() for (_, number), sock in self._sockets.items() if number == port]

    def _close_sockets(self, *, keep: Collection[int]) -> None:
        for key in [key for key in self._sockets if key[1] not in keep]:
            self._sockets.pop(key).close()


async def remove(directory: Path) -> None:
    """Stop the proxy that a daemon has left running in `directory`."""
    proxy = HttpProxy(directory)
    await proxy.apply(None)
    await proxy.close()


def _find_program() -> str:
    """Raises Internal."""
    program = shutil.which("haproxy") or shutil.which("haproxy", path="/usr/local/sbin:/usr/sbin")
    if program is None:
        raise Internal("haproxy is not installed. Install it on this node: sudo apt install haproxy")
    return program
