"""One HAProxy process: starts or adopts it, and brings its routes, servers and certificates up to date.

The process itself is the record of its state. A daemon that adopts it reads the state through the runtime API, and
copies the listening sockets from it.
"""

import asyncio
import contextlib
import os
import re
import select
import signal
import socket
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from api.errors import Internal
from base.libc import pidfd_getfd, pidfd_open, pidfd_send_signal
from base.programs import quote_last_line
from worker.engine.networks.httpproxy import config, secondtry, waiting
from worker.engine.networks.httpproxy.desired import Desired, service_of
from worker.engine.networks.httpproxy.holds import Holds
from worker.engine.networks.httpproxy.runtimeapi import Counters, RuntimeApi, Stream
from worker.engine.networks.httpproxy.traffic import OpenRequest
from worker.engine.networks.kernel import tcpsockets
from worker.engine.networks.kernel.sysctls import write_sysctl
from worker.engine.syscalls import netns

START_S = 60.0
EXIT_S = 5.0
PAGE_QUERIES_MAX = 200
"""In one reading of the open requests."""
_SYSCTLS = {
    "ipv4/ip_local_port_range": "1024\t65535",  # all connections to a task have the same source address
    "ipv4/tcp_tw_reuse": "1",
    "ipv4/tcp_retries2": "5",  # a request to a dead host fails after 13 s instead of 15 min
}


def launch(program: str, directory: Path, files: Mapping[str, bytes], fds: Sequence[int], namespace: Path) -> None:
    """Start HAProxy in a network namespace. Blocking. Raises Internal, OSError."""
    _check_version(program)
    (directory / config.CHROOT).mkdir(mode=0o555, exist_ok=True)
    for page in directory.glob("*.html"):  # a process reads them only at its start
        page.unlink()
    for name, content in files.items():
        (directory / name).write_bytes(content)
    argv = [program, "-D", "-f", str(directory / config.CONFIG), "-p", config.PID_FILE]
    output = directory / "start.log"

    def run() -> int:
        for name, value in _SYSCTLS.items():
            write_sysctl(name, value)
        with output.open("wb") as log:
            return subprocess.run(
                argv,
                cwd=directory,
                env={"PATH": os.defpath},
                pass_fds=fds,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                timeout=START_S,
                check=False,
            ).returncode

    try:
        status = netns.call(namespace, run)
    except subprocess.TimeoutExpired:
        raise Internal(f"{program} did not start within {START_S:g} s{quote_last_line(output.read_bytes())}") from None
    if status != 0:
        lines = output.read_text(errors="replace").splitlines()
        reason = " ".join([line for line in lines if "ALERT" in line] or lines)
        raise Internal(f"{program} exited with status {status}: {reason[:500]}")


def _check_version(program: str) -> None:
    """An older version, or one without Lua, would only report an unknown keyword."""
    with contextlib.suppress(subprocess.TimeoutExpired):
        done = subprocess.run([program, "-vv"], capture_output=True, env={"PATH": os.defpath}, timeout=START_S)
        match = re.search(rb"version (\d+)\.(\d+)", done.stdout)
        if match and (version := (int(match[1]), int(match[2]))) < config.OLDEST_VERSION:
            has, needs = (".".join(map(str, numbers)) for numbers in (version, config.OLDEST_VERSION))
            raise Internal(f"{program} is HAProxy {has}, and Shoal needs {needs} or later. Upgrade it on this node")
        if b"-LUA" in done.stdout.split():  # in the list of features
            raise Internal(f"{program} was built without Lua. Install the distribution's HAProxy on this node")


def _connected_clients() -> set[str]:
    """As HAProxy prints them. Blocking."""
    return {
        f"{socket.inet_ntop(socket.AF_INET if len(connection.remote) == 4 else socket.AF_INET6, connection.remote)}"
        f":{int.from_bytes(connection.remote_port)}"
        for connection in tcpsockets.list_connections([tcpsockets.ESTABLISHED])
    }


