"""Files from the web, for ADD, remote contexts and `docker import`."""

import contextlib
import email.utils
import posixpath
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import msgspec
from yarl import URL

from api.errors import InvalidArgument, Upstream
from base.http import proxies
from base.http.urls import exact_url
from base.offload import Pool
from base.tlsclient import system_context
from worker.engine.files.freespace import FreeSpace
from worker.engine.registry.responses import describe_connection_error

_CHUNK = 1 << 20
_AS_IT_IS = {"Accept-Encoding": "identity"}
"""Asks servers for the file itself: many would compress a text on the way."""


class Downloaded(msgspec.Struct, frozen=True):
    """A file that was fetched."""

    name: str
    """From the address or the server; "" when neither has a name."""
    modified_ns: int = 0
    """0 when the server gives no time."""


def is_web_address(text: str) -> bool:
    return text.startswith(("http://", "https://"))


async def download(address: str, target: Path, disk: Pool, wait_s: float = 60) -> Downloaded:
    """Fetch an http(s) address into a new file.

    Raises: InvalidArgument for an invalid address, Upstream for a failed download.
    """
    async with open_url(address, wait_s) as response:
        if response.status >= 400:
            raise Upstream(f'Get "{address}": {response.status} {response.reason}')
        with open(target, "xb") as file:
            free_space = FreeSpace(file.fileno())

            def append(data: bytes) -> None:
                free_space.reserve(len(data))
                file.write(data)

            async for data in response.content.iter_chunked(_CHUNK):
                await disk.run(append, data)
        return Downloaded(_choose_file_name(URL(address), response), _modified_ns(response))


@contextlib.asynccontextmanager
async def open_url(address: str, wait_s: float = 60) -> AsyncIterator[aiohttp.ClientResponse]:
    """Send a GET request; yields the response, whatever its status, so that the block can read the body. Raises the
    errors of `download`."""
    try:
        url = exact_url(address)
    except ValueError as error:
        raise InvalidArgument(f"{address}: {error}") from None
    timeout = aiohttp.ClientTimeout(total=None, sock_connect=15, sock_read=wait_s)
    try:
        async with (
            proxies.make_session(timeout=timeout, auto_decompress=False, cookies=True) as session,
            session.get(url, ssl=system_context(), headers=_AS_IT_IS) as response,
        ):
            yield response
    except (aiohttp.InvalidURL, UnicodeError) as error:
        raise InvalidArgument(f"{address}: no host has this name") from error
    except (aiohttp.ClientError, TimeoutError) as error:
        raise Upstream(f'Get "{address}": {_describe_error(error)}') from error


def _describe_error(error: Exception) -> str:
    if isinstance(error, aiohttp.ClientConnectorError):
        return describe_connection_error(error)
    return str(error) or type(error).__name__


def _choose_file_name(requested: URL, response: aiohttp.ClientResponse) -> str:
    """The name in the requested address. Without one, the server's name, or that of the address after redirects."""
    disposition = response.content_disposition
    suggested = (disposition.filename or "") if disposition is not None else ""
    for text in (requested.path, suggested, response.url.path):
        name = posixpath.basename(text)
        if name not in ("", ".", "..") and "\0" not in name:
            return name
    return ""


def _modified_ns(response: aiohttp.ClientResponse) -> int:
    try:
        when = email.utils.parsedate_to_datetime(response.headers.get("Last-Modified", ""))
    except ValueError:
        return 0
    return int(when.timestamp()) * 1_000_000_000
