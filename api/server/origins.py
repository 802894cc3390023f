"""Decides whether a request by TCP is served, or may come from a foreign web page. Pure.

Any page in a browser can send requests to every server within the browser's reach. This API has no password, so such
requests are refused: by the page's origin, and by the host name in the request, because a foreign page may give this
machine's address a name of its own (DNS rebinding). Without TLS, a page can hide every other sign of a browser, so the
name counts for tools, too. A browser reaches no unix socket.
"""

import ipaddress
from collections.abc import Collection, Mapping

_SIGNS = ("Origin", "Referer", "Sec-Fetch-Site", "Sec-Fetch-Mode")
"""Headers sent by browsers, not by tools."""
_PRIVATE = (".localhost", ".internal", ".local", ".home.arpa")
"""Ends of names that nobody can register, as `host.docker.internal`."""


def why_refused(headers: Mapping[str, str], *, allowed: str, names: Collection[str], strict: bool) -> str:
    """The reason for a refusal; "" for a served request.

    Args:
        allowed: the origin with access to the API, or `*` (`--api-cors-header`).
        names: this machine's names, in lower case.
        strict: tools, too, have to use a name that no foreign page can have.
    """
    host = headers.get("Host", "")
    origin = headers.get("Origin", "")
    if origin and allowed not in ("*", origin) and origin.partition("://")[2].lower() != host.lower():
        return f"a web page of another origin may not use this API: {origin} (see --api-cors-header)"
    name = _strip_port(host)
    if allowed == "*" or name in names or _is_address(name):
        return ""
    if any(sign in headers for sign in _SIGNS):
        return f"a web page may not use this API by a name that is not this machine's: {host}"
    if strict and "." in name and not name.endswith(_PRIVATE):
        return f"unrecognized Host header {host}: use this machine's address or hostname (see docs/SECURITY.md)"
    return ""


def _strip_port(host: str) -> str:
    """Without the port."""
    name = host.rpartition(":")[0] if host.rpartition(":")[2].isdecimal() and not host.endswith("]") else host
    return name.lower().rstrip(".").strip("[]")


def _is_address(name: str) -> bool:
    """A name can be made to mean another machine, an address can't."""
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True