class HaproxyProcess:
    """Methods raise OSError when the process is gone or does not respond, and Internal when it refuses a change."""

    def __init__(self, directory: Path, pid: int, pidfd: int) -> None:
        self.pid = pid
        self.signature = ""
        self._directory = directory
        self._pidfd = pidfd
        self._fds: list[int] = []
        self._api: RuntimeApi | None = None
        self._routes: dict[str, str] = {}
        self._servers: dict[tuple[str, str], bool] = {}
        self._certificates: set[str] = set()
        self._has_tls = False
        self._is_replaced = False
        self._has_second_tries = False
        self._is_page: dict[str, bool] = {}
        """By the id of each stream whose response is silent."""
        self._requests: dict[str, int] = {}
        """By backend, as last reported."""
        self._backends: set[str] = set()
        self._unused: list[str] = []
        """Backends without a route, a server or a counted request."""

    @classmethod
    def find(cls, directory: Path) -> HaproxyProcess | None:
        """The newest process that was started in `directory`, if it still runs."""
        try:
            return cls._open(directory, int((directory / config.PID_FILE).read_text()))
        except OSError, ValueError:
            return None

    @classmethod
    def find_all(cls, directory: Path) -> list[HaproxyProcess]:
        """Including replaced processes that still have open connections. Blocking."""
        processes = (cls._open(directory, int(name)) for name in os.listdir("/proc") if name.isdecimal())
        return [process for process in processes if process is not None]

    @classmethod
    def _open(cls, directory: Path, pid: int) -> HaproxyProcess | None:
        try:
            pidfd = pidfd_open(pid)
        except OSError:
            return None
        with contextlib.suppress(OSError):
            arguments = Path(f"/proc/{pid}/cmdline").read_bytes()
            is_ours = b"\0-D\0-f\0" + os.fsencode(directory / config.CONFIG) + b"\0" in arguments
            # A container's process may have the same arguments.
            if is_ours and os.readlink(f"/proc/{pid}/ns/pid") == os.readlink("/proc/self/ns/pid"):
                return cls(directory, pid, pidfd)
        os.close(pidfd)
        return None

    @property
    def api(self) -> RuntimeApi:
        if self._api is None:
            raise ConnectionResetError("not connected to HAProxy")
        return self._api

    @property
    def exited(self) -> bool:
        poll = select.poll()
        poll.register(self._pidfd, select.POLLIN)
        return bool(poll.poll(0))

    async def connect(self, on_exit: Callable[[], None]) -> None:
        """Read the process's state."""
        self._api = await RuntimeApi.connect(self._directory, self.pid)
        self.signature, *fds = (await self.api.description()).split() or [""]
        self._fds = [int(fd) for fd in fds]
        self._routes = await self.api.routes()
        self._servers = await self.api.servers()
        certificates = await self.api.certificates()
        self._has_tls, self._certificates = certificates is not None, certificates or set()
        used = {*config.backends_in(self._routes).values(), *(backend for backend, _ in self._servers)}
        counts = await self.api.counters()
        self._backends = set(counts)
        numbered = filter(config.is_numbered, reversed(counts))
        self._unused = [name for name in numbered if name not in used and not counts[name].requests]
        loop = asyncio.get_running_loop()

        def handle_exit() -> None:
            loop.remove_reader(self._pidfd)
            on_exit()

        loop.add_reader(self._pidfd, handle_exit)

    def holds(self) -> Holds:
        """As the last daemon has left them."""
        with_task = {backend for (backend, name), enabled in self._servers.items() if enabled and name != waiting.RETRY}
        served = (service_of(pool) for pool, name in config.backends_in(self._routes).items() if name in with_task)
        ends_s = waiting.parse_marks(self._routes.values())
        return Holds(served, {service_of(pool): end_s for pool, end_s in ends_s.items()})

    def listening_sockets(self) -> list[socket.socket]:
        return [socket.socket(fileno=pidfd_getfd(self._pidfd, fd)) for fd in self._fds]

    def close(self) -> None:
        """The process keeps running."""
        if self._api is not None:
            self._api.close()
        asyncio.get_running_loop().remove_reader(self._pidfd)
        os.close(self._pidfd)

    async def stop_accepting(self) -> None:
        """Close the listening sockets, and each connection after its next response. Unlike after `finish`, the servers
        can still be changed."""
        await self.api.change("shutdown frontend web")
        self._is_replaced = True

    def finish(self) -> None:
        """Let the process exit after its last connection. Includes `close`."""
        with contextlib.suppress(ProcessLookupError):
            pidfd_send_signal(self._pidfd, signal.SIGUSR1)
        self.close()

    async def drain(self, timeout_s: float) -> None:
        """As `finish`, but waits for the exit."""
        if self._api is not None:
            self._api.close()  # the process would wait for this connection too
        await self._signal_and_wait(signal.SIGUSR1, timeout_s)

    async def kill(self) -> None:
        """Returns when the process has released its ports. Includes `close`."""
        await self._signal_and_wait(signal.SIGKILL, EXIT_S)

    async def _signal_and_wait(self, number: int, timeout_s: float) -> None:
        loop, exited = asyncio.get_running_loop(), asyncio.Event()
        try:
            with contextlib.suppress(ProcessLookupError, TimeoutError):
                pidfd_send_signal(self._pidfd, number)
                loop.add_reader(self._pidfd, exited.set)
                async with asyncio.timeout(timeout_s):
                    await exited.wait()
        finally:
            self.close()

    async def counters(self) -> dict[str, Counters]:
        """By pool, for those that have had a request."""
        backends = config.backends_in(self._routes)
        counts = await self.api.counters(set(backends.values()))
        # A request with two tries counts once, so the second tries are subtracted. They are read after the requests:
        # otherwise one that came between the two readings would count as a request of its own.
        for name, repeated in (await self.api.second_tries()).items():
            if name in counts:
                # A counter must not fall, as it would if a second try came between the two readings.
                self._requests[name] = max(counts[name].requests - repeated, self._requests.get(name, 0))
                outcomes = counts[name].outcomes._replace(repeated=repeated)
                counts[name] = counts[name]._replace(requests=self._requests[name], outcomes=outcomes)
        return {pool: counts[name] for pool, name in backends.items() if counts[name].requests}

    async def open_requests(self) -> tuple[list[OpenRequest], set[str]]:
        """Those that wait for the start of a response or for the rest of a page, and the ids of the others."""
        pools = {backend: pool for pool, backend in config.backends_in(self._routes).items()}
        # A timeout closes a connection, and the loss of the main one would count as the end of the process.
        with contextlib.closing(await RuntimeApi.connect(self._directory, self.pid)) as api:
            streams, begun = await api.streams()
            streams = [stream for stream in streams if stream.backend in pools]
            await self._find_pages(api, [stream for stream in streams if stream.silent_s])
        # An event stream or a WebSocket may be silent for any time.
        begun |= {stream.id for stream in streams if stream.silent_s and not self._is_page.get(stream.id)}
        streams = [stream for stream in streams if stream.id not in begun]
        # HAProxy does not read from a client of HTTP/1 while it waits, so only the kernel knows that one has left.
        left = {stream.client for stream in streams if not stream.is_new and not stream.client.startswith("unix:")}
        if left:
            left -= await asyncio.to_thread(_connected_clients)
        return [
            OpenRequest(
                stream.id,
                pools[stream.backend],
                stream.is_closed or stream.client in left,
                stream.is_arriving,
                stream.silent_s,
            )
            for stream in streams
        ], begun

    async def _find_pages(self, api: RuntimeApi, silent: Sequence[Stream]) -> None:
        """Asks once about each silent response. Those that have just become silent come first, so that thousands of
        idle streams do not delay the report of a stall."""
        self._is_page = {stream.id: self._is_page[stream.id] for stream in silent if stream.id in self._is_page}
        unknown = [stream for stream in silent if stream.id not in self._is_page]
        unknown.sort(key=lambda stream: stream.silent_s)
        for stream in unknown[:PAGE_QUERIES_MAX]:
            self._is_page[stream.id] = await api.is_page(stream)

    def has_rules(self, desired: Desired) -> bool:
        return all(config.backend_with_rules(pool) in self._backends for pool in desired.rules)

    async def update(self, desired: Desired) -> bool:
        """Additions come before removals, so a request always finds a route, a server and a certificate. Returns False
        if a pool is left out because this process has no backend for it."""
        backends = config.backends_in(self._routes)
        for pool in desired.servers:
            if config.backend_with_rules(pool) in self._backends:
                backends[pool] = config.backend_with_rules(pool)
            elif pool not in backends and pool not in desired.rules and self._unused:
                backends[pool] = self._unused.pop()
        servers = {
            (backends[pool], name): target
            for pool, targets in desired.servers.items()
            if pool in backends
            for name, target in targets.items()
        }
        holds = config.place_holds(desired, self._backends, is_replaced=self._is_replaced)
        retries = {
            (backends[pool], waiting.RETRY): desired.holds[pool].retry_target for pool in holds if pool in backends
        }
        routes = config.map_entries(desired, backends, holds)
        await self._begin_second_tries(desired, routes)
        await self._enable_servers(servers)
        # The server `retry` is enabled only while its routes have their marks.
        for key in [key for key in self._servers if key[1] == waiting.RETRY and key not in retries]:
            await self._disable_server(key)
        try:
            if self._has_tls:  # otherwise the first certificate starts a new process
                await self._add_certificates(desired.certificates)
            await self._write_routes(routes)
            await self._enable_servers(retries)
        finally:  # tasks leave the proxy even if it refuses a certificate
            await self._disable_servers(servers | retries, desired.idle_servers)
        await self._remove_certificates(desired.certificates)
        if self._has_second_tries and not desired.second_tries:
            # A client that leaves between the two tries leaves an entry. A process of release 0.6.0 has no such map.
            await self.api.request(f"clear map {secondtry.MISSES}")
        self._has_second_tries = bool(desired.second_tries)
        return desired.servers.keys() <= backends.keys()

    async def limit_misses(self) -> None:
        """Two versions can run for days, as with a canary. A request that is between its tries just then gets its
        second one on any task, so a small map is left alone."""
        if not self._has_second_tries:
            return
        entries = await self.api.request(f"show map {secondtry.MISSES}")
        if len(entries.splitlines()) > secondtry.MISSES_MAX:
            await self.api.request(f"clear map {secondtry.MISSES}")

    async def _begin_second_tries(self, desired: Desired, routes: Mapping[str, str]) -> None:
        """Before the first task of a new version gets a request, which may be for a file of the old one."""
        for key, value in secondtry.map_entries(desired.second_tries).items():
            if key not in self._routes:
                await self._write_route(key, value)
        for key, value in routes.items():
            if value.endswith(secondtry.MARK) and self._routes.get(key) == value.removesuffix(secondtry.MARK):
                await self._write_route(key, value)

    async def _enable_servers(self, servers: Mapping[tuple[str, str], str]) -> None:
        for key, target in servers.items():
            if key not in self._servers:
                await self.api.change(f"add server {'/'.join(key)} {config.with_pool(target)}", "New server registered")
                self._servers[key] = False
            if not self._servers[key]:
                await self.api.change(f"enable server {'/'.join(key)}")
                self._servers[key] = True

    async def _disable_servers(self, servers: Mapping[tuple[str, str], str], idle: set[str]) -> None:
        """A disabled server finishes its requests. HAProxy refuses to delete it before; a later update tries again."""
        for key in self._servers.keys() - servers.keys():
            if self._servers[key]:
                await self._disable_server(key)
            elif key[1] not in idle and "Server deleted" in await self.api.request(f"del server {'/'.join(key)}"):
                del self._servers[key]

    async def _disable_server(self, key: tuple[str, str]) -> None:
        if self._servers[key]:
            await self.api.change(f"disable server {'/'.join(key)}")
            self._servers[key] = False

    async def _write_routes(self, routes: Mapping[str, str]) -> None:
        for key, value in routes.items():
            if self._routes.get(key) != value:
                await self._write_route(key, value)
        for key in self._routes.keys() - routes.keys():
            await self.api.change(f"del map {config.ROUTES} {key}")
            del self._routes[key]

    async def _write_route(self, key: str, value: str) -> None:
        await self.api.change(f"{'set' if key in self._routes else 'add'} map {config.ROUTES} {key} {value}")
        self._routes[key] = value

    async def _add_certificates(self, certificates: Mapping[str, str]) -> None:
        for certificate_id in certificates.keys() - self._certificates:
            file = config.certificate_file(certificate_id)
            pem = (self._directory / file).read_text()
            await self.api.change(f"new ssl cert {file}", "New empty certificate store")
            await self.api.change(f"set ssl cert {file}", "Transaction created", pem)
            await self.api.change(f"commit ssl cert {file}", "Success")
            entry = f"{file} {certificates[certificate_id]}"
            await self.api.change(f"add ssl crt-list {config.CERTIFICATES}", "Success", entry)
            self._certificates.add(certificate_id)

    async def _remove_certificates(self, certificates: Mapping[str, str]) -> None:
        for certificate_id in self._certificates - certificates.keys():
            file = config.certificate_file(certificate_id)
            await self.api.change(f"del ssl crt-list {config.CERTIFICATES} {file}", "deleted")
            await self.api.change(f"del ssl cert {file}", "deleted")
            self._certificates.remove(certificate_id)
