"""Observes tasks by their HTTP responses and systems by the kernel's accounting, without asking an orchestrator."""

import contextlib
import http.client
import os
import signal
import socket
import ssl
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks.peers.system import NODES, PORT, PUBLISHED_PORT, TIMEOUT_S, WORKERS
from lab import cgroups
from lab.lab import Lab
from lab.paths import LabError
from lab.wait import until

PUBLISHED_TIMEOUT_S = 1.0


def network_of(lab: Lab, host: str) -> str:
    """The path of a host's network namespace."""
    return f"/proc/{_init(lab, host)}/ns/net"


def get(
    namespace: str,
    address: str,
    port: int,
    path: str = "/",
    *,
    host: str = "",
    tls: ssl.SSLContext | None = None,
    timeout_s: float = 5.0,
) -> str | None:
    """The body of a successful response to a GET from this network namespace, or None."""
    try:
        with _socket_in(namespace) as link, contextlib.closing(http.client.HTTPConnection(address, port)) as client:
            link.settimeout(timeout_s)
            link.connect((address, port))
            client.sock = tls.wrap_socket(link, server_hostname=address) if tls else link
            client.request("GET", path, headers={"Host": host} if host else {})
            response = client.getresponse()
            return response.read().decode() if response.status == 200 else None
    except OSError, http.client.HTTPException:
        return None


class Observer:
    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._outside = network_of(lab, "switch")
        self._addresses = [lab.host(worker).address for worker in WORKERS]
        self._procs = [f"/proc/{_init(lab, worker)}/root/proc" for worker in WORKERS]
        self._responses: dict[str, str] = {}
        self._unrelated: set[str] = set()

    def wait_published(self, *, other_than: str | None = None) -> tuple[str, float]:
        """The first new response on the published port of any worker, and its time by `time.monotonic`.

        The client is outside the cluster. Its requests overlap, so that one that hangs does not delay the next.
        """
        responses: list[tuple[str, float]] = []

        def request(address: str) -> None:
            response = get(self._outside, address, PUBLISHED_PORT, timeout_s=PUBLISHED_TIMEOUT_S)
            if response and response != other_than:
                responses.append((response, time.monotonic()))

        def look() -> bool:
            for address in self._addresses:
                pool.submit(request, address)
            return bool(responses)

        with ThreadPoolExecutor(max_workers=64) as pool:
            until(look, timeout_s=TIMEOUT_S, what="a response on the published port")
        return responses[0]

    def serving(self) -> Counter[str]:
        """For each release, the number of tasks that have responded and whose server still runs.

        A load balancer would hide single tasks, so each new httpd gets a request in its own network namespace.
        """
        present = {f"{proc}/{pid}" for proc in self._procs for pid in os.listdir(proc) if pid.isdigit()}
        self._unrelated &= present
        self._responses = {process: text for process, text in self._responses.items() if process in present}
        for process in present - self._unrelated - self._responses.keys():
            command = _command_line(process)
            if command.startswith(b"httpd\0"):
                if response := get(f"{process}/ns/net", "127.0.0.1", PORT):
                    self._responses[process] = response
            elif command and b"httpd" not in command:  # a server begins as a fork of the shell, whose script names it
                self._unrelated.add(process)
        return Counter(response.split()[0] for response in set(self._responses.values()))

    def crash(self) -> None:
        """SIGKILL for the main process of the only task."""
        shells = [
            pid for pid in self._processes() if _is_workload(pid) and b"httpd -f" in _command_line(f"/proc/{pid}")
        ]
        if len(shells) != 1:
            raise LabError(f"expected one task, found {len(shells)}")
        os.kill(shells[0], signal.SIGKILL)

    def memory_mb(self) -> dict[str, float]:
        """PSS by process name, of everything on the nodes but the containers' and the lab's own processes."""
        found: dict[str, float] = {}
        for node in NODES:
            for name, rollup in self._system_files(node, "smaps_rollup"):
                found[name] = found.get(name, 0) + pss_mb(rollup)
        return found

    def host_memory_mb(self, node: str) -> float:
        """Of the same processes on one node, as if it were a separate machine."""
        return separate_mb(smaps for _, smaps in self._system_files(node, "smaps"))

    def cpu_percent(self, seconds: float) -> float:
        """Of one core, for everything on the nodes during the next `seconds`. Tasks without requests use none."""
        began, used = time.monotonic(), self._cpu_s()
        time.sleep(seconds)
        return 100 * (self._cpu_s() - used) / (time.monotonic() - began)

    def _cpu_s(self) -> float:
        return sum(cgroups.processor_s(self._lab.name, node) for node in NODES)

    def _system_files(self, node: str, file: str) -> Iterator[tuple[str, str]]:
        """The name and a file in /proc of each of the orchestrator's processes."""
        for pid in set(cgroups.processes(self._lab.name, node)) - {_init(self._lab, node)}:
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                name = Path(f"/proc/{pid}/comm").read_text().strip()
                if name not in ("unshare", "nsenter") and not _is_workload(pid):
                    yield name, Path(f"/proc/{pid}/{file}").read_text()

    def _processes(self) -> set[int]:
        return {pid for node in NODES for pid in cgroups.processes(self._lab.name, node)}


def pss_mb(rollup: str) -> float:
    """The proportional set size in the text of a smaps_rollup file."""
    return sum(int(line.split()[1]) for line in rollup.splitlines() if line.startswith("Pss:")) * 1024 / 1e6


def separate_mb(smaps_files: Iterable[str]) -> float:
    """The anonymous pages of these processes, and each mapped part of a file once, at its largest resident size.

    PSS would divide a program's pages among all hosts of the lab.
    """
    anonymous_kb = 0
    files_kb: dict[tuple[str, ...], int] = {}
    for smaps in smaps_files:
        for words in map(str.split, smaps.splitlines()):
            if not words[0].endswith(":"):
                part = tuple(words[2:5])  # offset, device and inode
            elif words[0] == "Rss:":
                resident_kb = int(words[1])
            elif words[0] == "Anonymous:":
                anonymous_kb += int(words[1])
                files_kb[part] = max(files_kb.get(part, 0), resident_kb - int(words[1]))
    return (anonymous_kb + sum(files_kb.values())) * 1024 / 1e6


def _is_workload(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/exe").readlink().name == "busybox"
    except OSError:
        return False


def _command_line(process: str) -> bytes:
    try:
        with open(f"{process}/cmdline", "rb", buffering=0) as file:
            return file.read(4096)
    except OSError:
        return b""


def _init(lab: Lab, host: str) -> int:
    init = lab.host(host).init
    assert init is not None
    return init.pid


def _socket_in(namespace: str) -> socket.socket:
    with _entered(namespace):
        return socket.socket()


@contextlib.contextmanager
def _entered(namespace: str) -> Iterator[None]:
    """Move this thread to a network namespace for the block."""
    with open("/proc/thread-self/ns/net", "rb") as own, open(namespace, "rb") as other:
        try:
            _set_namespace(other.fileno())
            yield
        finally:
            _set_namespace(own.fileno())


def _set_namespace(descriptor: int) -> None:
    os.setns(descriptor, os.CLONE_NEWNET)
