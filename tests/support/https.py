"""For tests of the HTTP proxy in a lab: a client outside the swarm, and Pebble as the ACME server."""

import contextlib
import json
import os
import signal
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import NamedTuple

from lab.lab import Lab
from lab.paths import HTTP_TOOLS, run_dir
from manager.httpproxy import x509
from tests.support.waiting import until
from worker.engine.syscalls import netns

OUTSIDE = "registry"
"""The lab host that is no node. Clients and Pebble run there."""


class Response(NamedTuple):
    status: int
    body: str
    location: str
    certificate: bytes


def outside[T](lab: Lab, work: Callable[[], T]) -> T:
    """Run `work` in the network namespace of `OUTSIDE`."""
    return netns.call(Path(f"/proc/{lab.host(OUTSIDE).init.pid}/ns/net"), work)


# duration: one request, which may go to a lost node and is then counted as failed
def connect(address: str, port: int, host: str, roots: str, timeout_s: float = 10) -> HTTPConnection:
    """With TLS if there are `roots`."""
    connection = HTTPConnection(host)
    connection.auto_open = 0
    connection.sock = socket.create_connection((address, port), timeout_s)
    if roots:
        connection.sock = ssl.create_default_context(cadata=roots).wrap_socket(connection.sock, server_hostname=host)
    return connection


def send(connection: HTTPConnection, path: str = "/", method: str = "GET", **headers: str) -> Response:
    certificate = connection.sock.getpeercert(True) if isinstance(connection.sock, ssl.SSLSocket) else b""
    connection.request(method, path, headers=headers)
    with connection.getresponse() as response:
        return Response(response.status, response.read().decode(), response.getheader("Location", ""), certificate)


def get(
    lab: Lab, node: str, host: str, roots: str = "", *, port: int = 0, path: str = "/", **headers: str
) -> Response | None:
    """None if the connection or the handshake fails."""

    def work() -> Response:
        with contextlib.closing(connect(lab.host(node).address, port or (443 if roots else 80), host, roots)) as each:
            return send(each, path, **headers)

    try:
        return outside(lab, work)
    except OSError, HTTPException:
        return None


def wait_served(
    lab: Lab, node: str, host: str, roots: str = "", *, port: int = 0, status: int = 200, unlike: bytes | None = None
) -> Response:
    """`unlike`: wait for another certificate than this one."""

    def expected_response() -> Response | None:
        response = get(lab, node, host, roots, port=port)
        return response if response and response.status == status and response.certificate != unlike else None

    return until(expected_response, what=f"{node} to serve {host}", interval_s=0.1)


def shoald(lab: Lab, *words: str, node: str = "m1") -> str:
    done = lab.run(node, "shoal", *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def labels(host: str, port: int = 80, **more: str) -> list[str]:
    return [f"--label=shoal.http.{name}={value}" for name, value in {"host": host, "port": port, **more}.items()]


@contextlib.contextmanager
def no_failed_request(
    lab: Lab,
    nodes: Sequence[str],
    host: str,
    roots: str,
    *,
    method: str = "POST",
    path: str = "/",
    interval_s: float = 0.05,
) -> Iterator[None]:
    """Sends requests during the block: to each node on a connection that is kept, and on new ones. The default method
    is one that the proxy never repeats."""
    stop, results = threading.Event(), list[object]()

    def client(address: str, keep: bool) -> None:
        while not stop.is_set():
            try:
                with contextlib.closing(connect(address, 443, host, roots, 30)) as connection:
                    while connection.sock is not None and not stop.wait(interval_s):
                        results.append(send(connection, path, method).status)
                        if not keep:
                            break
            except (OSError, HTTPException) as error:
                results.append(f"{address}, keep={keep}: {error!r}")
                stop.wait(0.05)

    def start() -> list[threading.Thread]:
        threads = [threading.Thread(target=client, args=(lab.host(n).address, keep)) for n in nodes for keep in (0, 1)]
        for thread in threads:
            thread.start()  # a thread inherits the namespace
        return threads

    threads = outside(lab, start)
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert set(results) == {200}, [result for result in results if result != 200][:20]


def write_pebble_files(directory: Path, host: str, lifetime_s: int) -> bytes:
    """Its `config.json`, for port 14000 of `host`. Returns the root of its server, which is also in `ca.pem`."""
    ca, key = x509.new_ca("pebble", time.time_ns())
    (directory / "ca.pem").write_bytes(ca)
    (directory / "server.pem").write_bytes(x509.issue(host, ca, key, time.time_ns()).pem)
    settings = {
        "listenAddress": ":14000",
        "managementListenAddress": ":15000",
        "certificate": str(directory / "server.pem"),
        "privateKey": str(directory / "server.pem"),
        "httpPort": 80,
        "tlsPort": 443,
        "certificateValidityPeriod": lifetime_s,
    }
    (directory / "config.json").write_text(json.dumps({"pebble": settings}))
    return ca


class Pebble:
    """Let's Encrypt's ACME server for tests, on `OUTSIDE`. Each start creates new roots and forgets all accounts."""

    def __init__(self, lab: Lab, directory: Path, *, lifetime_s: int = 90 * 86400) -> None:
        """`directory`: for its files, at a path that the lab's hosts share with the machine."""
        self._lab = lab
        self._directory = directory
        self._process: subprocess.Popen[bytes] | None = None
        self._ca = write_pebble_files(directory, OUTSIDE, lifetime_s)
        self.settings = (
            "--acme-directory",
            f"https://{OUTSIDE}:14000/dir",
            "--acme-ca-file",
            str(directory / "ca.pem"),
        )
        """The options of `shoal http set`."""

    def resolve(self, host: str, node: str) -> None:
        """Pebble sends the challenges for `host` to `node`."""
        with (run_dir(self._lab.name) / OUTSIDE / "etc/hosts").open("a") as hosts:
            hosts.write(f"{self._lab.host(node).address} {host}\n")

    def start(self) -> str:
        """Returns the root of the certificates that it issues."""
        options = ("PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0")
        command = ("env", *options, str(HTTP_TOOLS / "pebble"), "-config", str(self._directory / "config.json"))
        with (self._directory / "log").open("ab") as log:
            self._process = subprocess.Popen(
                self._lab.command(OUTSIDE, command),
                env=self._lab.environment(),
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

        def root() -> str | None:
            response = get(self._lab, OUTSIDE, OUTSIDE, self._ca.decode(), port=15000, path="/roots/0")
            return response and response.body

        return until(root, what="Pebble to start")

    def stop(self) -> None:
        if self._process is not None:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
            self._process = None

    def count(self, text: str) -> int:
        """In its log."""
        return (self._directory / "log").read_text().count(text)
