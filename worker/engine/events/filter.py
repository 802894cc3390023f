"""The `filters` parameter of events (v1.24 "Monitor Docker's events"). Pure.

Values of a filter are alternatives, different filters must all agree; only `label` needs every value.
"""

from collections.abc import Mapping, Sequence

import msgspec

from api.types.event import EventMessage
from api.wire.filters import matches_labels


def matches(message: EventMessage, filters: Mapping[str, Sequence[str]], *, whole_names: bool = False) -> bool:
    """True if every given filter agrees. The router leaves out unknown filters.

    `whole_names`: a prefix does not stand for a name.
    """
    return all(_matches_filter(name, values, message, whole_names) for name, values in filters.items() if values)


def _matches_filter(name: str, values: Sequence[str], message: EventMessage, whole_names: bool) -> bool:
    if name == "type":
        return message.type in values
    if name == "event":
        return message.action in values or message.action.partition(":")[0] in values
    if name == "scope":
        return message.scope in values
    if name == "label":
        return matches_labels(values, message.actor.attributes)
    if name == "image":
        return _is_image(message, values)
    return message.type == name and any(_is_actor(message, value, whole_names) for value in values)


def _is_actor(message: EventMessage, wanted: str, whole_name: bool) -> bool:
    """By id or name (with or without the slash), or by a prefix of either: nothing is a prefix of all."""
    name, requested = message.actor.attributes.get("name", ""), wanted.removeprefix("/")
    named = name == requested if whole_name else name.startswith(requested)
    return message.actor.id.startswith(wanted) or named


def _is_image(message: EventMessage, values: Sequence[str]) -> bool:
    """Events of the image itself, and of containers made from it; a name without a tag means any tag."""
    if message.type == "image":
        candidates = [message.actor.id, message.actor.attributes.get("name", "")]
    elif message.type == "container" and message.origin is not msgspec.UNSET:
        candidates = [message.origin]
    else:
        return False
    return any(value in (candidate, _strip_tag(candidate)) for value in values for candidate in candidates if candidate)


def _strip_tag(reference: str) -> str:
    head, slash, tail = reference.rpartition("/")
    return head + slash + tail.partition("@")[0].partition(":")[0]
