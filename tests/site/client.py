"""A client outside the swarm that writes numbered rows at a fixed rate, and records the result of each request."""

import contextlib
import itertools
import os
import socket
import ssl
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from tests.site.results import INTERVAL_S, Request

CONNECT_TIMEOUT_S = 2.0
"""Short, because the kernel accepts connections however busy the machine is."""
RESPONSE_TIMEOUT_S = 10.0
THREADS = 100
"""More than can be waiting at once, so that slow requests do not delay later ones."""
HOST = "site.test"


class Client:
    """Sends each row once, on a new connection, from the network namespace `namespace`."""

    def __init__(self, namespace: Path, address: str, *, port: int = 80, first_row: int = 1) -> None:
        self.address = address
        """The node whose published port gets the next request."""
        self.tls: ssl.SSLContext | None = None
        """With it, requests go to port 443."""
        self._namespace, self._port, self._first_row = namespace, port, first_row
        self._requests: list[Future[Request]] = []
        self._stopping = threading.Event()
        # If a thread cannot enter the namespace, the pool runs nothing: no request leaves from the machine's network.
        self._pool = ThreadPoolExecutor(THREADS, "site-request", initializer=self._enter_namespace)
        self._scheduler = threading.Thread(target=self._schedule, name="site-client")

    def start(self) -> None:
        self._scheduler.start()

    def stop(self) -> None:
        """Send no more requests, and wait for those in flight."""
        self._stopping.set()
        self._scheduler.join()
        self._pool.shutdown()

    def completed(self) -> list[Request]:
        """The requests that have a result, in the order of sending."""
        return [request.result() for request in self._requests.copy() if request.done()]

    def _enter_namespace(self) -> None:
        with self._namespace.open() as namespace:
            os.setns(namespace.fileno(), os.CLONE_NEWNET)

    def _schedule(self) -> None:
        rows = itertools.count(self._first_row)
        while not self._stopping.wait(INTERVAL_S):
            self._requests.append(self._pool.submit(_write, self.address, self._port, next(rows), self.tls))


def _write(address: str, port: int, row: int, tls: ssl.SSLContext | None) -> Request:
    sent = time.monotonic()
    try:
        with contextlib.closing(HTTPConnection(HOST)) as connection:
            connection.sock = socket.create_connection((address, 443 if tls else port), CONNECT_TIMEOUT_S)
            connection.sock.settimeout(RESPONSE_TIMEOUT_S)
            if tls:
                connection.sock = tls.wrap_socket(connection.sock, server_hostname=HOST)
            connection.request("POST", f"/rows/{row}")
            response = connection.getresponse()
            body = response.read().decode(errors="replace")
    except (OSError, HTTPException) as error:
        return Request(row, sent, error=type(error).__name__)
    if response.status != 201:
        return Request(row, sent, error=f"HTTP {response.status} ({' '.join(body.split())[:100]})")
    return Request(row, sent, served_by=body)
