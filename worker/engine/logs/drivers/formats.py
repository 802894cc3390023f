"""The wire formats of remote log drivers: from a log line to the messages for the receiver. Pure.

syslog is RFC 3164 (BSD) or RFC 5424; GELF is version 1.1; fluentd is its forward protocol, message mode, in
MessagePack; journald is the native protocol of the journal's socket. A line longer than 16 KiB comes in parts.
"""

import base64
import gzip
import struct
import zlib
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import msgspec

from base.clock import NS
from base.text import to_one_line
from worker.engine.logs.drivers.info import ContainerInfo
from worker.engine.logs.drivers.options import bool_option, syslog_address, syslog_facility
from worker.engine.logs.entries import LogLine
from worker.engine.logs.jsonfile import PART_BYTES

ERROR, INFO = 3, 6
"""Severities: standard error, standard output."""
GELF_CHUNK_BYTES, GELF_CHUNKS = 1408, 128
_GELF_MAGIC = b"\x1e\x0f"
_msgpack = msgspec.msgpack.Encoder().encode


def _severity_of(line: LogLine) -> int:
    return ERROR if line.stream == "stderr" else INFO


def is_part(line: LogLine) -> bool:
    """Whether the line goes on in the next entry. The last text of a container without a newline is no part."""
    return not line.data.endswith(b"\n") and len(line.data) > PART_BYTES - 4


