"""Follows the guide "Undo a mistake", with the reader's own names and time in place of the guide's."""

from __future__ import annotations

import contextlib
import re
from datetime import UTC, datetime

from tests.site.owner import read_commands

GUIDE = "docs/guides/undo.md"


def follow_section(owner, heading, *, table="orders"):
    (commands,) = read_commands(GUIDE, heading)
    return owner.run(commands.replace("orders", table))


@contextlib.contextmanager
def open_past(owner, moment, *, service):
    """`moment`: a time between the service's last backup and the mistake."""
    list_snapshots, open_copy, look = read_commands(GUIDE, "Open the database as it was")
    snapshots = owner.run(list_snapshots.replace("shop_db", service))
    own_words = {
        "shop_db": service,
        "4f1c09ab": re.findall(r"^([0-9a-f]{8}) ", snapshots, re.MULTILINE)[-1],
        "2027-01-31 14:02 UTC": f"{datetime.fromtimestamp(moment, UTC):%F %T.%f} UTC",
    }
    for word, own_word in own_words.items():
        open_copy = open_copy.replace(word, own_word)
    assert "warning" not in owner.run(open_copy)
    owner.run(look)
    yield
    follow_section(owner, "Remove the copy")
    assert "db-past" not in owner.run("shoal volume ls")
