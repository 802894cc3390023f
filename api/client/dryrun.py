"""A dry-run proxy for the daemon's socket: reads are forwarded, changes are recorded and never applied.

So a client like `docker stack deploy` reveals its plan. "Made" objects are among the responses from then on: the client
looks for its secrets and configs before it makes their services.
"""

import contextlib
import json
import re
import socketserver
import threading
from collections.abc import Iterator
from http import HTTPStatus
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any, NamedTuple

from api.client.client import Client

_PATH = re.compile(r"(/v[\d.]+)?/(\w+)(?:/([^/?]+))?(?:/(\w+))?")
_MADE = ("secrets", "configs", "networks", "services")


class Change(NamedTuple):
    """A client's intended change."""

    verb: str
    """`create`, `update` or `remove`."""
    kind: str
    """`services`, ..."""
    ref: str
    """For `create`: the ID that the client was given."""
    body: dict[str, Any]
    version: str = ""
    """The prefix of the request's path, such as `/v1.44`."""


class DryRun:
    """Between a client and a daemon."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.changes: list[Change] = []
        self._lock = threading.Lock()

    @contextlib.contextmanager
    def listen(self, path: Path) -> Iterator[None]:
        """Stand in at `path` for the length of a block."""
        proxy = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                proxy.pass_on(self)

            def do_HEAD(self) -> None:
                proxy.pass_on(self)

            def do_POST(self) -> None:
                proxy.write_down(self)

            def do_DELETE(self) -> None:
                proxy.write_down(self)

            def address_string(self) -> str:
                return "client"

            def log_message(self, *_: object) -> None:
                """The client itself informs its user."""

        with socketserver.ThreadingUnixStreamServer(str(path), Handler) as server:
            server.daemon_threads = True
            thread = threading.Thread(target=server.serve_forever, name="dry-run")
            thread.start()
            try:
                yield
            finally:
                server.shutdown()
                thread.join()

    def pass_on(self, handler: BaseHTTPRequestHandler) -> None:
        """Pass a question on, and add "made" objects to its response."""
        headers = {name: value for name, value in handler.headers.items() if name.lower() != "connection"}
        try:
            with contextlib.closing(self._client.connect(self._client.timeout_s)) as connection:
                connection.request(handler.command, handler.path, headers=headers)
                with connection.getresponse() as response:
                    body = response.read()
        except (OSError, HTTPException) as error:
            message = f"cannot reach the daemon at {self._client.target.name}: {error}"
            _reply(handler, HTTPStatus.BAD_GATEWAY, {"message": message})
            return
        match = _PATH.match(handler.path)
        if response.status == HTTPStatus.OK and match and match[2] in _MADE and not match[3]:
            body = json.dumps([*json.loads(body), *self._list_created(match[2])]).encode()
        handler.send_response(response.status)
        for name, value in response.getheaders():
            if name.lower() not in ("content-length", "transfer-encoding", "connection", "date", "server"):
                handler.send_header(name, value)
        handler.send_header("Content-Length", str(len(body)))
        handler.end_headers()
        if handler.command != "HEAD":
            handler.wfile.write(body)

    def write_down(self, handler: BaseHTTPRequestHandler) -> None:
        """Write a change down without making it. The response is the response to a real change."""
        text = handler.rfile.read(int(handler.headers.get("Content-Length") or 0))
        match = _PATH.match(handler.path)
        if match is None or match[2] not in _MADE:
            _reply(
                handler,
                HTTPStatus.NOT_IMPLEMENTED,
                {"message": f"{handler.path} is not supported in a dry run"},
            )
            return
        verb = "remove" if handler.command == "DELETE" else "create" if match[3] == "create" else "update"
        with self._lock:
            number = len(self.changes) + 1
            ref = f"new{number}" if verb == "create" else match[3] or ""
            self.changes.append(Change(verb, match[2], ref, json.loads(text) if text else {}, match[1] or ""))
        if verb == "create":
            _reply(handler, HTTPStatus.CREATED, {"ID": f"new{number}", "Id": f"new{number}", "Warning": ""})
        else:
            _reply(handler, HTTPStatus.OK, {"Warnings": None})

    def _list_created(self, kind: str) -> list[dict[str, Any]]:
        """ "Made" objects in the form of a list's items."""
        stamp = "1970-01-01T00:00:00Z"
        return [
            {"ID": f"new{number}", "Id": f"new{number}", "Name": change.body.get("Name", ""), "Version": {"Index": 1},
             "CreatedAt": stamp, "UpdatedAt": stamp, "Created": stamp, "Labels": change.body.get("Labels"),
             "Scope": "swarm", "Spec": {key: value for key, value in change.body.items() if key != "Data"}}
            for number, change in enumerate(self.changes, start=1)
            if (change.verb, change.kind) == ("create", kind)
        ]  # fmt: skip


def _reply(handler: BaseHTTPRequestHandler, status: HTTPStatus, value: dict[str, Any]) -> None:
    body = json.dumps(value).encode()
    handler.send_response(status)
    handler.send_header("Content-Type", "application/json")
    handler.send_header("Content-Length", str(len(body)))
    handler.end_headers()
    handler.wfile.write(body)
