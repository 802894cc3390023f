"""A connection to HAProxy's runtime API, and the formats of its responses."""

import asyncio
import csv
import os
import re
from collections.abc import Container
from ipaddress import IPv4Address, IPv6Address
from operator import itemgetter
from pathlib import Path
from typing import NamedTuple

from api.errors import Internal
from api.types.usage import HeldRequests
from base.starvation import Silence
from worker.engine.networks.httpproxy import config, pages, secondtry, taskerrors, waiting
from worker.engine.networks.httpproxy.traffic import Outcomes, Responses

RESPONSE_S = 10.0
RESPONSE_BYTES = 64 << 20
_PROMPT = b"\n> "
_INNER_BACKENDS = (config.ONCE, secondtry.NAME)
_MAINTENANCE = 0x01
"""In a server's `srv_admin_state`."""
_STREAM = re.compile(
    r"^(?P<address>\w+): proto=\S+ src=(?P<client>\S+) fe=\S+ be=(?P<backend>\S+) .*? epoch=(?P<epoch>\w+) "
    r"age=(?P<age>\S+) .*? rq\[f=(?P<request>\w+)h.*? rp\[\S*?an=(?P<response>\w+)h"
    # The time until `timeout server` expires is `rx` in version 2.6, and the second `rex` in 3.0. It is empty while the
    # proxy does not read from the task, because the client is slow.
    r"(?:,rx=(?P<rx>\w*))?.*? scf=\[\d+,(?P<front>\w+)h\S* scb=\[(?:\S*?rex=(?P<rex>\w*))?",
    re.MULTILINE,
)
_MINUTES_AND_SECONDS = re.compile(r"(?:(\d+)m)?(?:(\d+)s)?")
SILENT_MIN_S = 2
"""Shorter pauses within a response are ordinary."""
# The manual does not describe these flags of `show sess`, so the tests check them with each supported version.
_AWAITS_RESPONSE = 0x400000
"""AN_RES_WAIT_HTTP"""
_REQUEST_ENDED, _CLOSED = 0x8000000, 0x20
"""CF_EOI and CF_SHUTR of version 2.6."""
_FRONT_INPUT_ENDED = 0x2
"""SC_FL_EOI of version 3.0."""


class Counters(NamedTuple):
    """Of a backend."""

    requests: int
    errors: int
    """Responses with a status of 500 or above."""
    answered: int
    """The other responses."""
    unconnected: int
    """Requests for which no task accepted a connection."""
    forwarded: int = 0
    """Requests that were passed to its present servers."""
    begun: int = 0
    """Responses that these servers have begun. The counts above include a response only when it has ended."""
    open: int = 0
    outcomes: Outcomes = Outcomes({}, 0, 0, 0)


class _Stat(NamedTuple):
    """Columns of `show stat`, by their names."""

    stot: int = 0
    scur: int = 0
    econ: int = 0
    eresp: int = 0
    cli_abrt: int = 0
    rtime_max: int = 0
    hrsp_1xx: int = 0
    hrsp_2xx: int = 0
    hrsp_3xx: int = 0
    hrsp_4xx: int = 0
    hrsp_5xx: int = 0

    @property
    def below_500(self) -> int:
        return self.hrsp_1xx + self.hrsp_2xx + self.hrsp_3xx + self.hrsp_4xx


class Stream(NamedTuple):
    """An open request."""

    id: str
    backend: str
    client: str
    """`ADDRESS:PORT`, or `unix:N` behind the frontend `once`."""
    is_new: bool
    is_closed: bool
    """By a client of HTTP/2."""
    is_arriving: bool
    address: str = ""
    silent_s: int = 0
    """If its response has begun: for how long the proxy has waited for more of it."""


class HealthChecks(NamedTuple):
    """The recent requests for the health path."""

    counts: dict[str, int]
    """By the address of each client."""
    floating: set[IPv4Address | IPv6Address]
    """The addresses that, as a client on this host has said, move to another node when the check fails."""


