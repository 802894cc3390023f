"""The check runner: one process, forked by the zygote, that runs the health checks of all containers. Standard library
only.

A check needs no monitor of its own, which would cost more CPU time than the check: nobody attaches to it, and its
result is of no use after a restart of the daemon. Requests and responses are lines of JSON (`checks.py` is the other
end). After the daemon has hung up, the runner exits with its last check, so that every check is reaped.
"""

import contextlib
import json
import os
import socket
import time
from typing import Any

from base import smallfiles
from worker.engine.runtime import exitfile
from worker.engine.runtime.monitor import DRAIN_SECONDS, runtime_error, spawn_scored
from worker.engine.runtime.processtree import ROUND_S, ProcessTree, read_processes
from worker.engine.runtime.reactor import IN, OUT, Reactor


class _Check:
    """From the start of the OCI runtime until the check's process is reaped."""

    def __init__(self, request: dict[str, Any], pipe: int) -> None:
        self.request = request
        self.pipe = pipe
        """-1 after the end of the output."""
        self.output = bytearray()
        self.pid = 0
        self.code: int | None = None
        self.deadline_s: float | None = None
        """Of the process, then of its output."""


class CheckRunner:
    def __init__(self, program: str, daemon: socket.socket, null: int) -> None:
        self._reactor = Reactor(program)
        self._daemon = daemon
        self._connected = True
        self._null = null
        self._received = b""
        self._unsent = bytearray()
        self._open: set[_Check] = set()
        """Without a response."""
        self._processes = 0
        """Runtimes and checks that are not reaped yet."""
        self._starting = 0
        self._ending: dict[_Check, ProcessTree] = {}
        """The checks that have timed out, while they have processes."""
        self._next_round_s = 0.0
        daemon.setblocking(False)

    def run(self) -> None:
        self._reactor.watch_children()
        self._reactor.add(self._daemon.fileno(), IN, self._daemon_ready)
        while self._connected or self._processes or self._ending:
            deadlines = [check.deadline_s for check in self._open if check.deadline_s is not None]
            if self._ending:
                deadlines.append(self._next_round_s)
            self._reactor.turn(max(min(deadlines) - time.monotonic(), 0) if deadlines else -1)
            now_s = time.monotonic()
            for check in [check for check in self._open if check.deadline_s is not None and check.deadline_s <= now_s]:
                if check.code is None:
                    self._ending[check] = ProcessTree(check.pid)
                self._respond(check)
            if self._ending and self._next_round_s <= now_s:
                self._kill_next()
            if not self._starting:
                self._reactor.forget_unclaimed()

    def _kill_next(self) -> None:
        processes = read_processes()
        for check, tree in list(self._ending.items()):
            if not tree.kill_next(processes):
                del self._ending[check]
                self._close_pipe(check)
        self._next_round_s = time.monotonic() + ROUND_S

    def _daemon_ready(self, events: int) -> None:
        try:
            if events & OUT:
                del self._unsent[: self._daemon.send(self._unsent)]
                self._reactor.change(self._daemon.fileno(), IN | (OUT if self._unsent else 0))
            data = self._daemon.recv(1 << 16)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            self._reactor.drop(self._daemon.fileno())
            self._daemon.close()
            self._connected = False
        *lines, self._received = (self._received + data).split(b"\n")
        for line in lines:
            request = json.loads(line)
            try:
                self._start(request)
            except OSError as error:
                self._send({"id": request["id"], "error": f"{request['argv'][0]}: {error.strerror}"})

    def _start(self, request: dict[str, Any]) -> None:
        ours, theirs = os.pipe()
        check = _Check(request, ours)
        try:
            os.fchown(theirs, *request["owner"])
            stdio = (self._null, theirs, theirs)
            spawn_scored(
                self._reactor, request["argv"], stdio, request["oom_score_adj"], lambda s: self._on_created(check, s)
            )
        except OSError:
            os.close(ours)
            raise
        finally:
            os.close(theirs)
        self._processes += 1
        self._starting += 1
        self._open.add(check)
        os.set_blocking(ours, False)
        self._reactor.add(ours, IN, lambda _: self._read(check))

    def _on_created(self, check: _Check, status: int) -> None:
        self._starting -= 1
        directory = check.request["directory"]
        if status == 0:
            with contextlib.suppress(OSError, ValueError):  # the directory goes with its container
                check.pid = int(smallfiles.read(f"{directory}/pid"))
        if not check.pid:
            self._processes -= 1
            self._respond(check, runtime_error(directory, status))
            return
        check.deadline_s = time.monotonic() + check.request["timeout_s"]
        self._reactor.claim_process(check.pid, lambda status: self._on_ended(check, status), more=True)

    def _on_ended(self, check: _Check, status: int) -> None:
        self._processes -= 1
        if check in self._ending:
            self._ending[check].root = None
        check.code, check.deadline_s = exitfile.exit_code(status), time.monotonic() + DRAIN_SECONDS
        if check.pipe < 0:
            self._respond(check)

    def _read(self, check: _Check) -> None:
        try:
            data = os.read(check.pipe, 1 << 16)
        except BlockingIOError:
            return
        check.output += data[: check.request["output_bytes"] - len(check.output)]
        if not data:
            self._close_pipe(check)
            if check.code is not None:
                self._respond(check)

    def _close_pipe(self, check: _Check) -> None:
        if check.pipe >= 0:
            self._reactor.drop(check.pipe)
            os.close(check.pipe)
            check.pipe = -1

    def _respond(self, check: _Check, error: str = "") -> None:
        if check in self._open:
            self._open.remove(check)
            # SIGPIPE would end a command before its shell is stopped, and the shell would go on to the next one.
            if check not in self._ending:
                self._close_pipe(check)
            self._send({"id": check.request["id"], "code": check.code, "output": check.output.hex(), "error": error})

    def _send(self, response: dict[str, Any]) -> None:
        if self._connected:
            self._unsent += json.dumps(response).encode() + b"\n"
            self._reactor.change(self._daemon.fileno(), IN | OUT)
