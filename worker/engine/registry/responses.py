"""Registry responses: bodies, URLs, and errors in Docker's wording."""

import os
import re
import ssl
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Any

import aiohttp
import msgspec
from yarl import URL

from api.errors import NotFound, ShoalError, Unauthorized, Upstream
from api.types.auth import LIMIT_REACHED
from base.http.urls import exact_url
from base.text import parse_whole_number
from worker.engine.files import limits
from worker.engine.images.reference import Reference
from worker.engine.registry.decoding import decode_json

_LIMIT_REMEDY = (
    f"{LIMIT_REACHED}: try again later, log in with docker login (for services, add --with-registry-auth), or set "
    "registry-mirrors in daemon.json"
)
_NONE_REMAINING = re.compile(r"0;w=(\d{1,9})")
"""Docker Hub's `RateLimit-Remaining` at the limit, with the limit's period in seconds."""
_HUB_PERIOD_S = 6 * 3600
_EXCERPT_CHARACTERS = 200


class RegistryError(Upstream):
    """An unsuccessful response of a registry; `explain` has the words for users."""

    def __init__(self, status: int, code: str, message: str, wait_s: float = 0) -> None:
        """`wait_s`: how long the registry asks its clients to wait."""
        super().__init__(f"{code}: {message}" if code else message)
        self.status = status
        self.wait_s = wait_s


def address_of(text: str) -> URL:
    """An address from a registry's response. Raises Upstream for a malformed address."""
    try:
        return exact_url(text)
    except ValueError as error:
        raise Upstream(f"registry names an address that is none: {text!r}") from error


def describe_connection_error(error: aiohttp.ClientConnectorError) -> str:
    """The reason of a failed connection, in familiar words."""
    if isinstance(error, aiohttp.ClientConnectorDNSError):
        return f"dial tcp: lookup {error.host}: no such host"
    if isinstance(error.os_error, ssl.SSLError):
        plain = error.os_error.reason == "WRONG_VERSION_NUMBER"
        return "http: server gave HTTP response to HTTPS client" if plain else f"tls: {error.os_error}"
    if error.os_error.errno is None:
        return str(error)
    return f"dial tcp {error.host}:{error.port}: connect: {os.strerror(error.os_error.errno).lower()}"


async def small_body(response: aiohttp.ClientResponse, size_max: int, what: str) -> bytes:
    """The whole body. Raises Upstream beyond `size_max` bytes."""
    raw = bytearray()
    async for chunk in response.content.iter_chunked(limits.CHUNK):
        raw += chunk
        if len(raw) > size_max:
            raise Upstream(f"{what} is larger than {size_max} bytes")
    return bytes(raw)


async def error_of(response: aiohttp.ClientResponse, *, may_quote: bool = False) -> RegistryError:
    """The registry's own words, as Docker prints them: `manifest unknown: manifest unknown`.

    `may_quote`: also show the start of a body that is not in a registry's format.
    """
    wait_s = wait_of(response.headers.get("Retry-After", ""), datetime.now(UTC))
    code, message = await _read_reason(response, may_quote=may_quote)
    if response.status == 429:
        # Unlike a limit for bursts, one for hours is not worth another attempt.
        if exhausted := _NONE_REMAINING.fullmatch(response.headers.get("RateLimit-Remaining", "")):
            wait_s = wait_s or int(exhausted[1])
        elif "pull rate limit" in message:
            wait_s = wait_s or _HUB_PERIOD_S
        message = f"{message.rstrip('.')}. {_LIMIT_REMEDY}"
    return RegistryError(response.status, code, message, wait_s)


async def _read_reason(response: aiohttp.ClientResponse, *, may_quote: bool) -> tuple[str, str]:
    """The code and the message of an error."""
    raw = b""
    try:
        raw = await response.content.read(64 * 1024)
        body = decode_json(raw, dict[str, Any])
        if "errors" not in body and isinstance(body.get("details"), str):  # Docker Hub's token service
            return "", body["details"]
        first = body["errors"][0]
        return str(first.get("code", "")).lower().replace("_", " "), str(first.get("message", ""))
    except aiohttp.ClientError, msgspec.DecodeError, LookupError, TypeError, AttributeError:
        message = f"received unexpected HTTP status: {response.status}"
        if may_quote and (excerpt := _make_excerpt(raw)):
            message += f': "{excerpt}"'
        return "", message


def _make_excerpt(body: bytes) -> str:
    """The start of a body as one line, without characters that a terminal would act on."""
    line = " ".join(body.decode(errors="replace").split())[:_EXCERPT_CHARACTERS]
    return "".join(character for character in line if character.isprintable())


def wait_of(text: str, now: datetime) -> float:
    """The seconds that a Retry-After header asks for, as a number or as a time; 0 for none."""
    seconds = parse_whole_number(text.strip())
    if seconds is not None:
        return seconds
    try:
        when = parsedate_to_datetime(text)
    except ValueError:
        return 0
    return max(0, (when.replace(tzinfo=when.tzinfo or UTC) - now).total_seconds())


def explain(error: ShoalError, reference: Reference) -> ShoalError:
    """A registry's refusal of a manifest in the words clients know."""
    if isinstance(error, Unauthorized) or (isinstance(error, RegistryError) and error.status in (401, 403)):
        return NotFound(
            f"pull access denied for {reference.familiar_name}, repository does not exist or may require "
            f"'docker login': {error.message}"
        )
    if not isinstance(error, RegistryError):
        return error
    if error.status == 404 and error.message.startswith("name unknown"):
        return NotFound(
            f"pull access denied for {reference.familiar_name}, repository does not exist or may require "
            "'docker login': denied: requested access to the resource is denied"
        )
    if error.status == 404:
        return NotFound(f"manifest for {reference.familiar()} not found: {error.message}")
    return Upstream(error.message)
