"""Follows the guide "Undo a mistake", with the reader's own names and time in place of the guide's."""

from __future__ import annotations

import re
from datetime import UTC, datetime

from tests.site.owner import read_commands

GUIDE = "docs/guides/undo.md"


def undo_mistake(owner, moment, *, service, table):
    """`moment`: a time between the service's last backup and the mistake."""
    own_words = {
        "shop_db": service,
        "orders": table,
        "2027-01-31 14:02 UTC": f"{datetime.fromtimestamp(moment, UTC):%F %T.%f} UTC",
    }

    def follow(commands):
        for word, own_word in own_words.items():
            commands = commands.replace(word, own_word)
        return owner.run(commands)

    list_snapshots, open_copy, look = read_commands(GUIDE, "Open the database as it was")
    own_words["4f1c09ab"] = re.findall(r"^([0-9a-f]{8}) ", follow(list_snapshots), re.MULTILINE)[-1]
    assert "warning" not in follow(open_copy)
    follow(look)
    for heading in ("Copy the rows back", "Remove the copy"):
        (commands,) = read_commands(GUIDE, heading)
        follow(commands)
    assert "db-past" not in owner.run("shoal volume ls")
