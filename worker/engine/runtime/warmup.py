"""Runs the monitor's code in the zygote before the first fork, so that monitors share more memory. Standard library
only.

Python writes to a function's bytecode and to its caches during the first calls. In a forked monitor each such write
copies a page. The warm-up leaves no file, descriptor, child or signal handler behind.
"""

import contextlib
import gc
import json
import os
import signal
import socket

from base import smallfiles
from worker.engine.logs.jsonfile import JsonFileLog
from worker.engine.runtime import frames
from worker.engine.runtime.monitor import Monitor, adopt_orphans, read_plan
from worker.engine.runtime.oom import Oom
from worker.engine.runtime.reactor import Reactor

ROUNDS = 10
"""Python specializes a function's bytecode during its first calls."""
_PROGRAM = "true"


def run(directory: str) -> None:
    """`directory` is made and removed. After a failure, such as a full disk, monitors only take more memory."""
    gc.collect()
    gc.freeze()  # the collections below skip the modules
    for _ in range(ROUNDS):
        before = _list_open_descriptors()
        try:
            os.makedirs(directory, 0o700, exist_ok=True)
            _monitor_a_process(directory)
        except OSError:
            pass
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        gc.collect()  # objects close their own descriptors; a monitor leaves the others to its exit
        for fd in _list_open_descriptors() - before:
            os.close(fd)
        with contextlib.suppress(OSError):
            for name in os.listdir(directory):
                os.unlink(f"{directory}/{name}")
            os.rmdir(directory)


def _list_open_descriptors() -> set[int]:
    return {int(name) for name in os.listdir("/proc/self/fd") if os.path.lexists(f"/proc/self/fd/{name}")}


def _monitor_a_process(directory: str) -> None:
    """One run of `_PROGRAM` stands in for the container, and another for the OCI runtime."""
    plan = {
        "directory": directory,
        "create": [_PROGRAM],
        "start": [_PROGRAM],
        "cleanup": None,
        "state": directory,
        "oom_score_adj": None,
        "tty": False,
        "stdin": False,
        "stdin_once": False,
        "owner": [0, 0],
        "log_path": f"{directory}/output",
        "log_max_bytes": 0,
        "log_max_files": 1,
        "exit_file": f"{directory}/exit",
        "await_attach": False,
    }
    adopt_orphans()
    os.mkfifo(f"{directory}/exec.fifo")
    os.open(f"{directory}/exec.fifo", os.O_RDONLY | os.O_NONBLOCK)
    JsonFileLog(f"{directory}/output").write(frames.STDOUT, b"a line\n")
    Oom(os.getpid()).watch(Reactor(_PROGRAM), lambda: None)
    daemon, connection = socket.socketpair()
    with daemon, connection:
        daemon.sendall(frames.encode_frame(frames.CONTROL) + frames.encode_frame(frames.START))
        smallfiles.write(f"{directory}/pid", str(os.posix_spawnp(_PROGRAM, [_PROGRAM], {})))
        Monitor(read_plan(json.dumps(plan).encode()), _PROGRAM, connection, os.open("/dev/null", os.O_RDONLY)).run()