class RuntimeApi:
    """One command at a time. Methods raise OSError when the process is gone or does not respond."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, pid: int) -> None:
        self._pid = pid
        self._reader = reader
        self._writer = writer

    @classmethod
    async def connect(cls, directory: Path, pid: int) -> RuntimeApi:
        # Through a descriptor, because the path of a unix socket is limited to 107 bytes.
        descriptor = os.open(directory, os.O_PATH | os.O_CLOEXEC)
        try:
            path = f"/proc/self/fd/{descriptor}/{config.ADMIN_SOCKET}"
            async with asyncio.timeout(RESPONSE_S):
                api = cls(*await asyncio.open_unix_connection(path, limit=RESPONSE_BYTES), pid)
        finally:
            os.close(descriptor)
        try:
            await api.request("prompt")
        except BaseException:
            api.close()
            raise
        return api

    def close(self) -> None:
        self._writer.close()

    async def request(self, command: str, payload: str = "") -> str:
        """The command's output. `payload` must not contain an empty line."""
        if self._writer.is_closing():
            raise ConnectionResetError("the connection to HAProxy is closed")
        self._writer.write((f"{command} <<\n{payload.strip()}\n\n" if payload else f"{command}\n").encode())
        try:
            response = await self._read_response()
        except BaseException as error:
            self.close()  # a late response would be taken for that of the next command
            if isinstance(error, asyncio.IncompleteReadError):
                raise ConnectionResetError("HAProxy has closed the connection") from None
            raise
        return response.removesuffix(_PROMPT).decode(errors="replace").lstrip("+ \n").strip()

    async def _read_response(self) -> bytes:
        silence: Silence | None = None
        while True:
            try:
                async with asyncio.timeout(RESPONSE_S / 2):
                    return await self._reader.readuntil(_PROMPT)
            except TimeoutError:
                if silence is None:
                    silence = Silence(self._pid)
                elif not silence.is_starvation():
                    raise

    async def change(self, command: str, success: str = "", payload: str = "") -> None:
        """Raises Internal unless the output contains `success`; without `success`, unless it is empty."""
        output = await self.request(command, payload)
        if success not in output if success else output:
            raise Internal(f"HAProxy refused `{command}`: {output}")

    async def description(self) -> str:
        lines = (line.partition(": ") for line in (await self.request("show info")).splitlines())
        return next((value for name, _, value in lines if name == "description"), "")

    async def routes(self) -> dict[str, str]:
        rows = (line.split() for line in (await self.request(f"show map {config.ROUTES}")).splitlines())
        return {row[1]: row[2] for row in rows if len(row) == 3}

    async def servers(self) -> dict[tuple[str, str], bool]:
        """Whether each server is enabled, by backend and name."""
        rows = (line.split() for line in (await self.request("show servers state")).splitlines())
        tasks = (row for row in rows if len(row) > 6 and row[0] != "#" and row[1] not in _INNER_BACKENDS)
        return {(row[1], row[3]): not int(row[6]) & _MAINTENANCE for row in tasks if row[3] not in waiting.SERVERS}

    async def certificates(self) -> set[str] | None:
        """None if the process does not listen for TLS."""
        lines = (await self.request(f"show ssl crt-list {config.CERTIFICATES}")).splitlines()
        if not lines or not lines[0].startswith("#"):
            return None
        return {Path(line.split()[0]).stem for line in lines if line.startswith(config.CERTIFICATE_DIRECTORY + "/")}

    async def health_checks(self) -> HealthChecks:
        checks = HealthChecks({}, set())
        table = await self.request("show table web")
        for key, is_floating, count in re.findall(r"key=(\S+) .*gpt0=(\d+) .*http_req_cnt=(\d+)", table):
            if is_floating == "1":
                address = IPv6Address(key)
                checks.floating.add(address.ipv4_mapped or address)
            else:
                checks.counts[key] = int(count)
        return checks

    async def counters(self, backends: Container[str] | None = None) -> dict[str, Counters]:
        """Of these backends, or of all. A process has over a hundred spare ones."""
        header, *rows = (await self.request("show stat -1 6 -1")).removeprefix("# ").split("\n")
        wanted = [row for row in rows if backends is None or row.partition(",")[0] in backends]
        return _parse_counters([header, *wanted]) if wanted else {}

    async def second_tries(self) -> dict[str, int]:
        """How many each backend has had. Empty for a process of release 0.6.0, which lacks the table."""
        return await self._read_request_counts(secondtry.NAME)

    async def task_errors(self) -> dict[str, int]:
        """By server name."""
        return await self._read_request_counts(taskerrors.TABLE)

    async def _read_request_counts(self, name: str) -> dict[str, int]:
        table = await self.request(f"show table {name}")
        return {key: int(count) for key, count in re.findall(r"key=(\S+) .*http_req_cnt=(\d+)", table)}

    async def held_requests(self) -> dict[str, HeldRequests]:
        """By service ID."""
        return waiting.parse_counts(await self.request(waiting.COMMAND))

    async def forget_maximums(self) -> None:
        """Totals stay."""
        await self.change("clear counters")

    async def streams(self) -> tuple[list[Stream], set[str]]:
        """Those that wait for the start or the rest of their response, and the ids of the others."""
        return await asyncio.to_thread(_parse_streams, await self.request("show sess"))

    async def is_page(self, stream: Stream) -> bool:
        """Whether the response is meant to end. False if the stream has ended."""
        return pages.is_page(await self.request(f"show sess {stream.address}"))


