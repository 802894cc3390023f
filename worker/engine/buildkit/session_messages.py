"""Messages for the daemon's requests to buildx on /session. Pure."""

from typing import Annotated, Final

import msgspec

from api.wire.protobuf import Message

STAT: Final = 0
REQ: Final = 1
DATA: Final = 2
FIN: Final = 3
ERR: Final = 4


class Stat(Message):
    """One entry of a directory. `mode` has Go's form (`modes.py`)."""

    path: Annotated[str, 1] = ""
    mode: Annotated[int, 2] = 0
    uid: Annotated[int, 3] = 0
    gid: Annotated[int, 4] = 0
    size: Annotated[int, 5] = 0
    modified_ns: Annotated[int, 6] = 0
    linkname: Annotated[str, 7] = ""
    device_major: Annotated[int, 8] = 0
    device_minor: Annotated[int, 9] = 0
    xattrs: Annotated[dict[str, bytes], 10] = msgspec.field(default_factory=dict)


class Packet(Message):
    type: Annotated[int, 1] = STAT
    stat: Annotated[Stat | None, 2] = None
    """None in a STAT packet marks the end of the entries."""
    id: Annotated[int, 3] = 0
    """Number of the entry, counted from 0."""
    data: Annotated[bytes, 4] = b""


class SecretRequest(Message):
    id: Annotated[str, 1] = ""


class SecretResponse(Message):
    data: Annotated[bytes, 1] = b""


class CredentialsRequest(Message):
    host: Annotated[str, 1] = ""


class Credentials(Message):
    username: Annotated[str, 1] = ""
    secret: Annotated[str, 2] = ""


class AgentRequest(Message):
    id: Annotated[str, 1] = ""
