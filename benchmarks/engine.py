"""The single-host engine beside dockerd 28: exec, containers, logs, copies, memory and restart.

Containers are started one by one and eight at a time. Requests use API 1.44; a name that ends in `_old` is the same
measurement at API 1.24, for which shoald converts its responses. Both engines run in lab hosts of the same kind, with
the same image and client. They take turns within each measurement, so other work on the machine affects both alike.
Times are medians; `ratio` is shoald's time divided by dockerd's.
"""

import contextlib
import json
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks.beside import Labs, docker, interleaved, report, show, start_labs
from benchmarks.results import keep
from lab import cgroups
from lab.lab import Lab
from lab.state import Engine
from lab.unixhttp import UnixConnection
from lab.wait import until

Metrics = dict[Engine, float]

AIMS = {
    "run_ms": (0.15, "at most"),
    "exec_ms": (0.5, "at most"),
    "sequence_per_s": (8.0, "at least"),
    "eight_per_s": (8.0, "at least"),
    "log_write_s": (1.0, "at most"),
    "log_read_s": (0.4, "at most"),
    "copy_in_s": (0.7, "at most"),
    "copy_out_s": (1.0, "at most"),
    "files_in_s": (0.6, "at most"),
    "files_out_s": (0.6, "at most"),
    "memory_50_mb": (0.5, "at most"),
}
"""Measurements without an aim are only reported."""
OLD = "1.24"
MANY = 100
RUNNING = 50
SMALL_FILES = 2000
MIB = 1 << 20


class Client:
    """A persistent connection to an engine."""

    def __init__(self, lab: Lab) -> None:
        self._connection = UnixConnection(lab.socket("m1"), 120)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *error: object) -> None:
        self._connection.close()

    def __call__(self, method: str, path: str, body: object = None) -> bytes:
        """The body of a successful answer. Raises RuntimeError for any other."""
        data = None if body is None else json.dumps(body)
        headers = {"Content-Type": "application/json"} if data else {}
        self._connection.request(method, f"/v1.44{path}", data, headers)
        answer = self._connection.getresponse()
        content = answer.read()
        if answer.status >= 400:
            raise RuntimeError(f"{method} {path}: {answer.status} {content!r}")
        return content

    def create(self, name: str, *command: str) -> None:
        body = {"Image": "busybox", "Cmd": list(command), "HostConfig": {"NetworkMode": "bridge"}}
        self("POST", f"/containers/create?name={name}", body)

    def cycle(self, name: str) -> None:
        """Create, start, wait, delete."""
        self.create(name, "true")
        self("POST", f"/containers/{name}/start")
        self("POST", f"/containers/{name}/wait")
        self("DELETE", f"/containers/{name}")


