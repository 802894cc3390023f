"""JSON documents of other programs, read as Docker reads them. Pure.

Names of fields may have any case, null stands for an absent field, and a field of another type is refused by its name.
"""

import msgspec

from api.errors import InvalidArgument
from api.types import lenient

_BAD = (msgspec.MsgspecError, ValueError, RecursionError)


def decode[T](raw: bytes, kind: type[T], what: str) -> T:
    """A document as `kind`. Raises InvalidArgument with the document's name `what`, and with the wrong field."""
    try:
        return lenient.decode(raw, kind)
    except _BAD as error:
        raise InvalidArgument(f"invalid {what}: {error}") from error
