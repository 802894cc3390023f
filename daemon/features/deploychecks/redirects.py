"""Where a redirect leads, and which cookies a browser would send there. All input is a program's untrusted text."""

from __future__ import annotations

import re
import string
from collections.abc import Collection
from email.message import Message
from http.cookiejar import CookieJar, DefaultCookiePolicy
from types import SimpleNamespace
from typing import Any, Final
from urllib.parse import quote, urljoin, urlsplit
from urllib.request import Request

from daemon.features.deploychecks.connections import ResponseHead

REDIRECTS_MAX: Final = 5
_REDIRECTS: Final = (301, 302, 303, 307, 308)
_DEFAULT_PORTS: Final = {"http": ":80", "https": ":443"}
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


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
