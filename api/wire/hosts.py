"""Where the API is served: `unix:///path`, `tcp://address:port`, `fd://`. Pure."""

import os
from collections.abc import Iterable

from api.errors import InvalidArgument


def split_host(host: str) -> tuple[str, str, int]:
    """`unix:///path` as ("unix", path, 0), `tcp://address:port` as ("tcp", address, port), `fd://` (the sockets of
    systemd) as ("fd", "", 0). Raises InvalidArgument."""
    scheme, separator, rest = host.partition("://")
    if not separator:
        raise InvalidArgument(f"hosts: {host!r} must begin with unix:// or tcp://")
    if scheme == "unix" and rest.startswith("/"):
        if len(os.fsencode(rest)) > 107:
            raise InvalidArgument(f"hosts: the socket path {rest} is longer than 107 bytes")
        return "unix", rest, 0
    if scheme == "fd":
        if rest not in ("", "*"):
            raise InvalidArgument(f"hosts: {host!r}: use fd:// without a name, which serves all of systemd's sockets")
        return "fd", "", 0
    if scheme == "tcp":
        address, _, port = rest.rstrip("/").rpartition(":")
        if not port.isdecimal() or int(port) > 65535:
            raise InvalidArgument(f"hosts: {host!r} needs a port")
        return "tcp", address.strip("[]") or "127.0.0.1", int(port)
    raise InvalidArgument(f"hosts: {host!r} is neither unix:///path nor tcp://address:port")


def names_of(hostname: str, hosts: Iterable[str], resolver: Iterable[str]) -> set[str]:
    """This machine's names, by the lines of its /etc/hosts and /etc/resolv.conf."""
    short = hostname.partition(".")[0]
    names = {"localhost", hostname, short}
    for words in (line.partition("#")[0].split() for line in resolver):
        if words and words[0] in ("search", "domain"):
            names.update(f"{short}.{domain.strip('.')}" for domain in words[1:])
    for words in (line.partition("#")[0].split() for line in hosts):
        if names.intersection(words[1:]):
            names.update(words[1:])
    return names
