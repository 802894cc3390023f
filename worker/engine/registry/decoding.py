"""Decodes JSON from registries, token services and cache services, which may send anything. Pure."""

import msgspec

from base import decoding


def decode_json[T](raw: bytes | str, kind: type[T]) -> T:
    """As `msgspec.json.decode`, but every document that cannot be decoded raises msgspec.DecodeError."""
    try:
        return decoding.from_json(raw, kind)
    except RecursionError:
        raise msgspec.DecodeError("JSON is nested too deeply") from None
    except UnicodeError:
        raise msgspec.DecodeError("JSON is not valid UTF-8") from None
