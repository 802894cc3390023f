"""Points at which the daemon kills itself (-9), for tests of the remains of a crash at exactly this point.

`SHOAL_CRASH_AT=netns.made` ends the daemon when it first reaches that point after becoming ready, `netns.made:3` the
third time. The points stand right after the making or removal of something durable, or of something in the kernel.
Without the variable, a point costs a comparison and never ends the daemon.

`SHOAL_FAIL_WRITES=7` makes about one of seven writes of records fail, as on a full disk: always the same writes.
"""

import os
import random
import signal
import sqlite3
from collections.abc import Iterable

VARIABLE = "SHOAL_CRASH_AT"
FAILING = "SHOAL_FAIL_WRITES"
TABLES = (
    "containers",
    "sandboxes",
    "networks",
    "volumes",
    "image_holds",
    "images",
    "plugins",
)
"""Each write of records of these tables has two points: `records.<table>.before` and `.after`."""
POINTS = frozenset(
    {
        *(f"records.{table}.{when}" for table in TABLES for when in ("before", "after")),
        "root.mounted",
        "root.removing",
        "files.handed",
        "bridge.made",
        "volume.aside",
        "parent.made",
        "netns.made",
        "link.made",
        "ports.published",
        "link.removed",
        "netns.removed",
        "monitor.directory",
        "monitor.forked",
        "monitor.created",
        "monitor.starting",
        "monitor.started",
        "removal.process",
        "removal.network",
        "removal.volumes",
        "removal.root",
        "layer.placed",
        "image.synced",
        "plugin.mounted",
        "plugin.running",
        "copy.planned",
        "copy.served",
        "copy.frozen",
        "copy.received",
        "copy.complete",
        "copy.restored",
        "copy.created",
        "copy.installed",
    }
)

_armed = ""
_left = 0
_one_of = 0
_dice = random.Random()


def parse(text: str) -> tuple[str, int]:
    """`point` or `point:N` as (point, N). Raises ValueError naming the variable."""
    point, _, number = text.partition(":")
    if point not in POINTS:
        raise ValueError(f"{VARIABLE}: unknown fault point {point!r}; expected one of {', '.join(sorted(POINTS))}")
    if number and (not number.isdecimal() or int(number) < 1):
        raise ValueError(f"{VARIABLE}: {number!r} is not a count")
    return point, int(number or 1)


def arm(text: str) -> None:
    """From now on the point of `text` (see `parse`) ends this process; empty: no point does."""
    global _armed, _left
    _armed, _left = parse(text) if text else ("", 0)


def reach(point: str) -> None:
    """The work has reached this point. Callable from any thread."""
    global _left
    if point == _armed:
        _left -= 1
        if _left == 0:
            os.kill(os.getpid(), signal.SIGKILL)


def reach_records(tables: Iterable[str], when: str) -> None:
    """Records of these tables are about to be written (`before`), or are on disk (`after`)."""
    if _armed:
        for table in set(tables):
            reach(f"records.{table}.{when}")


def fail_writes(text: str) -> None:
    """From now on, one of so many writes fails; empty: none does. Raises ValueError naming the variable."""
    global _one_of
    if text and (not text.isdecimal() or int(text) < 2):
        raise ValueError(f"{FAILING}: {text!r} is not a number above 1")
    _one_of = int(text or 0)
    _dice.seed(_one_of)


def fail_record() -> None:
    """Records are about to be written. Raises sqlite3.OperationalError for a failing write."""
    if _one_of and _dice.randrange(_one_of) == 0:
        error = sqlite3.OperationalError("database or disk is full")
        error.sqlite_errorcode = sqlite3.SQLITE_FULL
        raise error
