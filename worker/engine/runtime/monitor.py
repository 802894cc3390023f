"""The monitor: a process for each container and exec, forked by the zygote. Standard library only.

The monitor creates the process through the OCI runtime, owns its stdio, writes its log, serves attachers, reaps the
process, and leaves an exit file. The monitor depends on nobody: daemon and zygote may die at any time. Invariants:
every byte of output reaches the log; an attacher who takes nothing is cut off; the exit file is whole before anybody is
notified, and safe from a power cut, too, if no daemon can write the end down.
"""

import json
import os
import socket
import time
import traceback
from collections.abc import Callable
from typing import Any, NoReturn

from base import smallfiles
from base.libc import check, libc
from worker.engine.logs.jsonfile import JsonFileLog
from worker.engine.runtime import exitfile, fastpath, fence, frames
from worker.engine.runtime.attachers import Connection
from worker.engine.runtime.clients import Peers, listen
from worker.engine.runtime.oom import Oom
from worker.engine.runtime.reactor import IN, Reactor
from worker.engine.runtime.stdio import RETRY_SECONDS, Stdio

DRAIN_SECONDS = 1.0
"""Time for more output after the end of the process, while another process still holds its pipes."""
HOOK_SECONDS = 10.0
LEAVE_SECONDS = 10.0
PR_SET_CHILD_SUBREAPER = 36
_OOM_SCORE = "/proc/self/oom_score_adj"
_DECODER = json.JSONDecoder()


def read_plan(message: bytes) -> dict[str, Any]:
    """`json.loads` would write to 100 KB more of the memory that monitors share."""
    plan: dict[str, Any] = _DECODER.raw_decode(message.decode())[0]
    return plan


def main(plan: dict[str, Any], program: str, connection: socket.socket, null: int) -> NoReturn:
    """Be the monitor of `plan` (see `MonitorRuntime._fork_monitor`); `program` runs its commands; `null` is the input
    of a process without one; never returns."""
    code = 1
    try:
        detach_from_daemon()
        Monitor(plan, program, connection, null).run()
        code = 0
    except BaseException:  # noqa: BLE001 - the last line of defence: leave a trace for the daemon's log
        with open(os.path.join(plan["directory"], "monitor.err"), "w", encoding="utf-8") as file:
            traceback.print_exc(file=file)
    finally:
        os._exit(code)


def detach_from_daemon() -> None:
    os.setsid()
    null = os.open("/dev/null", os.O_RDWR)
    for number in (0, 1, 2):
        os.dup2(null, number)
    os.close(null)
    os.chdir("/")
    os.umask(0o022)
    adopt_orphans()


def adopt_orphans() -> None:
    """Orphans among the descendants become this process's children, and are reaped. An unreaped orphan would keep its
    container from ending, and pid 1 may be a daemon without any knowledge of the orphan."""
    check(libc.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0), "prctl(PR_SET_CHILD_SUBREAPER)")


def last_message(log: str) -> str:
    """From the OCI runtime's log: lines of text (crun), or JSON objects, each on a single line (runc) or on several."""
    rest = log.strip()
    message = rest.rpartition("\n")[2]
    try:
        while rest:
            entry, end = _DECODER.raw_decode(rest)
            message, rest = str(entry["msg"]), rest[end:].lstrip()
    except LookupError, TypeError, ValueError:
        pass
    return message


def runtime_error(directory: str, status: int) -> str:
    """The OCI runtime's reason for a failure: the last message of its own log."""
    try:
        message = last_message(smallfiles.read(f"{directory}/log"))
    except OSError:
        message = ""
    return message or f"the runtime ended with {exitfile.exit_code(status)}"


def spawn_scored(
    reactor: Reactor, argv: list[str], stdio: tuple[int, int, int], score: int | None, ended: Callable[[int], None]
) -> None:
    """The process inherits its OOM score: crun sets none for an exec, and crun 1.8 takes 0 for not set."""
    own = smallfiles.read(_OOM_SCORE)
    differs = score is not None and score != int(own)
    try:
        if differs:
            smallfiles.write(_OOM_SCORE, str(score))
        reactor.spawn(argv, stdio, ended)
    finally:
        if differs:
            smallfiles.write(_OOM_SCORE, own)


