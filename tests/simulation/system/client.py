"""The user's laptop: `shoal` runs in a thread, and reaches a manager through the simulated network."""

import asyncio
import contextvars
import io
import queue
import re
import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

import yaml

from tests.simulation.system import compose
from tests.simulation.system.accidents import only_reads
from tests.simulation.system.loop import Process, Thread, current_process
from tests.simulation.system.network import API_PORT, CLOSED
from worker.engine.images import reference
from worker.engine.images.model import minimal_config
from worker.engine.images.platforms import HOST

_COMMAND = contextvars.ContextVar("command")
_REQUEST_LINE = re.compile(rb"((?:GET|HEAD|POST|PUT|DELETE) /\S*) HTTP/1\.1\r\n")


@dataclass
class Command:
    """One run of a client."""

    host: object
    project: object = None
    """The files as they were at its start."""
    accident: object = None
    """Called with each request. It may return "lose request" or "lose response", or kill the client."""
    status: int | None = None
    """None if it was killed."""
    refused: bool = False
    """The response to its last request said that the request was wrong, so that request has changed nothing."""
    round_trips: int = 0
    """How often it has waited for a connection or for responses."""
    printed: list = field(default_factory=list)
    ended: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def output(self):
        return "".join(self.printed)

    async def run(self, laptop, main, process=None):
        """`main` returns the exit status."""

        async def in_thread():
            _COMMAND.set(self)
            thread = Thread(asyncio.get_running_loop(), main)
            thread.start()
            try:
                self.status = await thread.result
            finally:
                self.ended.set()

        process = process or Process(laptop)
        task = process.spawn(in_thread())
        await self.ended.wait()
        process.alive = False
        self.host.network.changed()
        if task.done():
            task.result()
        return self

    def kill(self):
        """In the client's own thread."""
        self.ended.set()
        current_process().alive = False
        Thread.wait(self.host.network.loop.create_future())


class Terminal(io.TextIOBase):
    def write(self, text):
        _COMMAND.get().printed.append(text)
        return len(text)


def _wait(loop, register, timeout_s):
    """In a thread: until `register`'s argument is called. Returns False after the timeout."""
    done = loop.create_future()

    def finish(result=True):
        if not done.done():
            done.set_result(result)

    register(finish)
    timer = loop.call_later(timeout_s, finish, False) if timeout_s is not None else None
    try:
        return Thread.wait(done)
    finally:
        if timer is not None:
            timer.cancel()


class Event:
    """As `threading.Event`."""

    def __init__(self):
        self._is_set, self._waiters = False, []

    def set(self):
        self._is_set = True
        for wake in self._waiters:
            wake()

    def wait(self, timeout_s=None):
        return self._is_set or _wait(_COMMAND.get().host.network.loop, self._waiters.append, timeout_s)


class Queue:
    """As `queue.SimpleQueue`."""

    def __init__(self):
        self._items, self._wake = [], lambda: None

    def put(self, item):
        self._items.append(item)
        self._wake()

    def get(self, timeout):
        if not self._items:
            _wait(_COMMAND.get().host.network.loop, lambda wake: setattr(self, "_wake", wake), timeout)
        if not self._items:
            raise queue.Empty
        return self._items.pop(0)


class Transport:
    """Satisfies `api.client.transport.Transport`."""

    def __init__(self, world, target):
        self._network, self._target = world.network, target
        self._is_closed = False

    def connect(self):
        assert not self._is_closed, "over SSH, a closed client cannot connect again"
        command = _COMMAND.get()
        command.round_trips += 1
        address = self._target.url.hostname if self._target.context else command.host.address
        return _Socket(self._network.connect(address, API_PORT))

    def failure(self):
        return ""

    def environment(self, base):
        return {}

    def close(self):
        self._is_closed = True


