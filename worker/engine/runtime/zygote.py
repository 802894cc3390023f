"""The zygote: a small single-threaded process that forks a monitor for each container or exec, and the check runner.

The daemon itself has threads and must never fork. The zygote's arguments are FD, RUNTIME, FILES and SCRATCH. FD is a
SOCK_SEQPACKET socket to the daemon: each message is a monitor's plan (JSON) with a descriptor, the monitor's control
connection. RUNTIME is the OCI runtime's program; all monitors share a sealed copy. FILES is the limit of open files for
containers. SCRATCH.PID is the directory of the warm-up. The zygote ends with the daemon; its monitors do not. Standard
library only, so a forked monitor stays small.
"""

import gc
import os
import resource
import signal
import socket
from typing import NoReturn

from worker.engine.runtime import checkrunner, inheritance, memfd, monitor, nulldevice, warmup

MAX_MESSAGE = 64 * 1024


def serve(daemon: socket.socket, program: str) -> None:
    """Fork monitors with the runtime `program` until the daemon hangs up."""
    null = nulldevice.open_null_device()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps ended monitors
    monitor.adopt_orphans()  # children of a runtime whose monitor has left
    # Ctrl-C in the daemon's terminal reaches its whole process group; the zygote ends only when the daemon hangs up.
    # Monitors inherit this.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGPIPE):
        signal.signal(number, signal.SIG_IGN)
    gc.collect()
    gc.freeze()
    while True:
        try:
            message, descriptors, _, _ = socket.recv_fds(daemon, MAX_MESSAGE, 1)
        except OSError:
            return
        if not message:
            return
        if len(descriptors) != 1:
            continue
        connection = socket.socket(fileno=descriptors[0])
        if os.fork() == 0:  # noqa: TID251 - it has no threads
            daemon.close()
            plan = monitor.read_plan(message)
            if plan.get("check_runner"):
                _run_checks(program, connection, null)
            monitor.main(plan, program, connection, null)
        connection.close()


def _run_checks(program: str, connection: socket.socket, null: int) -> NoReturn:
    try:
        monitor.detach_from_daemon()
        checkrunner.CheckRunner(program, connection, null).run()
    finally:
        os._exit(0)


def main(descriptor: str, runtime: str, files: str, scratch: str) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (int(files), hard))
    inheritance.reset()
    warmup.run(f"{scratch}.{os.getpid()}")  # the zygote of a killed daemon may still use its own
    serve(socket.socket(fileno=int(descriptor)), memfd.copy(runtime))
