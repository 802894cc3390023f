"""A little log driver, as a program of its own, over the documented socket protocol.

`python -m tests.log_plugin SOCKET ROOT [PIPES]` serves until it is killed. Every call is a line of ROOT/calls.log, and
every log entry a line of ROOT/lines.log: container, stream, `+` for a part of a line, text. The option `refuse` is an
error. PIPES is the directory that /run/docker/logging stands for.
"""

import json
import os
import signal
import socketserver
import struct
import sys
import threading
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any, BinaryIO

PIPES = "/run/docker/logging"


class Handler(BaseHTTPRequestHandler):
    root: Path
    pipes = Path(PIPES)

    def do_POST(self) -> None:
        raw = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        method, body = self.path.removeprefix("/"), json.loads(raw) if raw else {}
        name = body.get("Info", {}).get("ContainerName", "")
        with (self.root / "calls.log").open("a") as calls:
            calls.write(f"{method} {name}\n")
        data = json.dumps(self._answer(method, body, name)).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def address_string(self) -> str:
        return "unix"

    def log_message(self, format: str, *args: object) -> None:
        del format, args

    def _answer(self, method: str, body: dict[str, Any], name: str) -> dict[str, Any]:
        if method == "Plugin.Activate":
            return {"Implements": ["LogDriver"]}
        if method == "LogDriver.StartLogging":
            if "refuse" in body["Info"]["Config"]:
                return {"Err": "refuse is no option of mine"}
            # As many plugins do: the response waits until the pipe has a writer.
            pipe = (self.pipes / Path(body["File"]).name).open("rb")
            threading.Thread(target=self._read, args=(pipe, name), daemon=True).start()
        return {"Err": ""}

    def _read(self, pipe: BinaryIO, name: str) -> None:
        while length := pipe.read(4):
            found = fields(pipe.read(struct.unpack(">I", length)[0]))
            part = "+" if found.get(4) else ""
            with (self.root / "lines.log").open("a") as lines:
                lines.write(f"{name} {found[1].decode()} {part}{found.get(3, b'').decode()}\n")


def fields(data: bytes) -> dict[int, Any]:
    """The fields of a protobuf message: numbers and bytes."""
    found: dict[int, Any] = {}
    at = 0

    def varint() -> int:
        nonlocal at
        value = shift = 0
        while True:
            at += 1
            value |= (data[at - 1] & 0x7F) << shift
            shift += 7
            if data[at - 1] < 0x80:
                return value

    while at < len(data):
        key = varint()
        number = varint()
        if key & 7 == 2:
            found[key >> 3], at = data[at : at + number], at + number
        else:
            found[key >> 3] = number
    return found


class Server(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # the first process of a container ignores it otherwise
    socket, Handler.root = sys.argv[1], Path(sys.argv[2])
    if len(sys.argv) > 3:
        Handler.pipes = Path(sys.argv[3])
    Handler.root.mkdir(parents=True, exist_ok=True)
    if os.path.exists(socket):
        os.unlink(socket)
    with Server(socket, Handler) as server:
        server.serve_forever()


if __name__ == "__main__":
    main()
