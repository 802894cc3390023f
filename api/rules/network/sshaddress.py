"""The address at which users reach a node, as in its label `shoal.ssh`. Pure."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from api.errors import InvalidArgument
from api.types.labels import SSH

_DESTINATION: Final = re.compile(r"(\w[\w.-]*@)?(\w[\w.-]*|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?", re.ASCII)


class SshAddress(NamedTuple):
    """Each part as it is written, or empty."""

    user: str
    """With its `@`."""
    host: str
    """An IPv6 address has brackets."""
    port: str
    """With its `:`."""


def _split(text: str) -> SshAddress | None:
    match = _DESTINATION.fullmatch(text.removeprefix("ssh://"))
    if match is None or int((match[3] or ":22")[1:]) not in range(1, 1 << 16):
        return None
    return SshAddress(*match.groups(""))


def parse_destination(text: str) -> str:
    """`[USER@]HOST[:PORT]`. It may come from a node's label. Raises InvalidArgument."""
    text = text.removeprefix("ssh://")
    if (address := _split(text)) is None:
        raise InvalidArgument(f"invalid SSH address {text!r}: use USER@HOST or USER@HOST:PORT")
    return "".join(address)


def find_in_labels(labels: Mapping[str, str]) -> SshAddress | None:
    """None if the node has no valid one."""
    return _split(labels.get(SSH, ""))
