"""Delivers one message, or one heartbeat. No error names any part of a destination, or quotes a response."""

from __future__ import annotations

import asyncio
import os
import smtplib
import socket
import ssl
from contextlib import closing, suppress
from typing import Final
from urllib.parse import unquote, urlsplit

import aiohttp

from api.types.alerts import Destination, Message
from manager.alerts import formats

TIMEOUT_S: Final = 15.0
SMTP_PORTS: Final = {"smtp": 587, "smtps": 465, "smtp+plain": 25}
"""By scheme: STARTTLS, TLS, and no encryption."""


class DeliveryError(Exception):
    pass


async def send(destination: Destination, message: Message) -> str:
    """Returns a complaint if only some recipients got the message. Raises DeliveryError."""
    if destination.type != "smtp":
        await _request(destination, "POST", formats.request(destination.type, message))
        return ""
    try:
        async with asyncio.timeout(4 * TIMEOUT_S):
            return await asyncio.to_thread(_mail, destination, message)
    except (OSError, UnicodeError) as error:
        raise DeliveryError(_described(error)) from None


async def beat(destination: Destination) -> None:
    """Raises DeliveryError."""
    await _request(destination, "GET", formats.Request({}, b""))


async def _request(destination: Destination, method: str, request: formats.Request) -> None:
    """Follows no redirect: the address is a credential, and a redirected POST loses its body."""
    try:
        tls = await asyncio.to_thread(_tls, destination) if destination.url.startswith("https:") else True
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=TIMEOUT_S), trust_env=True) as session,
            session.request(
                method,
                destination.url,
                headers=request.headers,
                data=request.body or None,
                ssl=tls,
                allow_redirects=False,
            ) as response,
        ):
            if not 200 <= response.status < 300:
                raise DeliveryError(f"the server responded with status {response.status}")
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise DeliveryError(_described(error)) from None


def _tls(destination: Destination) -> ssl.SSLContext:
    return ssl.create_default_context(cadata=destination.ca_pem or None)


def _mail(destination: Destination, message: Message) -> str:
    url = urlsplit(destination.url)
    host, port, here = url.hostname or "", url.port or SMTP_PORTS[url.scheme], socket.gethostname()
    if url.scheme == "smtps":
        server: smtplib.SMTP = smtplib.SMTP_SSL(host, port, here, timeout=TIMEOUT_S, context=_tls(destination))
    else:
        server = smtplib.SMTP(host, port, here, timeout=TIMEOUT_S)
    with closing(server):
        if url.scheme == "smtp":
            server.ehlo_or_helo_if_needed()
            if not server.has_extn("starttls"):
                raise DeliveryError("the server does not offer STARTTLS; smtp+plain:// sends without encryption")
            server.starttls(context=_tls(destination))
        if url.username:
            server.login(unquote(url.username), unquote(url.password or ""))
        refused = server.send_message(formats.email(destination, message), destination.sender, destination.recipients)
        with suppress(OSError):  # the message is accepted
            server.quit()
    return f"the server refused {len(refused)} of {len(destination.recipients)} recipients" if refused else ""


def _described(error: BaseException) -> str:
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        error = error.certificate_error
    elif isinstance(error, aiohttp.ClientConnectorError):
        error = error.os_error
    match error:
        case smtplib.SMTPAuthenticationError():
            return f"the server refused the login with code {error.smtp_code}"
        case smtplib.SMTPRecipientsRefused():
            return "the server refused all recipients"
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
