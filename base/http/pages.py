"""Requests a page as a browser would: with its redirects and their cookies. All input is a program's untrusted text."""

import asyncio
import re
import string
from collections.abc import Awaitable, Callable, Collection
from email.message import Message
from http import HTTPStatus
from http.cookiejar import CookieJar, DefaultCookiePolicy
from types import SimpleNamespace
from typing import Any, Final, NamedTuple
from urllib.parse import quote, urljoin, urlsplit
from urllib.request import Request

from base.http.heads import ResponseHead

REDIRECTS_MAX: Final = 5
_REDIRECTS: Final = (301, 302, 303, 307, 308)
_DEFAULT_PORTS: Final = {"http": ":80", "https": ":443"}
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


Fetch = Callable[[str, str], Awaitable[ResponseHead]]
"""Gets a URL and its cookies. Raises OSError or ValueError."""
MayFollow = Callable[[str, int, str], bool]
"""Gets a URL, its status, and where it redirects to."""


class Page(NamedTuple):
    status: int
    """Of the first response; 0 without one."""
    final_url: str
    """The last one that was requested."""
    final_status: int = 0
    """0 after an error or a loop."""
    error: Exception | None = None
    is_loop: bool = False


async def request_page(
    url: str, origins: Collection[str], fetch: Fetch, may_follow: MayFollow, timeout_s: float
) -> Page:
    """`url` ends with a slash. `timeout_s` is for each response."""
    page = await _follow_redirects(url, origins, fetch, may_follow, timeout_s)
    # A route's path does not say whether the program serves it with or without the final slash.
    if page.status == HTTPStatus.NOT_FOUND and urlsplit(url).path != "/":
        return await _follow_redirects(url.rstrip("/"), origins, fetch, may_follow, timeout_s)
    return page


async def _follow_redirects(
    url: str, origins: Collection[str], fetch: Fetch, may_follow: MayFollow, timeout_s: float
) -> Page:
    cookies, status = Cookies(), 0
    for _ in range(1 + REDIRECTS_MAX):
        try:
            async with asyncio.timeout(timeout_s):
                head = await fetch(url, cookies.format_header(url))
        except (OSError, ValueError) as error:
            return Page(status, url, error=error)
        cookies.store(url, head)
        status, next_url = status or head.status, find_next_url(url, head, origins)
        if not next_url or not may_follow(url, head.status, next_url):
            return Page(status, url, head.status)
        url = next_url
    return Page(status, url, is_loop=True)


def target_of(url: str) -> str:
    """For the request line."""
    parts = urlsplit(url)
    return f"{parts.path}?{parts.query}" if parts.query else parts.path


def find_next_url(url: str, head: ResponseHead, origins: Collection[str]) -> str:
    """Returns an empty string unless the response is a redirect to one of these origins."""
    if head.status not in _REDIRECTS or not head.location:
        return ""
    try:
        parts = urlsplit(urljoin(url, quote(head.location, safe=string.punctuation, encoding="latin-1")))
    except ValueError:
        return ""
    origin = f"{parts.scheme}://{parts.netloc.lower()}".removesuffix(_DEFAULT_PORTS.get(parts.scheme, ""))
    if origin not in origins:
        return ""
    return origin + (parts.path or "/") + (f"?{parts.query}" if parts.query else "")


class Cookies:
    """Those of one chain of redirects. Without them, a page that first sets a session would look like a loop."""

    def __init__(self) -> None:
        # Behind a CDN, browsers use HTTPS for a route without TLS, and so return its `Secure` cookies.
        self._jar = CookieJar(DefaultCookiePolicy(secure_protocols=("http", "https")))

    def store(self, url: str, head: ResponseHead) -> None:
        headers = Message()
        for cookie in head.cookies:
            if not _CONTROL_CHARACTER.search(cookie):
                headers["Set-Cookie"] = cookie
        response: Any = SimpleNamespace(info=lambda: headers)  # all that the jar needs of a response
        self._jar.extract_cookies(response, Request(url))

    def format_header(self, url: str) -> str:
        request = Request(url)
        self._jar.add_cookie_header(request)
        return request.get_header("Cookie", "")
