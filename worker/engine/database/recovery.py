"""Rebuilds a missing, damaged or outdated database of records from the records' mirror copies (`mirror.py`).

The old file is kept beside the new file, as `engine.db.damaged-<time>` or `engine.db.older-<time>`. The new file gets
its name last, so a crash during the rebuild does no harm: the next start begins again.
"""

import logging
import sqlite3
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from pathlib import Path

import msgspec

from base.mirroredfile import aside_name
from worker.engine.database import file as database
from worker.engine.database.mirror import Copy, Mirror, MirrorPosition

log = logging.getLogger(__name__)

_MIRROR_FILE = "recovery"
DAMAGED, MISSING, EMPTY, OLDER = "damaged", "missing", "empty", "older"


class Recovery(msgspec.Struct, frozen=True, kw_only=True):
    """The reason and the result of a rebuild."""

    file: str
    at: str
    """RFC 3339, in UTC."""
    reason: str
    """`damaged`, `missing`, `empty` or `older`."""
    detail: str = ""
    """SQLite's words for the damage."""
    kept: str = ""
    """The present path of the old file; empty: there was none."""
    found: Mapping[str, int] = {}
    """Number of recovered records, by table."""
    unreadable: Sequence[str] = ()
    """Unreadable mirror copies."""
    whole: bool = False
    """No record is missing, or an operator has accepted the loss (`accept_loss`). Until then the engine removes nothing
    only for lack of a record."""


def open_or_rebuild(
    path: Path, copies: Mirror, traces: Iterable[Path] = ()
) -> tuple[sqlite3.Connection, Recovery | None]:
    """The database, and its last rebuild. `traces`: directories with content only while there are records.

    Raises sqlite3.Error, and OSError for a failing disk.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    position = copies.mark()
    reason, detail = _why_rebuild_needed(path, position)
    if (
        reason in (MISSING, EMPTY)
        and position is None
        and not any(map(_has_entries, traces))
        and not copies.has_files()
    ):
        reason = ""  # the first start ever
    if reason:
        recovery = _rebuild_from_mirror(path, copies, position, reason, detail)
        copies.mirror_file(_MIRROR_FILE).write(msgspec.json.encode(recovery))
        return database.connect(path), recovery
    return database.connect(path), last_recovery(copies)


def last_recovery(copies: Mirror) -> Recovery | None:
    """None for a database without any rebuild."""
    return copies.mirror_file(_MIRROR_FILE).read(Recovery)


def accept_loss(copies: Mirror, recovery: Recovery) -> Recovery:
    """An operator accepts the loss of records. Raises OSError."""
    settled = msgspec.structs.replace(recovery, whole=True)
    copies.mirror_file(_MIRROR_FILE).write(msgspec.json.encode(settled))
    return settled


def _has_entries(directory: Path) -> bool:
    return directory.is_dir() and any(directory.iterdir())


def _why_rebuild_needed(path: Path, position: MirrorPosition | None) -> tuple[str, str]:
    """The reason to rebuild the file, with SQLite's words for damage; empty for a good file."""
    if not path.exists():
        return MISSING, ""
    if not path.stat().st_size:
        return EMPTY, ""
    try:
        with closing(database.connect(path)) as db:
            if fault := database.check_integrity(db):
                return DAMAGED, fault
            behind = position is not None and database.read_sequence(db) < position.sequence
    except sqlite3.Error as error:
        if not database.is_damage(error):
            raise
        return DAMAGED, str(error)
    return (OLDER if behind else ""), ""


def _rebuild_from_mirror(
    path: Path, copies: Mirror, position: MirrorPosition | None, reason: str, detail: str
) -> Recovery:
    before = last_recovery(copies)
    kept = database.set_aside(path, aside_name(path, reason).name)
    unreadable: list[str] = []
    rows: dict[tuple[str, str], bytes] = {}
    for document in copies.every():
        if isinstance(document, Copy):
            rows[document.table, document.key] = document.value
        else:
            unreadable.append(str(document))
    lasting = sum(1 for table, _ in rows if copies.is_persistent(table))
    whole = position is not None and position.complete and lasting == position.count and not unreadable
    whole = whole and (before is None or before.whole)  # records lost earlier are still missing
    if not whole and kept:
        for table, key, value in database.salvage(kept[0]):
            rows.setdefault((table, key), value)
    _write_new_database(path, rows, position.sequence if position is not None else 0)
    counts = dict(Counter(table for table, _ in rows))
    log.error(
        "records rebuilt from their second copies file=%s reason=%s%s kept=%s found=%s%s",
        path,
        reason,
        f" ({detail})" if detail else "",
        kept[0] if kept else "nothing",
        " ".join(f"{table}:{number}" for table, number in sorted(counts.items())) or "nothing",
        "" if whole else " (something may be missing: nothing unknown is removed, see `sudo shoal recover`)",
    )
    return Recovery(
        file=str(path),
        at=time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        reason=reason,
        detail=detail,
        kept=str(kept[0]) if kept else "",
        found=counts,
        unreadable=unreadable,
        whole=whole,
    )


def _write_new_database(path: Path, rows: Mapping[tuple[str, str], bytes], sequence: int) -> None:
    """Write the new file under a temporary name, then rename it."""
    fresh = path.with_name(f"{path.name}.new")
    for old in [fresh.with_name(fresh.name + end) for end in database.COMPANIONS]:
        old.unlink(missing_ok=True)
    with closing(database.connect(fresh)) as db:
        database.write(db, ((table, key, value) for (table, key), value in rows.items()), sequence + 1, synced=True)
    fresh.rename(path)
