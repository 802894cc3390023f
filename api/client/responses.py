"""Turns responses into `api.types` and error kinds. Pure."""

from typing import Final

import msgspec

from api import errors
from base import decoding

_KINDS: Final = {kind.__name__: kind for kind in errors.KINDS}
_BY_STATUS: Final[dict[int, type[errors.ShoalError]]] = {
    304: errors.NotModified,
    400: errors.InvalidArgument,
    401: errors.Unauthorized,
    403: errors.Forbidden,
    404: errors.NotFound,
    406: errors.NotInSwarm,
    409: errors.Conflict,
    501: errors.NotSupported,
    503: errors.Unavailable,
}
"""For dockerd, daemons before 0.3.0, and responses that come from another node."""


def error_of(status: int, kind: str | None, content: bytes) -> errors.ShoalError:
    """`kind`: the value of `errors.KIND_HEADER`."""
    try:
        message = str(decoding.from_json(content, dict).get("message", ""))
    except msgspec.DecodeError:
        message = content.decode(errors="replace").strip()
    if message == "page not found" or (status == 400 and message.startswith("client version ")):
        return errors.NotSupported("the daemon is not Shoal, or is older than this command: upgrade and restart it")
    return (_KINDS.get(kind or "") or _BY_STATUS.get(status, errors.Internal))(message or f"status {status}")


def decode[T](content: bytes, kind: type[T]) -> T:
    """Raises Upstream."""
    try:
        return decoding.from_json(content.strip() or b"null", kind)
    except msgspec.DecodeError as error:
        raise errors.Upstream(f"cannot read the daemon's response: {error}") from None