def run(*, quick: bool) -> None:
    """Measure, print, keep."""
    scale = 5 if quick else 1
    with contextlib.ExitStack() as stack:
        labs = start_labs(stack, "be")
        metrics: dict[str, Metrics] = {
            "run_ms": turns(labs, 20 // scale, once),
            "run_ms_old": turns(labs, 20 // scale, lambda lab: once(lab, OLD)),
            "exec_ms": exec_time(labs, 20 // scale),
            "sequence_per_s": turns(labs, 3, lambda lab: cycles(lab, 20 // scale, 1)),
            "eight_per_s": turns(labs, 3, lambda lab: cycles(lab, 64 // scale, 8)),
        }
        metrics |= interleaved(labs, 3, lambda lab: logs(lab, lines=1_000_000 // scale))
        metrics |= copies(labs, 200 * MIB // scale)
        metrics |= small_files(labs)
        metrics |= with_containers(labs)
    rows = report(metrics, AIMS)
    show(rows)
    print(f"kept in {keep('engine', {'quick': quick, 'load_after': os.getloadavg()[0], 'figures': rows})}")


def once(lab: Lab, version: str = "") -> float:
    """`docker run --rm busybox true`, in milliseconds."""
    return docker(lab, "run", "--rm", "busybox", "true", version=version) * 1000


def turns(labs: Labs, count: int, measure: Callable[[Lab], float]) -> Metrics:
    """Medians; the engines take turns, and the first turn is not counted."""
    return interleaved(labs, count, lambda lab: {"": measure(lab)})[""]


@contextlib.contextmanager
def _targets(labs: Labs) -> Iterator[None]:
    """A running container `target` on each engine."""
    for lab in labs.values():
        lab.docker("m1", "run", "-d", "--name", "target", "busybox", "sleep", "1d")
    try:
        yield
    finally:
        for lab in labs.values():
            lab.docker("m1", "rm", "-f", "target")


def exec_time(labs: Labs, count: int) -> Metrics:
    """`docker exec C true`, in milliseconds."""
    with _targets(labs):
        return turns(labs, count, lambda lab: docker(lab, "exec", "target", "true") * 1000)


def cycles(lab: Lab, count: int, at_once: int) -> float:
    """Containers created, started, waited for and deleted per second."""

    def some(worker: int) -> None:
        with Client(lab) as client:
            for number in range(count // at_once):
                client.cycle(f"cycle{worker}-{number}")

    began = time.perf_counter()
    with ThreadPoolExecutor(at_once) as threads:
        list(threads.map(some, range(at_once)))
    return count // at_once * at_once / (time.perf_counter() - began)


def logs(lab: Lab, lines: int) -> dict[str, float]:
    """Seconds to write lines of 100 bytes (until the container has ended), and to read them back."""
    with Client(lab) as client:
        client.create("writer", "sh", "-c", f"yes {'x' * 99} | head -n {lines}")
        began = time.perf_counter()
        client("POST", "/containers/writer/start")
        client("POST", "/containers/writer/wait")
        written = time.perf_counter()
        size = len(client("GET", "/containers/writer/logs?stdout=1"))
        read = time.perf_counter()
        if size != lines * 108:
            raise RuntimeError(f"{lab.name}: {size} bytes of logs, not {lines * 108}")
        client("DELETE", "/containers/writer")
    return {"log_write_s": written - began, "log_read_s": read - written}


def copies(labs: Labs, size: int) -> dict[str, Metrics]:
    """Seconds of `docker cp` of one file in and out. The client reads the file itself: to feed it through a pipe from
    this process takes longer than the copy."""
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as scratch, _targets(labs):
        source = Path(scratch, "big")
        source.write_bytes(os.urandom(MIB) * (size // MIB))
        return {
            "copy_in_s": turns(labs, 7, lambda lab: docker(lab, "cp", str(source), "target:/tmp")),
            "copy_out_s": turns(labs, 3, lambda lab: docker(lab, "cp", "target:/tmp/big", "-")),
        }


def small_files(labs: Labs) -> dict[str, Metrics]:
    """Seconds of `docker cp` of a directory of small files into a container and out of it."""
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as scratch:
        source, back = Path(scratch, "many"), Path(scratch, "back")
        for number in range(SMALL_FILES):
            directory = source / str(number % 20)
            directory.mkdir(parents=True, exist_ok=True)
            (directory / f"file{number}").write_bytes(os.urandom(1000 + number))

        def copy_in(lab: Lab) -> float:
            lab.docker("m1", "exec", "target", "rm", "-rf", "/many")
            return docker(lab, "cp", str(source), "target:/many")

        def copy_out(lab: Lab) -> float:
            shutil.rmtree(back, ignore_errors=True)
            return docker(lab, "cp", "target:/many", str(back))

        with _targets(labs):
            return {"files_in_s": turns(labs, 7, copy_in), "files_out_s": turns(labs, 7, copy_out)}


def with_containers(labs: Labs) -> dict[str, Metrics]:
    """The first ping with a hundred containers, and memory while fifty of them run."""
    for lab in labs.values():
        with Client(lab) as client:
            for number in range(MANY):
                client.create(f"many{number}", "sleep", "1d")
    pings = turns(labs, 3, first_ping)
    memory: Metrics = {}
    for engine, lab in labs.items():
        with Client(lab) as client:
            for number in range(RUNNING):
                client("POST", f"/containers/many{number}/start")
        memory[engine] = memory_of(lab) / 1e6
    return {"first_ping_s": pings, "memory_50_mb": memory}


def first_ping(lab: Lab) -> float:
    """Seconds from the engine's start to its first response."""
    lab.stop("m1")
    began = time.perf_counter()
    lab.start("m1")
    return time.perf_counter() - began


def memory_of(lab: Lab, containers: int = RUNNING) -> int:
    """Bytes (PSS) of the engine and its helpers: all processes of the host except process 1 and the containers' own."""

    def settled() -> bool:
        return sum(_command(pid)[:1] == [b"sleep"] for pid in cgroups.processes(lab.name, "m1")) >= containers

    until(settled, timeout_s=20, what=f"{containers} containers to run")
    init = lab.host("m1").init
    total = 0
    for pid in cgroups.processes(lab.name, "m1"):
        if _command(pid)[:1] == [b"sleep"] or (init is not None and pid == init.pid):
            continue
        with contextlib.suppress(OSError):  # a health check has just ended
            rollup = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
            total += sum(int(line.split()[1]) << 10 for line in rollup if line.startswith("Pss:"))
    return total


def _command(pid: int) -> Sequence[bytes]:
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
    return []
