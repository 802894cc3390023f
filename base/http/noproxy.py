"""Which hosts `NO_PROXY` excepts from the proxy, as with every program in Go. Pure."""

import ipaddress

from yarl import URL


def bypasses_proxy(url: URL, no_proxy: str) -> bool:
    """Whether a request goes straight to its host. Loopback never has a proxy.

    `no_proxy` has parts with commas between them: `*`, networks, addresses, `domain` with all below it, `.domain` or
    `*.domain` for only what is below. All but networks may end with a port.
    """
    host = (url.raw_host or "").lower().rstrip(".")
    address = _parse_address(host)
    if host == "localhost" or (address is not None and address.is_loopback):
        return True
    return any(_matches_entry(part.strip().lower(), host, address, url.port) for part in no_proxy.split(","))


def _matches_entry(
    part: str, host: str, address: ipaddress.IPv4Address | ipaddress.IPv6Address | None, port: int | None
) -> bool:
    if part == "*":
        return True
    if "/" in part:
        try:
            return address is not None and address in ipaddress.ip_network(part, strict=False)
        except ValueError:
            return False
    name, colon, only = part.rpartition(":")
    if not colon or part.endswith("]") or _parse_address(part) is not None:
        name, only = part, ""
    name = name.strip("[]")
    if not name or (only and only != str(port)):
        return False
    if address is not None:
        return _parse_address(name) == address
    name = name.removeprefix("*")
    return host.endswith(name) if name.startswith(".") else host == name or host.endswith(f".{name}")


def _parse_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None
