"""Requests the site while a step runs."""

import contextlib
import socket
import ssl
import threading
import time
from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path

SITE_HOST = "shop.test"
INTERVAL_S = 0.2
TIMEOUT_S = 20.0
_PAGE_BYTES = 200


@dataclass(frozen=True)
class Visit:
    addresses: Sequence[str]
    port: int
    pages: Collection[str]
    """The right responses."""
    root_certificate: Path | None = None
    """With it, requests use HTTPS."""


@dataclass(frozen=True)
class Request:
    address: str
    sent_s: float
    """Since the step's start."""
    error: str


def request_page(visit: Visit, address: str) -> str:
    """One attempt, on a new connection. Returns why it has failed, or nothing."""
    try:
        with contextlib.closing(HTTPConnection(SITE_HOST)) as connection:
            connection.sock = socket.create_connection((address, visit.port), TIMEOUT_S)
            if visit.root_certificate is not None:
                tls = ssl.create_default_context(cafile=visit.root_certificate)
                connection.sock = tls.wrap_socket(connection.sock, server_hostname=SITE_HOST)
            connection.request("GET", "/")
            with connection.getresponse() as response:
                page = response.read(_PAGE_BYTES).decode(errors="replace").strip()
    except (OSError, HTTPException) as error:
        return f"{type(error).__name__}: {error}"
    if response.status != 200:
        return f"HTTP {response.status}"
    return "" if page in visit.pages else f"wrong page: {page!r}"


@contextlib.contextmanager
def visiting(visit: Visit, requests: list[Request]) -> Iterator[None]:
    """Adds to `requests` for the length of a block. Each address also gets a request after the block's end."""
    started, ended = time.monotonic(), threading.Event()

    def keep_requesting(address: str) -> None:
        is_last = False
        while not is_last:
            is_last = ended.wait(INTERVAL_S)
            requests.append(Request(address, time.monotonic() - started, request_page(visit, address)))

    with ThreadPoolExecutor(len(visit.addresses)) as pool:
        visitors = [pool.submit(keep_requesting, address) for address in visit.addresses]
        try:
            yield
        finally:
            ended.set()
        for visitor in visitors:
            visitor.result()
