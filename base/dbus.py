"""Method calls on D-Bus, for systemd and firewalld. jeepney encodes the messages; it is loaded on first use."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from typing import Any, NamedTuple

SYSTEM_BUS = "/run/dbus/system_bus_socket"
_READ_BYTES = 1 << 16


class Address(NamedTuple):
    """An interface of an object of a service."""

    service: str
    path: str
    interface: str


BUS = Address("org.freedesktop.DBus", "/org/freedesktop/DBus", "org.freedesktop.DBus")


class CallError(Exception):
    """The service answered with an error."""

    def __init__(self, name: str, message: str) -> None:
        super().__init__(message or name)
        self.name = name
        """Such as `org.freedesktop.systemd1.UnitExists`."""


class Connection:
    """Makes one call at a time, and ignores signals. The caller sets the timeout."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        import jeepney

        self._reader, self._writer = reader, writer
        self._parser = jeepney.Parser()
        self._serial = 0

    async def call(self, address: Address, method: str, signature: str = "", *arguments: object) -> tuple[Any, ...]:
        """Returns the values of the response. Never starts a service. A variant is `(signature, value)`.

        Raises:
            CallError: the call failed.
            OSError: the connection is lost.
        """
        import jeepney

        target = jeepney.DBusAddress(address.path, address.service, address.interface)
        request = jeepney.new_method_call(target, method, signature or None, arguments)
        request.header.flags |= jeepney.MessageFlag.no_auto_start
        self._serial += 1
        self._writer.write(request.serialise(self._serial))
        while True:
            while (message := self._parser.get_next_message()) is not None:
                fields = message.header.fields
                if fields.get(jeepney.HeaderFields.reply_serial) != self._serial:
                    continue
                if message.header.message_type == jeepney.MessageType.error:
                    raise CallError(fields[jeepney.HeaderFields.error_name], " ".join(map(str, message.body)))
                return tuple(message.body)
            data = await self._reader.read(_READ_BYTES)
            if not data:
                raise ConnectionResetError("the D-Bus connection was closed")
            self._parser.add_data(data)


@contextlib.asynccontextmanager
async def connect(path: str = SYSTEM_BUS, *, direct: bool = False) -> AsyncIterator[Connection]:
    """`direct`: the socket belongs to a service, not to a bus. Raises OSError and CallError."""
    reader, writer = await asyncio.open_unix_connection(path)
    try:
        # BEGIN must not arrive together with the first message: systemd would not read that message.
        writer.write(f"\0AUTH EXTERNAL {str(os.geteuid()).encode().hex()}\r\nBEGIN\r\n".encode())
        response = await reader.readline()
        if not response:
            raise ConnectionResetError("the D-Bus connection was closed")
        if not response.startswith(b"OK "):
            raise PermissionError(f"D-Bus authentication at {path} failed")
        connection = Connection(reader, writer)
        if not direct:
            await connection.call(BUS, "Hello")
        yield connection
    finally:
        writer.close()
