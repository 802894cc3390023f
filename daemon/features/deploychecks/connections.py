"""The connections with which a deployment tries an address. The caller chooses the peer; no name is resolved."""

import asyncio
import ssl
from ipaddress import ip_address, ip_interface
from typing import Final
from urllib.parse import urlsplit

from api.types.readiness import USER_AGENT
from base.http import heads, pages
from base.http.heads import ResponseHead
from worker.engine.networks.kernel.hostaddresses import host_addresses

SLOW_RESPONSE_S: Final = 20.0
CONNECT_S: Final = 1.5


def is_own(address: str) -> bool:
    """Whether this host has the address. A test with `bind` would accept every address under `ip_nonlocal_bind`."""
    wanted = ip_address(address)
    return wanted.is_loopback or any(ip_interface(entry.address).ip == wanted for entry in host_addresses(owner=""))


async def accepts_connections(address: str, port: int) -> bool:
    try:
        async with asyncio.timeout(CONNECT_S):
            _, writer = await asyncio.open_connection(address, port)
    except OSError:  # also a timeout
        return False
    writer.close()
    return True


async def fetch_head(address: str, url: str, cookies: str = "") -> ResponseHead:
    """Raises OSError, or ValueError if the peer gives no HTTP response.

    The labels' checks and `base.http.pages` allow no character in a URL or a cookie that could end a line.
    """
    parts, context = urlsplit(url), None
    if parts.scheme == "https":
        # The request has no secret, and the managers report the certificate's state.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    port = parts.port or (443 if context else 80)
    headers = [("User-Agent", USER_AGENT), ("Accept", "*/*"), *([("Cookie", cookies)] if cookies else ())]
    streams = await asyncio.open_connection(
        address, port, ssl=context, server_hostname=parts.hostname if context else None, limit=heads.BYTES_MAX
    )
    try:
        return await heads.exchange_http1(streams, parts.netloc, pages.target_of(url), headers)
    finally:
        streams[1].transport.abort()