class Monitor:
    """The life of a process."""

    def __init__(self, plan: dict[str, Any], program: str, connection: socket.socket, null: int) -> None:
        self._plan = plan
        self._null = null
        self._directory: str = plan["directory"]
        self._reactor = Reactor(program)
        self._peers = Peers(self._reactor, self._on_frame, self._should_read_from, self._on_clients_changed)
        self._stdio = Stdio(
            self._reactor, self._on_output, self._on_stdin_drained, close_once=plan["stdin_once"] and not plan["tty"]
        )
        self._log: JsonFileLog | None = None
        self._waiting = False
        """The process is not created before the first attacher, or the frame CREATE."""
        self._pid = 0
        self._failure = ""
        self._exit: dict[str, Any] | None = None
        self._drain_until = 0.0
        self._starting = False
        self._oom: Oom | None = None
        self._oom_unreported = False
        """A process was killed while no daemon was connected."""
        self._fence = fence.Fence(plan["fence"]) if plan.get("fence") else None
        # The daemon's first connection needs no greeting: a short process can end before a busy daemon sends one.
        self._peers.add(connection).role = frames.CONTROL

    def run(self) -> None:
        """From creation to the end of the process."""
        smallfiles.write(self._path("monitor.pid"), str(os.getpid()))
        self._reactor.watch_children()
        listener = listen(self._path("sock"))
        self._peers.serve(listener)
        if self._plan["log_path"]:
            self._log = JsonFileLog(self._plan["log_path"], self._plan["log_max_bytes"], self._plan["log_max_files"])
        for connection in self._peers:
            self._peers.send(connection, frames.LISTENING)
        self._waiting = self._plan["await_attach"] or self._plan.get("await_create", False)
        if not self._waiting:
            self._create()
        while not self._failure and not self._is_finished():
            self._run_iteration()
        if self._exit is not None:
            self._report_exit()
        self._clean_up_and_exit()

    def _path(self, name: str) -> str:
        return f"{self._directory}/{name}"

    def _run_iteration(self) -> None:
        self._stdio.recheck_terminal()
        if self._fence is not None and self._pid and self._exit is None:
            self._fence.check(self._pid)
        oom_expected = self._oom is not None and self._oom.poll()
        self._reactor.turn(RETRY_SECONDS if oom_expected else self._poll_timeout())
        self._peers.cut_off_stalled()
        if not self._stdio.reading:
            self._apply_backpressure()

    def _poll_timeout(self) -> float:
        if self._exit is not None or self._stdio.retrying or not self._stdio.reading:
            return RETRY_SECONDS
        if self._fence is not None:
            return fence.POLL_SECONDS
        return 0.5 if self._peers.is_lagging else -1.0

    # --- creating and starting -----------------------------------------------------------------------------------

    def _create(self) -> None:
        null = self._null
        theirs = (null, null, null)
        if self._plan["tty"]:
            self._await_console()
        else:
            stdin = None if self._plan["stdin"] else null
            theirs = self._stdio.open_pipes(stdin, owner=self._plan["owner"])
        try:
            spawn_scored(self._reactor, self._plan["create"], theirs, self._plan["oom_score_adj"], self._on_created)
        except OSError as error:
            self._report_failure(f"{self._plan['create'][0]}: {error.strerror}")
        for fd in {null, *theirs}:
            os.close(fd)

    def _await_console(self) -> None:
        """The runtime sends the terminal's other side to a socket."""
        console = listen(self._path("console"))

        def on_connected(_: int) -> None:
            peer, _address = console.accept()
            peer.setblocking(True)
            _data, descriptors, _flags, _from = socket.recv_fds(peer, 4096, 1)
            peer.close()
            self._reactor.drop(console.fileno())
            console.close()
            if descriptors:  # without one, the runtime has failed, and says why in its log
                self._stdio.attach_terminal(descriptors[0])

        self._reactor.add(console.fileno(), IN, on_connected)

    def _on_created(self, status: int) -> None:
        if status != 0:
            self._report_failure(runtime_error(self._directory, status))
            return
        self._pid = int(smallfiles.read(self._path("pid")))
        self._oom = Oom(self._pid)
        if self._plan["start"]:
            self._oom.watch(self._reactor, self._report_oom)
        for connection in self._peers:
            if connection.role == frames.CONTROL:
                self._peers.send(connection, frames.READY, self._ready_message())
        self._reactor.claim_process(self._pid, self._on_exit)

    def _report_oom(self) -> None:
        daemons = [connection for connection in self._peers if connection.role == frames.CONTROL]
        self._oom_unreported = not daemons
        details = json.dumps(self._oom.details() if self._oom is not None else {}).encode()
        for connection in daemons:
            self._peers.send(connection, frames.OOM, details)

    def _ready_message(self, log: dict[str, Any] | None = None) -> bytes:
        return json.dumps({"pid": self._pid, "log": log}).encode()

    def _report_failure(self, message: str) -> None:
        self._failure = message
        for connection in self._peers:
            self._peers.send(connection, frames.FAILED, message.encode())

    def _start(self, connection: Connection) -> None:
        if self._plan["state"] and fastpath.start(self._plan["state"]):
            self._peers.send(connection, frames.STARTED)
            return

        def on_started(status: int) -> None:
            self._starting = False
            message = "" if status == 0 else runtime_error(self._directory, status)
            self._peers.send(connection, frames.STARTED, message.encode())

        try:
            self._reactor.spawn_silent(self._plan["start"], on_started)
            self._starting = True
        except OSError as error:
            message = f"{self._plan['start'][0]}: {error.strerror}"
            self._peers.send(connection, frames.STARTED, message.encode())

    # --- between the process and its clients -----------------------------------------------------------------------

    def _on_output(self, stream: int, data: bytes) -> None:
        # Before the process is there, the OCI runtime itself complains: the response to the start has its words.
        if self._log is not None and self._pid:
            self._log.write(stream, data)
        for connection in self._peers:
            if connection.role == frames.ATTACH:
                self._peers.send(connection, stream, data)

    def _on_frame(self, connection: Connection, kind: int, payload: bytes) -> None:
        if kind in (frames.ATTACH, frames.CONTROL) and connection.role == 0:
            self._handle_new_peer(connection, kind)
        elif kind == frames.STDIN:
            connection.gave_stdin = True
            self._stdio.write_input(payload)
        elif kind == frames.CLOSE_STDIN:
            connection.gave_stdin = True
            self._stdio.end_input()
        elif kind == frames.DETACH:
            if connection.gave_stdin:
                self._stdio.end_input()
            self._peers.hang_up(connection)
        elif kind == frames.RESIZE:
            self._stdio.resize(*frames.SIZE.unpack(payload))
        elif kind == frames.START:
            self._start(connection)
        elif kind == frames.CREATE and self._waiting:
            self._waiting = False
            self._create()

    def _handle_new_peer(self, connection: Connection, role: int) -> None:
        connection.role = role
        if self._exit is not None:
            self._peers.send(connection, frames.ENDED)
        elif self._pid or role == frames.ATTACH:
            log = self._log.position() if self._log is not None and role == frames.ATTACH else None
            self._peers.send(connection, frames.READY, self._ready_message(log))
        if self._oom_unreported and role == frames.CONTROL:
            self._report_oom()
        if self._waiting and role == frames.ATTACH and self._plan["await_attach"]:
            self._waiting = False
            self._create()

    def _should_read_from(self, connection: Connection) -> bool:
        """A full stdin holds back its client, but only while the process can still drain stdin."""
        return not (connection.gave_stdin and self._stdio.full)

    def _on_stdin_drained(self) -> None:
        for connection in self._peers:
            self._peers.update(connection)

    def _on_clients_changed(self) -> None:
        self._apply_backpressure()
        if self._waiting and not self._peers:
            self._failure = "the daemon went away before the process was created"

    def _apply_backpressure(self) -> None:
        """Stop reading the process while an attacher lags too much: a slow attacher loses nothing. After the end of the
        process nobody holds it back: the rest in its pipes is little."""
        reading = self._exit is not None or self._peers.allow_reading(self._stdio.reading)
        if reading != self._stdio.reading:
            self._stdio.read(reading)

    # --- the end -------------------------------------------------------------------------------------------------

    def _on_exit(self, status: int) -> None:
        if self._oom is not None:
            self._oom.check()
        self._exit = {
            "code": exitfile.exit_code(status),
            "at_ns": time.time_ns(),
            "oom": self._oom is not None and self._oom.has_happened(),
            "error": fence.REASON if self._fence is not None and self._fence.tripped else "",
        }
        self._drain_until = time.monotonic() + DRAIN_SECONDS
        self._apply_backpressure()
        self._stdio.process_ended()

    def _is_finished(self) -> bool:
        """The process has ended, and all output is read, or other holders of its pipes have been silent long enough."""
        if self._exit is None:
            return False
        # The runtime's poststart hooks must end before its poststop hooks begin, unless they hang.
        if self._starting and time.monotonic() < self._drain_until + HOOK_SECONDS:
            return False
        return not self._stdio.open or time.monotonic() > self._drain_until

    def _report_exit(self) -> None:
        if self._log is not None:
            self._log.close()
        content = json.dumps(self._exit)
        heard = any(connection.role == frames.CONTROL for connection in self._peers)
        exitfile.write(self._plan["exit_file"], content, sync=not heard)
        for connection in self._peers:
            self._peers.send(connection, frames.EXIT, content.encode())

    def _clean_up_and_exit(self) -> None:
        """Remove the container's remains while the attachers take the last bytes, then go."""
        cleaned: list[int] = []
        state = self._plan["state"]
        if self._plan["cleanup"] and not (state and self._exit and fastpath.remove(state, self._plan["cgroup"])):
            try:
                self._reactor.spawn_silent(self._plan["cleanup"], cleaned.append)
            except OSError:
                cleaned.append(1)
        else:
            cleaned.append(0)
        until = time.monotonic() + LEAVE_SECONDS
        reported = False
        while time.monotonic() < until:
            if cleaned and not reported:
                # From here on the monitor no longer touches the directory: the daemon may remove it.
                os.unlink(self._path("sock"))
                reported = True
            for connection in self._peers:
                if not connection.lag and (reported or connection.role == frames.ATTACH):
                    self._peers.hang_up(connection)
            if reported and not self._peers:
                return
            self._run_iteration()
