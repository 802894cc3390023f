"""Connections between processes. Like TCP, a connection loses nothing: it delays messages, or it breaks."""

import asyncio
from collections import deque

from tests.simulation.system.loop import current_process

CONNECT_S = 5.0
"""Until an attempt to connect to a silent host fails."""
KEEPALIVE_S = 8.0
"""Until a connection to a silent host breaks."""
API_PORT = 2375
CLOSED = object()
"""The last message of each end."""


class End:
    """One end of a connection. `receive` gets each message, and then CLOSED."""

    def __init__(self, network, process):
        self.network, self.process = network, process
        self.peer = None
        self.receive = None
        self.closed = False
        self._outgoing = deque()
        self._due = 0.0

    def send(self, message):
        if not self.closed:
            self._outgoing.append(message)
            self._transmit()

    def close(self):
        self.send(CLOSED)
        self.closed = True

    def flush(self):
        for _ in self._outgoing:
            self._transmit()

    def _transmit(self):
        loop = self.network.loop
        self._due = max(self._due, loop.time() + self.network.latency_s(self.process, self.peer.process))
        loop.call_at(self._due, self._arrive, context=self.peer.process.context)

    def _arrive(self):
        if self._outgoing and self.network.passes(self.process.computer, self.peer.process.computer):
            self.peer.deliver(self._outgoing.popleft())

    def deliver(self, message):
        if message is CLOSED:
            self.network.ends.pop(self, None)
            self.network.ends.pop(self.peer, None)
        if not self.closed:
            self.closed = message is CLOSED
            self.receive(message)

    def break_off(self):
        self._outgoing.clear()
        self.network.loop.call_soon(self.deliver, CLOSED, context=self.process.context)


class Network:
    def __init__(self, loop, rng):
        self.loop, self._rng = loop, rng
        self.nodes = {}
        """Their computers, by address."""
        self.tunnels = {}
        """The same by their addresses in WireGuard, which passes whatever the network does."""
        self.listeners = {}
        """By address and port: the process, and a function that takes the server's end of a new connection."""
        self.ends = {}

    def node_at(self, address):
        return self.nodes.get(address) or self.tunnels.get(address)

    def latency_s(self, one, other):
        return (one.computer.latency_s + other.computer.latency_s) * (0.5 + self._rng.random())

    def passes(self, one, other):
        if not (one.powered and other.powered):
            return False
        between_nodes = one is not other and one.address in self.nodes and other.address in self.nodes
        return not (between_nodes and (one.cut_off or other.cut_off))

    def listen(self, port, accept):
        process = current_process()
        self.listeners[process.computer.address, port] = process, accept

    def pair(self, one, other):
        near, far = End(self, one), End(self, other)
        near.peer, far.peer = far, near
        self.ends[near] = self.ends[far] = None
        return near, far

    def connect(self, address, port):
        """The client's end. If there is no server, it gets CLOSED as late as a real client would learn that."""
        client = current_process()
        target = client.computer if address == "127.0.0.1" else self.node_at(address)
        silent = target is None or not self.passes(client.computer, target)
        server, accept = (None, None) if silent else self.listeners.get((target.address, port), (None, None))
        if server is None or not server.alive:
            near, far = self.pair(client, client)
            far.closed = True
            self.loop.call_later(CONNECT_S if silent else 0.002, near.break_off)
            return near
        near, far = self.pair(client, server)
        server.context.copy().run(accept, far)
        return near

    def changed(self):
        """After a process has died, or a computer has lost or regained its power or its network."""
        for end in list(self.ends):
            here, there = end.process, end.peer.process
            if not here.alive:
                del self.ends[end]
            elif not self.passes(here.computer, there.computer):
                self.loop.call_later(KEEPALIVE_S, self._break_if_silent, end)
            elif not there.alive:
                end.break_off()
            else:
                end.flush()

    def _break_if_silent(self, end):
        if end in self.ends and not self.passes(end.process.computer, end.peer.process.computer):
            end.break_off()
            end.peer.break_off()


class Stream(asyncio.Transport):
    """An end that carries bytes, for asyncio's protocols."""

    def __init__(self, end):
        super().__init__({"sockname": "/run/shoal.sock", "peername": ""})
        self._end = end
        self._protocol = None
        end.receive = self._receive

    def attach(self, protocol):
        self._protocol = protocol
        protocol.connection_made(self)
        return protocol

    def _receive(self, message):
        if message is CLOSED:
            self._protocol.connection_lost(None)
        else:
            self._protocol.data_received(message)

    def write(self, data):
        self._end.send(bytes(data))

    def close(self):
        if not self._end.closed:
            self._end.close()
            self._end.network.loop.call_soon(self._protocol.connection_lost, None)

    abort = close

    def is_closing(self):
        return self._end.closed

    def pause_reading(self):
        """Buffers have no limit."""

    resume_reading = pause_reading


def open_streams(end):
    """A reader and a writer, as from `asyncio.open_connection`."""
    reader, transport = asyncio.StreamReader(), Stream(end)
    protocol = transport.attach(asyncio.StreamReaderProtocol(reader))
    return reader, asyncio.StreamWriter(transport, protocol, reader, end.network.loop)