class _Socket:
    """What `http.client` needs."""

    def __init__(self, end):
        self._end = end
        self._unsent, self._received = b"", b""
        self._timeout_s, self._wake = None, lambda: None
        self._command, self._loses_response = None, False
        end.receive = self._receive

    @property
    def closed(self):
        return self._end.closed

    def settimeout(self, seconds):
        self._timeout_s = seconds

    def gettimeout(self):
        return self._timeout_s

    def sendall(self, data):
        self._unsent += bytes(data)

    def makefile(self, mode):
        return io.BufferedReader(_Reader(self))

    def _flush(self):
        """The client begins to read, so its requests are complete."""
        requests, self._unsent = self._unsent, b""
        command = self._command = _COMMAND.get()
        command.refused = False
        command.round_trips += 1
        starts = list(_REQUEST_LINE.finditer(requests)) if command.accident else []
        # So that an accident can come between a change and the reads that follow it.
        if len(starts) > 1 and not only_reads(starts[0][1].decode()):
            self._send(command, requests[: starts[1].start()])
            self._await_data()
            requests = requests[starts[1].start() :]
        if not self.closed:
            self._send(command, requests)

    def _send(self, command, requests):
        """An accident of one request meets all of them."""
        lines = _REQUEST_LINE.findall(requests) if command.accident else []
        accidents = [command.accident(command, line.decode()) for line in lines]
        if "lose request" in accidents:
            self._end.close()
        self._loses_response = "lose response" in accidents
        self._end.send(requests)

    def _receive(self, message):
        if self._loses_response:
            self._end.close()
        elif message is not CLOSED:
            self._received += message
            self._command.refused |= message.startswith(b"HTTP/1.1 4")
        self._wake()

    def recv(self, size):
        if self._unsent:
            self._flush()
        self._await_data()
        data, self._received = self._received[:size], self._received[size:]
        return data

    def _await_data(self):
        while not self._received and not self.closed:
            if not _wait(self._end.network.loop, lambda wake: setattr(self, "_wake", wake), self._timeout_s):
                raise TimeoutError

    def close(self):
        self._end.close()


class _Reader(io.RawIOBase):
    def __init__(self, connection):
        self._connection = connection

    def readable(self):
        return True

    def readinto(self, buffer):
        data = self._connection.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)


# --- docker compose and git -------------------------------------------------------------------------------------------


def compose_program(world):
    """In place of the module `subprocess`."""

    def run(words, **options):
        command, printed, code = _COMMAND.get(), "", 0
        if words[0] == "git":
            printed = command.project.commit if words[1] == "describe" else ""
            if words[1:] == ["ls-files"] and command.project.is_tracked:
                printed = "compose.yaml"
        elif "build" in words:
            code = _build(world, command, words)
        elif "--environment" not in words:  # release 0.3.1 asks for that
            printed = compose.render(command.project, world.project_directory, words, options.get("input"))
        return subprocess.CompletedProcess(words, code, printed, "")

    return SimpleNamespace(**vars(subprocess) | {"run": run})


def _build(world, command, words):
    override = next(word for word in words if word.startswith("--file=/")).removeprefix("--file=")
    changes = yaml.load(Path(override).read_text(), yaml.BaseLoader)["services"]
    for name, change in changes.items():
        service = command.project.named(name)
        names = [change.get("image") or f"{command.project.name}-{name}", *change["build"]["tags"]]
        if not command.host.daemon_runs or command.host.no_room_for_images:
            return 1
        building = world.loop.create_task(
            register_build(command.host, service, names), context=command.host.daemon.context
        )
        if not _wait(world.loop, lambda wake, task=building: task.add_done_callback(lambda _: wake()), 60):
            return 1
        world.images[building.result()] = service
    return 0


async def register_build(host, service, names):
    """Only a host's own cache repeats a build. On another host the image has another time, and so another ID."""
    variables = [f"{name}={value}" for name, value in service.build_arguments().items()]
    created = f"2026-01-01T00:{host.address.rpartition('.')[2]:0>2}:00Z"
    config = minimal_config({"Env": variables}, [], created, "", HOST)
    async with host.engine.store.ingest() as ingestion:
        return await ingestion.register(config, [reference.parse(name).tagged() for name in names])
