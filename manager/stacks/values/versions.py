"""How the record of a stack's values changes. A new value never replaces an earlier version. Pure."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from api.errors import Forbidden, InvalidArgument
from api.rules.stacks.values import latest
from api.types.values import Layout, StackValues, Value
from manager.store.tables import encode

RECORD_BYTES_MAX: Final = 1_000_000
"""The record is written in one transaction, so that a command stores all of its values or none."""


def with_values(record: StackValues, values: Iterable[Value]) -> StackValues:
    """A value that is already stored adds no version, so a request can be repeated."""
    versions = list(record.values)
    current = latest(versions)
    for value in values:
        stored = current.get(value.key)
        if stored is None and value.data is None:
            continue
        # A new content does not change what the file stands in for.
        overrides = value.overrides or (stored is not None and stored.overrides)
        if stored is None or (stored.data, stored.overrides) != (value.data, overrides):
            current[value.key] = replace(value, overrides=overrides)
            versions.append(current[value.key])
        elif stored.certificate and not value.certificate:
            # An administrator confirms what a stack's certificate has written.
            confirmed = replace(stored, certificate="")
            versions = [confirmed if version is stored else version for version in versions]
            current[value.key] = confirmed
    return replace(record, values=versions)


def with_layout(record: StackValues, layout: Layout, certificate: str) -> StackValues:
    """A layout that a certificate only repeats stays that of its author. Raises Forbidden if it would replace that of
    an administrator, whose deployments could then lose a file that takes privileges away."""
    if certificate and _choices_of(layout) == _choices_of(record.layout):
        return record
    if certificate and record.layout.files and not record.layout.certificate:
        raise Forbidden(
            f"access denied: an administrator has recorded the Compose files and profiles of {record.id}, and must "
            "change them"
        )
    return replace(record, layout=replace(layout, certificate=certificate))


def _choices_of(layout: Layout) -> tuple[list[str], ...]:
    return layout.files, layout.profiles, layout.variable_files


def without_displaced(record: StackValues) -> StackValues:
    """For `shoal history --clear`, after which revisions are numbered from 1 again. That a variable was unset, and by
    whom, stays known."""
    return replace(record, values=[replace(value, revision=0) for value in latest(record.values).values()])


def check_size(record: StackValues) -> None:
    """Raises InvalidArgument."""
    size = len(encode(record))
    if size <= RECORD_BYTES_MAX:
        return
    message = f"nothing was stored: the values of {record.id} would take {size} bytes, and the limit is "
    message += str(RECORD_BYTES_MAX)
    if len(encode(without_displaced(record))) <= RECORD_BYTES_MAX:
        message += f". That includes their earlier versions, which shoal history --clear {record.id} removes"
    raise InvalidArgument(message)
