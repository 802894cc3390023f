"""Follows the guide "Open a database's past", with the reader's own names and commit in place of the guide's."""

import contextlib
import re

from tests.site.owner import read_commands

GUIDE = "docs/guides/past.md"


def follow_section(owner, heading, *, table="orders"):
    (commands,) = read_commands(GUIDE, heading)
    return owner.run(commands.replace("orders", table))


@contextlib.contextmanager
def open_past(owner, *, service, table, deleted):
    """Opens the database as it was before the only transaction that has deleted so many rows of the table."""
    list_snapshots, list_commits, open_copy, _, look = read_commands(GUIDE, "Open the database as it was")
    snapshots = owner.run(list_snapshots.replace("shop_db", service))
    snapshot = re.findall(r"^([0-9a-f]{8}) ", snapshots, re.MULTILINE)[-1]
    list_commits = list_commits.replace("shop_db", service).replace("4f1c09ab", snapshot)

    # A first attempt that has ended before the deployment leaves only the volume.
    owner.run(list_commits.partition("&&")[0])
    follow_section(owner, "Remove the copy")

    commits = owner.run(list_commits)
    assert "warning" not in commits
    (commit,) = re.findall(rf"^(\S+ \S+ UTC) +{deleted} +0 +{table}\s*$", commits, re.MULTILINE)
    owner.run(open_copy.replace("2027-01-31 14:03:21.565173 UTC", commit))
    owner.run(look)
    yield
    follow_section(owner, "Remove the copy")
    assert "db-past" not in owner.run("shoal volume ls")
