"""The protocol between the daemon and the proxy: lines of JSON over a unix socket, some with a descriptor. Standard
library only.

The daemon sends lines, and the proxy answers each line in order. A line has at most one descriptor. After a response
with `error`, the proxy closes the connection. The proxy may be older or newer than the daemon, so `hello`, `lend`,
`drop` and `retire` must keep their meaning. `port` is the number of a listening socket: the port itself for a socket on
all IPv4 addresses (`listenaddresses.listener_number`).

| line | the relay |
|---|---|
| `{"do": "hello"}` | answers with its `version`, `retired`, and `ports` (of its listening sockets) |
| `{"do": "lend", "port": 8080}` | answers with a duplicate of the listening socket |
| `{"do": "enter"}` and a network namespace | makes connections to tasks from this namespace |
| `{"do": "serve", "port": 8080, "entry": […]}`, with the listening socket if the relay has none | answers `changed` |
| `{"do": "drop", "port": 8080, "linger": true}` | accepts no new connections on the port (with `linger`: after a
    moment) |
| `{"do": "retire"}` | drops all ports at once, and ends with its last connection |
"""

import json
import os
import socket
from typing import Any

READ_BYTES = 64 * 1024
MAX_LINE = 4 * 1024 * 1024
"""A port with 200,000 tasks."""

Message = dict[str, Any]


class Channel:
    """One end of the connection. Blocking if its socket is blocking."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection
        self._text = bytearray()
        self._descriptors: list[int] = []

    def send(self, message: Message, descriptor: int | None = None) -> None:
        """Raises OSError; this includes BlockingIOError when the peer does not read."""
        whole = message if descriptor is None else message | {"fd": True}
        line = json.dumps(whole, separators=(",", ":")).encode() + b"\n"
        sent = socket.send_fds(self.socket, [line], [] if descriptor is None else [descriptor])
        if sent < len(line):
            self.socket.sendall(memoryview(line)[sent:])

    def read(self) -> list[tuple[Message, int | None]]:
        """The next complete lines, each with its descriptor. The caller must close the descriptors.

        Raises OSError, ConnectionError when the peer has closed the connection, and ValueError for invalid lines.
        """
        data, descriptors, _, _ = socket.recv_fds(self.socket, READ_BYTES, 1)
        for each in descriptors:  # programs that the daemon starts later would keep the port in use
            os.set_inheritable(each, False)
        self._descriptors += descriptors
        if not data:
            raise ConnectionResetError("the other side hung up")
        self._text += data
        if b"\n" not in data:
            if len(self._text) > MAX_LINE:
                raise ValueError("a line without end")
            return []
        *lines, rest = bytes(self._text).split(b"\n")
        self._text = bytearray(rest)
        return [self._decode(line) for line in lines]

    def _decode(self, line: bytes) -> tuple[Message, int | None]:
        message = json.loads(line)
        if not isinstance(message, dict):
            raise ValueError("invalid message")
        if not message.get("fd"):
            return message, None
        if not self._descriptors:
            raise ValueError("a descriptor did not arrive")
        # a descriptor arrives with the first byte of its line, so both are in the same order
        return message, self._descriptors.pop(0)

    def close(self) -> None:
        """Close the connection and all descriptors that were not read."""
        for descriptor in self._descriptors:
            os.close(descriptor)
        self._descriptors.clear()
        self.socket.close()
