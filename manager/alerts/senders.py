"""Delivers one message, or one heartbeat. No error names any part of a destination, or quotes a response."""

import asyncio
import os
import smtplib
import socket
import ssl
from contextlib import closing, suppress
from typing import Final
from urllib.parse import unquote, urlsplit

import aiohttp
from msgspec.structs import replace

from api.rules.wording import discord
from api.types.alerts import Destination, Message
from base.http import proxies
from base.offload import Pool
from base.tlsclient import client_context
from manager.alerts import formats

TIMEOUT_S: Final = 15.0
MAIL_TIMEOUT_S: Final = 4 * TIMEOUT_S
SMTP_PORTS: Final = {"smtp": 587, "smtps": 465, "smtp+plain": 25}
"""By scheme: STARTTLS, TLS, and no encryption."""
SMTP_TOO_LARGE: Final = 552
_THREADS: Final = Pool("alerts", 24)
"""Of their own, because silent mail servers would hold up the daemon's other blocking work."""


class DeliveryError(Exception):
    pass


class Refused(DeliveryError):
    """Sending the same message again would not help."""


async def deliver(destination: Destination, message: Message) -> str:
    """As `send`, but nothing in one message can block the later ones: if it is refused, its title is sent alone, and
    then a fixed text. A receiver that refuses even that is broken, so the message can wait for its repair."""
    bare = replace(message, problems=[], ended={}, still_open=[])
    for attempt in (message, replace(bare, title=formats.format_title(message))):
        with suppress(Refused):
            return await send(destination, attempt)
    return await send(destination, replace(bare, title="A message was refused: shoal alerts lists the problems"))


async def send(destination: Destination, message: Message) -> str:
    """Returns a complaint if only some recipients got the message. Raises DeliveryError."""
    if (url := discord.slack_url(destination.url)) is not None:
        destination = replace(destination, type="slack", url=url)
    if destination.type != "smtp":
        _raise_for_status(await request(destination, "POST", formats.request(destination.type, message)))
        return ""
    try:
        async with asyncio.timeout(MAIL_TIMEOUT_S):
            return await _THREADS.run(_send_mail, destination, message)
    except (OSError, UnicodeError) as error:
        if _is_about_message(error):
            raise Refused(_describe_failure(error)) from None
        raise DeliveryError(_describe_failure(error)) from None


def _is_about_message(error: Exception) -> bool:
    """A server may refuse the size that `MAIL FROM` declares at once, or for each recipient (RFC 1870)."""
    if isinstance(error, smtplib.SMTPSenderRefused):
        return error.smtp_code == SMTP_TOO_LARGE
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        return any(code == SMTP_TOO_LARGE for code, _ in error.recipients.values())
    return isinstance(error, smtplib.SMTPDataError) and error.smtp_code >= 500


async def send_heartbeat(destination: Destination) -> None:
    """Raises DeliveryError."""
    _raise_for_status(await request(destination, "GET", formats.Request({}, b"")))


def _raise_for_status(status: int) -> None:
    if not 200 <= status < 300:
        permanent = 400 <= status < 500 and status not in (408, 429)
        raise (Refused if permanent else DeliveryError)(f"the server responded with status {status}")


async def request(destination: Destination, method: str, content: formats.Request) -> int:
    """The response's status. Follows no redirect: the address is a credential, and a redirected POST loses its body."""
    try:
        tls = await _THREADS.run(_make_tls_context, destination) if destination.url.startswith("https:") else True
        async with (
            proxies.make_session(timeout=aiohttp.ClientTimeout(total=TIMEOUT_S)) as session,
            session.request(
                method,
                destination.url,
                headers=content.headers,
                data=content.body or None,
                ssl=tls,
                allow_redirects=False,
            ) as response,
        ):
            return response.status
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise DeliveryError(_describe_failure(error)) from None


def _make_tls_context(destination: Destination) -> ssl.SSLContext:
    return client_context(destination.ca_pem or None)


def _send_mail(destination: Destination, message: Message) -> str:
    url = urlsplit(destination.url)
    host, port, here = url.hostname or "", url.port or SMTP_PORTS[url.scheme], socket.gethostname()
    if url.scheme == "smtps":
        server: smtplib.SMTP = smtplib.SMTP_SSL(
            host, port, here, timeout=TIMEOUT_S, context=_make_tls_context(destination)
        )
    else:
        server = smtplib.SMTP(host, port, here, timeout=TIMEOUT_S)
    with closing(server):
        if "." not in here and server.sock is not None:  # RFC 5321 wants a qualified name or an address in the greeting
            address = server.sock.getsockname()[0]
            server.local_hostname = f"[IPv6:{address}]" if ":" in address else f"[{address}]"
        if url.scheme == "smtp":
            server.ehlo_or_helo_if_needed()
            if not server.has_extn("starttls"):
                raise DeliveryError("the server does not offer STARTTLS; smtp+plain:// sends without encryption")
            server.starttls(context=_make_tls_context(destination))
        if url.username:
            server.login(unquote(url.username), unquote(url.password or ""))
        refused = server.send_message(
            formats.build_email(destination, message), destination.sender, destination.recipients
        )
        with suppress(OSError):  # the message is accepted
            server.quit()
    return f"the server refused {len(refused)} of {len(destination.recipients)} recipients" if refused else ""


def _describe_failure(error: BaseException) -> str:
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        error = error.certificate_error
    elif isinstance(error, aiohttp.ClientConnectorError):
        error = error.os_error
    match error:
        case smtplib.SMTPAuthenticationError():
            return f"the server refused the login with code {error.smtp_code}"
        case smtplib.SMTPRecipientsRefused():
            return f"the server refused all recipients with code {max(code for code, _ in error.recipients.values())}"
        case smtplib.SMTPResponseException():
            return f"the server responded with code {error.smtp_code}"
        case ssl.SSLCertVerificationError():
            return "the server's certificate is not trusted, has expired, or is for another name"
        case ssl.SSLError():
            return "the TLS handshake failed"
        case socket.gaierror():
            return "the server's name does not resolve"
        case TimeoutError():
            return "the server did not respond in time"
        case OSError(errno=int(number)):
            return f"cannot reach the server: {os.strerror(number).lower()}"
    return f"the exchange with the server failed ({type(error).__name__})"
