"""The proxy: passes connections and datagrams of some published ports to tasks or containers, some connections with a
PROXY protocol header.

Its arguments are SOCKET and VERSION. The command returns as soon as the proxy listens at SOCKET; the proxy runs
on in the background. It does not need the daemon: if the daemon dies, the next daemon finds the proxy by its socket.
The proxy ends after it was told to retire and its last connection has ended. `channel.py` describes the daemon's
messages. Standard library only.

The daemon passes listening sockets to the proxy and keeps duplicates. If the proxy is killed, new connections wait in
these sockets for the next proxy. All other sockets of the mesh's proxy are in the namespace of the ingress sandbox,
which reaches the tasks of every host.
"""

import os
import random
import resource
import signal
import socket
import time
import traceback
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from base.privileges import Capability, keep_only_capabilities
from worker.engine.networks.proxy.channel import Channel, Message
from worker.engine.networks.proxy.datagrams import Datagrams
from worker.engine.networks.proxy.header import Address, header
from worker.engine.networks.proxy.stream import Stream, keep_alive
from worker.engine.networks.proxy.table import Entry, in_turn
from worker.engine.runtime.reactor import IN, Reactor

BACKLOG = 4096
ACCEPTS = 64
"""Connections accepted on one port before the other ports get a turn."""
PAUSE_S = 0.1
"""Pause after a failed `accept` for want of descriptors. New connections wait in their queues."""
LINGER_S = 1.0
"""When the kernel's rules take over a port, connections that had begun before may still arrive for this time."""
SPARE_DESCRIPTORS = 100
TICK_S = 0.25
"""Interval for the check whether a task has had enough time to answer."""
SWEEP_S = 10.0
"""Interval for the check whether flows of datagrams have ended."""


@dataclass
class Port:
    """A proxied port."""

    listener: socket.socket
    entry: Entry
    turn: int = field(default_factory=lambda: random.randrange(1 << 20))
    closes_s: float | None = None
    """The time at which the port is closed."""
    datagrams: Datagrams | None = None
    """None for a TCP port."""


