"""Renames and removes whole files in the record of a stack's values. Pure.

The revisions of a stack do not fit into one transaction. So the record keeps each rename, and `uses.of_revision`
applies it to the revisions before it.
"""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from api.rules.stacks.values import check_move, latest
from api.types.stacks import StackRevision
from api.types.values import Move, Rename, StackValues
from manager.stacks.values import uses


def with_moved_file(
    record: StackValues, move: Move, revisions: Sequence[StackRevision], *, token: str, certificate: str
) -> StackValues:
    """Raises as `check_move`."""
    if record.renames and (record.renames[-1].move, record.renames[-1].token) == (move, token):
        return record  # a repeated request
    check_move(record, move, certificate)
    # A removed file may have had the new name. Its versions stay readable, as the earlier ones.
    values = sorted(record.values, key=lambda value: value.file != move.new)
    layout = replace(
        record.layout,
        files=list(map(move.apply, record.layout.files)),
        variable_files=list(map(move.apply, record.layout.variable_files)),
    )
    rename = Rename(
        move=move,
        token=token,
        until=max((revision.number for revision in revisions), default=0),
        time=max((revision.time for revision in revisions), default=0),
    )
    needed = [earlier for earlier in record.renames if any(uses.precedes(revision, earlier) for revision in revisions)]
    return replace(
        record,
        layout=layout,
        env_files=sorted(map(move.apply, record.env_files)),
        values=[replace(value, file=move.apply(value.file)) for value in values],
        uses=uses.after_move(record.uses, move),
        renames=[*needed, rename],
    )


def without_env_files(record: StackValues, files: Collection[str]) -> StackValues:
    """Only those whose variables are all unset, so that the record still says who has removed each."""
    filled = {value.file for value in latest(record.values).values() if value.data is not None}
    return replace(record, env_files=[file for file in record.env_files if file in filled or file not in files])
