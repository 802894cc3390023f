"""The `filters` query parameter: JSON, `{"name": ["a", "b"]}`, or the older `{"name": {"a": true}}` (note C26 in
tests/conformance/conformance.yaml)."""

from collections.abc import Collection, Mapping, Sequence

import msgspec

from api.errors import InvalidArgument
from base import decoding, regex

Filters = dict[str, list[str]]

_SWITCHES = frozenset({"all", "dangling", "enabled", "is-automated", "is-official", "is-task"})
_decode = decoding.json_decoder(dict[str, list[str] | dict[str, bool] | None] | None).decode


def parse(text: str, allowed: Collection[str] | None = None) -> Filters:
    """Filters by name; `null` is none. Raises InvalidArgument for JSON of another shape and for a name not in
    `allowed`."""
    if not text:
        return {}
    try:
        raw = _decode(text)
    except msgspec.MsgspecError as error:
        raise InvalidArgument("invalid filter", legacy_message=f"invalid filters: {error}") from None
    filters: Filters = {}
    for name, values in (raw or {}).items():
        if allowed is not None and name not in allowed:
            raise unknown_filter_error(name)
        # As with dockerd, the keys of a map count whatever their values are, unless the filter is a switch.
        if isinstance(values, dict) and name in _SWITCHES:
            values = [value for value, is_on in values.items() if is_on]
        filters[name] = list(values or ())
    return filters


def unknown_filter_error(name: str) -> InvalidArgument:
    """The error for an unknown filter."""
    return InvalidArgument(f"invalid filter '{name}'", legacy_message=f"Invalid filter '{name}'")


def invalid_value_error(name: str, value: str) -> InvalidArgument:
    """The error for an impossible value of a filter."""
    return InvalidArgument(f"invalid filter '{name}={value}'", legacy_message=f"Invalid filter '{name}={value}'")


def boolean_filter(filters: Mapping[str, Sequence[str]], name: str) -> bool | None:
    """The value of a boolean filter, None without one. Raises InvalidArgument for both values, or neither of them."""
    values = filters.get(name, ())
    if not values:
        return None
    wanted = {"0": False, "false": False, "1": True, "true": True}
    booleans = {wanted[value] for value in values if value in wanted}
    if len(booleans) != 1:
        raise invalid_value_error(name, f"[{' '.join(values)}]")
    return booleans.pop()


def matches_text(wanted: Sequence[str], *texts: str) -> bool:
    """Whether a value of `wanted` is one of the texts, or matches in one as a regular expression. Docker's filters for
    names work so."""
    return any(value in texts or any(regex.finds(value, text) for text in texts) for value in wanted)


def matches_labels(wanted: Sequence[str], labels: Mapping[str, str]) -> bool:
    """Whether every `key` or `key=value` of `wanted` is among `labels`."""
    return all(has_label(labels, item) for item in wanted)


def has_label(labels: Mapping[str, str], wanted: str) -> bool:
    """Whether the labels contain `key` or `key=value`."""
    key, has_value, value = wanted.partition("=")
    return key in labels and (not has_value or labels[key] == value)