class Proxy:
    """All ports and streams. Single-threaded."""

    def __init__(self, control: socket.socket, version: str) -> None:
        """`control` listens for daemons."""
        self._version = version
        self.reactor = Reactor("")
        self._control = control
        self._ports: dict[int, Port] = {}
        self._open: set[Stream] = set()
        self._looking: set[Stream] = set()
        """Streams that look for a server. Streams that have found one are removed at the next tick."""
        self._ticked_s = 0.0
        self._swept_s = 0.0
        self._busy: set[Stream] = set()
        self._buried: list[socket.socket] = []
        self._dropped: list[Channel] = []
        """Daemons that have dropped a port. They hear of the end when its socket is closed: then the port is free."""
        self._capacity = (_raise_limit() - SPARE_DESCRIPTORS) // 2
        self._paused_until: float | None = None
        self._retired = False
        self.reactor.add(control.fileno(), IN, self._greet)

    def run(self) -> None:
        """Serve until the proxy is retired and has no connection left."""
        while not self._retired or self._open or self._ports:
            self.reactor.turn(self._timeout())
            busy, self._busy = self._busy, set()
            for stream in busy:
                stream.work()
            self._look_at_the_clock()
            for gone in self._buried:
                gone.close()
            self._buried.clear()
            for channel in self._dropped:
                with suppress(OSError):
                    channel.send({})
            self._dropped.clear()

    def _timeout(self) -> float:
        if self._busy:
            return 0.0
        if self._paused_until is not None:
            return PAUSE_S
        lingering = any(port.closes_s is not None for port in self._ports.values())
        if self._looking or lingering:
            return TICK_S
        return SWEEP_S if any(port.datagrams for port in self._ports.values()) else -1.0

    def _look_at_the_clock(self) -> None:
        now_s = time.monotonic()
        if self._looking and now_s >= self._ticked_s + TICK_S:
            self._ticked_s = now_s
            self._looking = {stream for stream in self._looking if not stream.settled}
            for stream in [stream for stream in self._looking if stream.until_s <= now_s]:
                stream.try_next()
        if self._paused_until is not None and self._paused_until <= now_s:
            self._paused_until = None
            for port in self._ports.values():
                self._listen(port)
        if now_s >= self._swept_s + SWEEP_S:
            self._swept_s = now_s
            for port in self._ports.values():
                if port.datagrams is not None:
                    port.datagrams.end_idle(now_s)
        for number in [n for n, port in self._ports.items() if port.closes_s is not None and port.closes_s <= now_s]:
            self._close(number)

    # --- connections ---------------------------------------------------------------------------------------------

    def _listen(self, port: Port) -> None:
        self.reactor.add(port.listener.fileno(), IN, lambda _: self._accept(port))

    def _accept(self, port: Port) -> None:
        if port.datagrams is not None:
            port.datagrams.pass_on((port.entry.near[0], port.entry.port))
            return
        for _ in range(ACCEPTS):
            if len(self._open) >= self._capacity:
                self._pause()
                return
            try:
                client, address = port.listener.accept()
            except BlockingIOError, ConnectionAbortedError:
                return
            except OSError:  # descriptors or memory are short: asking on would only use up the CPU
                self._pause()
                return
            self._take(port, client, address)

    def _take(self, port: Port, client: socket.socket, address: tuple[Any, ...]) -> None:
        client.setblocking(False)
        port.turn += 1
        servers = [(server, port.entry.port) for server in in_turn(port.entry, port.turn)]
        greeting = b"" if port.entry.plain else header(_address(address), _address(client.getsockname()))
        stream = Stream(self, client, greeting, servers)
        self._open.add(stream)
        self._looking.add(stream)
        stream.begin()

    def again(self, stream: Stream) -> None:
        """See `stream.Owner`."""
        self._busy.add(stream)

    def bury(self, gone: socket.socket) -> None:
        """See `stream.Owner`."""
        self._buried.append(gone)

    def ended(self, stream: Stream) -> None:
        """See `stream.Owner`."""
        self._open.discard(stream)

    def _pause(self) -> None:
        if self._paused_until is None:
            self._paused_until = time.monotonic() + PAUSE_S
            for port in self._ports.values():
                self.reactor.drop(port.listener.fileno())

    # --- messages of the daemon ----------------------------------------------------------------------------------

    def _greet(self, _: int) -> None:
        with suppress(OSError):
            connection, _address = self._control.accept()
            connection.setblocking(False)
            channel = Channel(connection)
            self.reactor.add(connection.fileno(), IN, lambda _: self._heard(channel))

    def _heard(self, channel: Channel) -> None:
        try:
            for message, descriptor in channel.read():
                try:
                    self._respond(channel, message, descriptor)
                finally:
                    if descriptor is not None:
                        os.close(descriptor)
        # the daemon has gone, or has sent an invalid line
        except (OSError, ValueError, LookupError, TypeError) as error:
            with suppress(OSError):
                channel.send({"error": f"{type(error).__name__}: {error}"})
            self.reactor.drop(channel.socket.fileno())
            channel.close()

    def _respond(self, channel: Channel, message: Message, descriptor: int | None) -> None:
        what, number = message["do"], message.get("port", 0)
        if what == "hello":
            ports = [number for number, port in self._ports.items() if port.closes_s is None]
            channel.send({"version": self._version, "retired": self._retired, "ports": ports})
        elif what == "lend":
            channel.send({}, self._ports[number].listener.fileno())
        elif what == "enter" and descriptor is not None:
            _enter(descriptor)
            channel.send({})
        elif what == "serve":
            channel.send({"changed": self._serve(number, Entry.decode(message["entry"]), descriptor)})
        elif what == "drop":
            self._drop(number, LINGER_S if message["linger"] else 0.0)
            self._dropped.append(channel)
        elif what == "retire":
            self._retired = True
            for number in [number for number, port in self._ports.items() if port.closes_s is None]:
                self._close(number)
            channel.send({})
        else:
            raise ValueError(f"{what}: unknown")

    def _serve(self, number: int, entry: Entry, descriptor: int | None) -> bool:
        """Returns whether anything has changed."""
        port = self._ports.get(number)
        if descriptor is not None:
            if port is not None:
                self._close(number)
            port = self._ports[number] = Port(socket.socket(fileno=os.dup(descriptor)), entry)
            port.listener.setblocking(False)
            if port.listener.type is socket.SOCK_DGRAM:
                port.datagrams = Datagrams(self, port.listener)
            else:
                keep_alive(port.listener)
                port.listener.listen(BACKLOG)
            if self._paused_until is None:
                self._listen(port)
            return True
        if port is None:
            raise ValueError(f"port {number} came without its socket")
        changed = port.entry != entry or port.closes_s is not None
        port.entry, port.closes_s = entry, None
        if changed and port.datagrams is not None:
            port.datagrams.end_all()
        return changed

    def _drop(self, number: int, linger_s: float) -> None:
        port = self._ports.get(number)
        if port is not None and linger_s:
            port.closes_s = time.monotonic() + linger_s
        elif port is not None:
            self._close(number)

    def _close(self, number: int) -> None:
        """Open connections stay."""
        port = self._ports.pop(number)
        if self._paused_until is None:
            self.reactor.drop(port.listener.fileno())
        if port.datagrams is not None:
            port.datagrams.end_all()
        elif port.closes_s is not None:
            port.listener.listen(0)  # this proxy accepts no more connections there
        self._buried.append(port.listener)


