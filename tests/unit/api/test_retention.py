"""A rule with a period also keeps the newest snapshots."""

import pytest

from api.rules.volumes.backups import format_retention_flags, parse_retention


@pytest.mark.parametrize(
    ("rule", "flags"),
    [
        ("", ""),
        ("last=1", "--keep-last=1"),
        ("daily=7", "--keep-daily=7 --keep-last=5"),
        ("last=2,daily=7", "--keep-last=5 --keep-daily=7"),
        ("last=9,daily=7", "--keep-last=9 --keep-daily=7"),
    ],
)
def test_the_flags_for_restic(rule, flags):
    assert format_retention_flags(parse_retention(rule)) == flags.split()
