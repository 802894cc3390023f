"""Splunk's HTTP Event Collector: a JSON object for each line, many to a request."""

import errno
import gzip
import json
import os
import ssl
import uuid
from collections.abc import Mapping, Sequence
from functools import partial
from urllib.parse import urlsplit

import aiohttp
import msgspec

from api.errors import InvalidArgument
from base import tlsclient
from base.clock import NS
from worker.engine.logs.drivers.connections import SETTLE_S
from worker.engine.logs.drivers.info import ContainerInfo
from worker.engine.logs.drivers.options import bool_option
from worker.engine.logs.drivers.tlsfiles import load_tls
from worker.engine.logs.entries import LogLine

PATH = "/services/collector/event/1.0"
BATCH = 1000
FORMATS = ("inline", "json", "raw")
LEVELS = range(-1, 10)


class Splunk:
    """The events. Raises InvalidArgument for an unknown format."""

    def __init__(self, options: Mapping[str, str], about: ContainerInfo) -> None:
        self._kind = options.get("splunk-format", "inline")
        if self._kind not in FORMATS:
            raise InvalidArgument(f"unknown format specified {self._kind}, supported formats are inline, json and raw")
        names = ("source", "sourcetype", "index")
        self._ends = {name: text for name in names if (text := options.get(f"splunk-{name}", ""))}
        self._host = about.hostname
        tag = about.tag if options.get("tag", "x") else ""  # an empty one takes the tag away
        self._about = ({"tag": tag} if tag else {}) | ({"attrs": dict(about.extra)} if about.extra else {})
        self._prefix = "".join(f"{part} " for part in (tag, *(f"{k}={v}" for k, v in about.extra.items())) if part)

    def messages(self, line: LogLine) -> list[bytes]:
        text = line.data.removesuffix(b"\n").decode("utf-8", "replace")
        if self._kind == "raw" and not text.strip():
            return []  # the collector refuses such an event, and all others of the request
        event: object = self._prefix + text
        if self._kind != "raw":
            event = {"line": self._read(text), "source": line.stream, **self._about}
        moment = f"{line.time_ns / NS:.6f}"
        return [msgspec.json.encode({"event": event, "time": moment, "host": self._host, **self._ends})]

    def _read(self, text: str) -> object:
        """A line that is JSON stays so, if the user wants it."""
        if self._kind == "json":
            try:
                json.loads(text)
            except ValueError:
                return text
            return msgspec.Raw(text.encode())
        return text


class Collector:
    """The receiver. Every method raises OSError."""

    def __init__(self, options: Mapping[str, str]) -> None:
        """Raises InvalidArgument for impossible options."""
        for name in ("url", "token"):
            if f"splunk-{name}" not in options:
                raise InvalidArgument(f"splunk: splunk-{name} is expected")
        parts = urlsplit(options["splunk-url"])
        if parts.scheme not in ("http", "https") or not parts.netloc or parts.path.strip("/") or parts.query:
            raise InvalidArgument("splunk: expected format scheme://dns_name_or_ip:port for splunk-url")
        self._url = f"{parts.scheme}://{parts.netloc}{PATH}"
        self._headers = {"Authorization": f"Splunk {options['splunk-token']}"}
        if bool_option(options, "splunk-index-acknowledgment"):
            self._headers["X-Splunk-Request-Channel"] = str(uuid.uuid4())
        level = options.get("splunk-gzip-level", "-1")
        if level not in map(str, LEVELS):
            raise InvalidArgument(
                f"not supported level '{level}' for splunk-gzip-level (supported values between -1 and 9)"
            )
        self._level = 6 if level == "-1" else int(level)
        self._gzip = bool_option(options, "splunk-gzip")
        self._authorities = options.get("splunk-capath", "")
        self._verify = not bool_option(options, "splunk-insecureskipverify")
        self._name = options.get("splunk-caname") or None
        self._context: ssl.SSLContext | None = None
        self.checked = bool_option({"splunk-verify-connection": "true", **options}, "splunk-verify-connection")
        """Whether the collector must answer before a container starts."""

    async def check(self) -> None:
        await self._send_request("OPTIONS", b"", "verify connection")

    async def send(self, messages: Sequence[bytes], acks: Sequence[bytes] = ()) -> None:
        """See `connections.Link`."""
        del acks
        for start in range(0, len(messages), BATCH):
            await self._send_request("POST", b"".join(messages[start : start + BATCH]), "send event")

    async def finish(self) -> None:
        """See `connections.Link`."""

    def close(self) -> None:
        """Each request has its own connection."""

    async def _send_request(self, method: str, body: bytes, what: str) -> None:
        headers = dict(self._headers) if body else {}
        if body and self._gzip:
            body, headers["Content-Encoding"] = gzip.compress(body, self._level), "gzip"
        try:
            if self._context is None:
                reading = partial(tlsclient.context_of_files, self._authorities, "", "", verify=self._verify)
                self._context = await load_tls([self._authorities], reading)
            async with (
                aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=SETTLE_S)) as session,
                session.request(
                    method,
                    self._url,
                    data=body or None,
                    headers=headers,
                    ssl=self._context,
                    server_hostname=self._name,
                ) as response,
            ):
                if response.status != 200:
                    response_text = (await response.content.read(1000)).decode(errors="replace")
                    words = f"splunk: failed to {what} - {response.status} {response.reason} - {response_text}"
                    raise OSError(errno.EIO, words)
        except (aiohttp.ClientError, ValueError) as error:
            refused = isinstance(error, aiohttp.ClientConnectorError) and error.errno
            why = f"connect: {os.strerror(refused).lower()}" if refused else error
            raise OSError(errno.EIO, f'{method.capitalize()} "{self._url}": {why}') from None