def _address(address: tuple[Any, ...]) -> Address:
    """Address and port of a socket's address. A link-local IPv6 address names its interface, too."""
    return str(address[0]).partition("%")[0], int(address[1])


def _raise_limit() -> int:
    """Raise the limit of open descriptors as far as the system allows; returns the new limit."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with open("/proc/sys/fs/nr_open", encoding="ascii") as file:
        most = int(file.read())
    for limit in (most, hard):
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
        except OSError, ValueError:
            continue
        return limit
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def _enter(namespace: int) -> None:
    """Enter a network namespace. New sockets belong to this namespace; existing sockets stay in theirs."""
    os.setns(namespace, os.CLONE_NEWNET)


def main(path: str, version: str) -> None:
    """Start the proxy as a background process; return when the proxy listens at `path`."""
    ready, notify = os.pipe()
    if os.fork() != 0:  # noqa: TID251 - it has no threads
        os.close(notify)
        os._exit(0 if os.read(ready, 1) else 1)
    try:
        control = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        control.bind(path)
        # in the proxy's own process, because the daemon asks the kernel for the id of the listening process
        control.listen(16)
        control.setblocking(False)
        relay = Proxy(control, version)
        keep_only_capabilities([Capability.SYS_ADMIN], for_good=True)  # to enter the ingress sandbox's namespace
        os.write(notify, b"1")
        os.close(notify)
        _detach()
        relay.run()
    except BaseException:  # noqa: BLE001 - the last line of defence: leave a trace for the daemon's log
        with open(path + ".err", "w", encoding="utf-8") as file:
            traceback.print_exc(file=file)
    finally:
        with suppress(OSError):
            os.unlink(path)
        os._exit(0)


def _detach() -> None:
    os.setsid()
    null = os.open("/dev/null", os.O_RDWR)
    for number in (0, 1, 2):
        os.dup2(null, number)
    os.close(null)
    os.chdir("/")
    for each in (signal.SIGINT, signal.SIGHUP, signal.SIGPIPE):
        signal.signal(each, signal.SIG_IGN)