class Syslog:
    """A message for each line, ended by a newline; empty lines are not sent."""

    def __init__(self, options: Mapping[str, str], about: ContainerInfo) -> None:
        self._facility = syslog_facility(options)
        self._about = about
        self._tag = to_one_line(about.tag)
        self._format = options.get("syslog-format", "")
        self._counted = self._format.startswith("rfc5424") and syslog_address(options)[0] == "tcp+tls"
        """A message begins with its length (RFC 5425)."""

    def messages(self, line: LogLine) -> list[bytes]:
        text = line.data.removesuffix(b"\n")
        if not text:
            return []
        about, moment = self._about, datetime.fromtimestamp(line.time_ns // NS).astimezone()
        priority = f"<{self._facility * 8 + _severity_of(line)}>"
        if self._format.startswith("rfc5424"):
            if self._format == "rfc5424micro":
                moment = moment.replace(microsecond=line.time_ns % NS // 1000)
                stamp = moment.isoformat(timespec="microseconds")
            else:
                stamp = moment.isoformat(timespec="seconds")
            stamp = stamp.replace("+00:00", "Z")
            head = f"{priority}1 {stamp} {about.hostname} {self._tag} {about.pid} {self._tag} - "
        else:
            host = f"{about.hostname} " if self._format == "rfc3164" else ""
            head = f"{priority}{moment:%b} {moment.day:2d} {moment:%H:%M:%S} {host}{self._tag}[{about.pid}]: "
        message = head.encode() + text + b"\n"
        return [b"%d %s" % (len(message), message) if self._counted else message]


class Gelf:
    """A JSON object for each line; over UDP compressed and, for a long line, in chunks; over TCP ended by a zero
    byte."""

    def __init__(self, options: Mapping[str, str], about: ContainerInfo, *, udp: bool) -> None:
        self._udp = udp
        self._kind = options.get("gelf-compression-type", "gzip")
        self._level = int(options.get("gelf-compression-level", "1"))
        self._id = int(about.id[:8] or "0", 16) << 32
        self._sent = 0
        self._host = about.hostname
        self._fields = {
            "_command": " ".join(about.command),
            "_container_id": about.id,
            "_container_name": about.name,
            "_created": about.created,
            "_image_id": about.image_id,
            "_image_name": about.image,
            "_tag": about.tag,
            **{f"_{name}": value for name, value in about.extra.items()},
        }

    def messages(self, line: LogLine) -> list[bytes]:
        text = line.data.removesuffix(b"\n").decode("utf-8", "replace")
        if not text:
            return []
        whole: dict[str, Any] = {
            "version": "1.1",
            "host": self._host,
            "short_message": text,
            "timestamp": line.time_ns // 1_000_000 / 1000,
            "level": _severity_of(line),
            **self._fields,
        }
        message = msgspec.json.encode(whole)
        if not self._udp:
            return [message + b"\0"]
        return self._split_into_chunks(self._compress(message))

    def _compress(self, message: bytes) -> bytes:
        if self._kind == "gzip":
            return gzip.compress(message, self._level, mtime=0)
        return zlib.compress(message, self._level) if self._kind == "zlib" else message

    def _split_into_chunks(self, message: bytes) -> list[bytes]:
        """Nothing for a message too long for the protocol."""
        if len(message) <= GELF_CHUNK_BYTES:
            return [message]
        pieces = [message[at : at + GELF_CHUNK_BYTES] for at in range(0, len(message), GELF_CHUNK_BYTES)]
        if len(pieces) > GELF_CHUNKS:
            return []
        self._sent = self._sent + 1 & 0xFFFFFFFF
        head = _GELF_MAGIC + struct.pack(">Q", self._id | self._sent)
        return [head + bytes((number, len(pieces))) + piece for number, piece in enumerate(pieces)]


class Fluentd:
    """`[tag, time, record, option]` for each line; the option asks for an acknowledgement if the user wants one."""

    def __init__(self, options: Mapping[str, str], about: ContainerInfo) -> None:
        self._about = about
        self._exact = bool_option(options, "fluentd-sub-second-precision")
        self._acknowledged = bool_option(options, "fluentd-request-ack")
        self._parts: dict[str, tuple[str, int]] = {}
        """By stream: the id of the line in progress, and the number of its parts so far."""

    def messages(self, line: LogLine) -> list[bytes]:
        about = self._about
        record = {
            "container_id": about.id,
            "container_name": f"/{about.name}",
            "source": line.stream,
            "log": line.data.removesuffix(b"\n").decode("utf-8", "replace"),
            **about.extra,
            **self._partial_fields(line),
        }
        option = {"chunk": chunk_name(about.id, line.time_ns)} if self._acknowledged else {}
        return [_msgpack([about.tag, self._encode_time(line.time_ns), record, option])]

    def _encode_time(self, time_ns: int) -> int | msgspec.msgpack.Ext:
        if not self._exact:
            return time_ns // NS
        return msgspec.msgpack.Ext(0, struct.pack(">II", time_ns // NS & 0xFFFFFFFF, time_ns % NS))

    def _partial_fields(self, line: LogLine) -> dict[str, str]:
        going_on = is_part(line)
        begun = self._parts.pop(line.stream, None)
        if begun is None and not going_on:
            return {}
        name, number = begun or (f"{self._about.id[:16]}{line.time_ns:016x}", 0)
        if going_on:
            self._parts[line.stream] = (name, number + 1)
        return {
            "partial_message": "true",
            "partial_id": name,
            "partial_ordinal": str(number + 1),
            "partial_last": "false" if going_on else "true",
        }


def chunk_name(container_id: str, time_ns: int) -> str:
    """The receiver's acknowledgement for a line: in base64, by the protocol."""
    return base64.b64encode(bytes.fromhex(container_id[:16]) + struct.pack(">Q", time_ns)).decode()


class Journald:
    """A datagram for each line: `FIELD=value` lines, or with its length in front for a value with newlines."""

    def __init__(self, about: ContainerInfo) -> None:
        self._fields = {
            "CONTAINER_ID": about.id[:12],
            "CONTAINER_ID_FULL": about.id,
            "CONTAINER_NAME": about.name,
            "CONTAINER_TAG": about.tag,
            "IMAGE_NAME": about.image,
            "SYSLOG_IDENTIFIER": about.tag,
            **{_journal_name(name): value for name, value in about.extra.items()},
        }

    def messages(self, line: LogLine) -> list[bytes]:
        fields: dict[str, bytes] = {name: value.encode() for name, value in self._fields.items()}
        fields["PRIORITY"] = str(_severity_of(line)).encode()
        stamp = datetime.fromtimestamp(line.time_ns // NS, UTC)
        fields["SYSLOG_TIMESTAMP"] = f"{stamp:%Y-%m-%dT%H:%M:%S}.{line.time_ns % NS:09d}Z".encode()
        if is_part(line):
            fields["CONTAINER_PARTIAL_MESSAGE"] = b"true"
        fields["MESSAGE"] = line.data.removesuffix(b"\n")
        return [b"".join(_journal_field(name, value) for name, value in fields.items())]


def _journal_name(name: str) -> str:
    """Capitals, digits and underlines, without a leading underline: fields with a leading underline are the journal's
    own."""
    return "".join(char if char.isascii() and char.isalnum() else "_" for char in name.upper()).lstrip("_")


def _journal_field(name: str, value: bytes) -> bytes:
    if b"\n" in value:
        return name.encode() + b"\n" + struct.pack("<Q", len(value)) + value + b"\n"
    return name.encode() + b"=" + value + b"\n"