def _parse_streams(listing: str) -> tuple[list[Stream], set[str]]:
    """Slow with tens of thousands of WebSockets."""
    streams, begun = [], set()
    for stream in _STREAM.finditer(listing):
        request, response, front = (int(flags, 16) for flags in stream.group("request", "response", "front"))
        # An address is used again at once, but the epoch grows with each listing.
        identity, is_new = stream["address"] + stream["epoch"], stream["age"] in ("0s", "1s")
        has_begun = not response & _AWAITS_RESPONSE
        silent_s = _parse_silence(stream["rx"] or stream["rex"] or "") if has_begun else 0
        is_arriving = not (request & _REQUEST_ENDED or front & _FRONT_INPUT_ENDED)
        # A task may send its headers first, and then wait for the rest of an upload.
        if has_begun and (silent_s < SILENT_MIN_S or is_arriving):
            begun.add(identity)
            continue
        streams.append(
            Stream(
                id=identity,
                backend=stream["backend"],
                client=stream["client"],
                is_new=is_new,
                is_closed=bool(request & _CLOSED),
                is_arriving=is_arriving,
                address=stream["address"],
                silent_s=silent_s,
            )
        )
    return streams, begun


def _parse_silence(time_left: str) -> int:
    """Returns for how many seconds the task has sent nothing. A WebSocket's longer timeout mostly gives less than 0."""
    match = _MINUTES_AND_SECONDS.fullmatch(time_left)
    if not time_left or match is None:
        return 0
    minutes, seconds = match.groups("0")
    return config.SERVER_TIMEOUT_S - 60 * int(minutes) - int(seconds)


def _parse_counters(lines: list[str]) -> dict[str, Counters]:
    """An idle node does this more than anything else, so only the needed ones of about 200 columns are converted."""
    header, *rows = csv.reader(lines)
    pick = itemgetter(*map(header.index, ("pxname", "svname", *_Stat._fields)))
    by_backend: dict[str, dict[str, _Stat]] = {}
    for backend, server, *numbers in map(pick, rows):
        if backend not in _INNER_BACKENDS and server != waiting.RETRY:
            by_backend.setdefault(backend, {})[server] = _Stat._make([int(number or 0) for number in numbers])
    return {name: _sum_counters(servers.pop("BACKEND", _Stat()), servers) for name, servers in by_backend.items()}


def _sum_counters(backend: _Stat, servers: dict[str, _Stat]) -> Counters:
    forwarded = sum(server.stot for server in servers.values())
    return Counters(
        requests=backend.stot,
        errors=backend.hrsp_5xx,
        answered=backend.below_500 - backend.hrsp_1xx,
        unconnected=backend.econ,
        forwarded=forwarded,
        begun=sum(server.below_500 + server.hrsp_5xx for server in servers.values()),
        open=backend.scur,
        outcomes=Outcomes(
            by_server={name: Responses(server.below_500, server.hrsp_5xx) for name, server in servers.items()},
            errors=backend.hrsp_5xx,
            broken=backend.econ + backend.eresp,
            slowest_s=backend.rtime_max / 1000,
            forwarded=forwarded,
            open=backend.scur,
            aborted=backend.cli_abrt + backend.eresp,
        ),
    )
