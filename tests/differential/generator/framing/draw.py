"""Draws requests, each with a version of the API, a framing and a timing. Pure."""

from dataclasses import dataclass, fields
from random import Random
from typing import Literal

from tests.differential.generator.framing.operations import OPERATIONS, Headers, Operation

FIRST = "1.24"
LENGTH = 8
Timing = Literal["reads all", "hangs up", "looks at once", "repeats"]
"""After the head of the response, the client hangs up, or reads the state; or it sends the request a second time."""
_TIMINGS: tuple[Timing, ...] = ("reads all", "reads all", "hangs up", "looks at once", "repeats")


@dataclass(frozen=True)
class Framing:
    """The defaults are what most clients send."""

    chunk_bytes: int = 0
    """Of a chunked body, which may be empty. 0 is a body with a length."""
    trailers: bool = False
    """Chunks have extensions, and a trailer follows."""
    zero_length: bool = False
    """An empty body has a Content-Length."""
    in_form: int = 0
    """So many parameters are in a form."""
    unescaped: bool = False
    """The query has raw UTF-8."""
    line_feeds: bool = False
    """The lines of the head end without a carriage return."""
    http_1_0: bool = False
    repeated_headers: bool = False
    half_closed: bool = False
    """The client closes its sending side after the request."""
    pipelined_cut: int = 0
    """The request follows another one in the same write, apart from so many bytes at its end."""

    def __str__(self) -> str:
        return " ".join(f"{field.name}={value}" for field in fields(self) if (value := getattr(self, field.name)))


@dataclass(frozen=True)
class Request:
    operation: Operation
    version: str
    parameters: tuple[tuple[str, str], ...]
    headers: Headers
    body: bytes
    framing: Framing
    timing: Timing

    def __str__(self) -> str:
        query = "&".join(f"{name}={value}" for name, value in self.parameters)
        target = f"{self.operation.method} /v{self.version}{self.operation.path}?{query}".rstrip("?")
        headers = "".join(f" [{name}: {value}]" for name, value in self.headers)
        return f"{target}{headers} {self.body or ''!s} ({self.framing}; {self.timing})"


def draw(seed: int, newest: str) -> tuple[Request, ...]:
    """`newest`: the newest version of the API that both engines have."""
    random = Random(seed)
    return tuple(_request(random, newest) for _ in range(LENGTH))


def _request(random: Random, newest: str) -> Request:
    operation = random.choice(OPERATIONS)
    pair = random.sample(sorted(operation.optional), min(len(operation.optional), random.choice((0, 1, 2, 2))))
    values = {**operation.always, **{name: operation.optional[name] for name in pair}}
    parameters = [(name, random.choice(choices)) for name, choices in values.items()]
    random.shuffle(parameters)
    version = random.choice((FIRST, newest)) if operation.since == FIRST else newest
    headers, body = random.choice(operation.headers), random.choice(operation.bodies)
    has_form = operation.method == "POST" and operation.bodies == (b"",) and parameters
    framing = _framing(random, operation, len(parameters) if has_form else 0)
    return Request(operation, version, tuple(parameters), headers, body, framing, random.choice(_TIMINGS))


def _framing(random: Random, operation: Operation, form_max: int) -> Framing:
    def sometimes(share: float = 0.2) -> bool:
        return random.random() < share

    has_body = operation.method in ("POST", "PUT")
    is_chunked = has_body and sometimes(0.35)
    is_large = operation.bodies[0].endswith(b".tar")
    # dockerd takes a half-close for the client's end, and then stops a prune at some point, without an error.
    may_half_close = operation.response not in ("websocket", "upgrade") and not operation.path.endswith("/prune")
    return Framing(
        chunk_bytes=random.choice((4096, 70_000) if is_large else (1, 7, 4096)) if is_chunked else 0,
        trailers=is_chunked and sometimes(),
        zero_length=not is_chunked and sometimes(),
        in_form=random.randint(1, form_max) if form_max and sometimes(0.5) else 0,
        unescaped=sometimes(),
        line_feeds=sometimes(),
        http_1_0=not is_chunked and operation.response != "websocket" and sometimes(),
        repeated_headers=sometimes(0.1),
        half_closed=may_half_close and sometimes(),
        pipelined_cut=random.randint(1, 4) if sometimes() else 0,
    )
