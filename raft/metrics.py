"""Metrics of a member's work."""

import msgspec

from base.histogram import DurationHistogram


class Metrics(msgspec.Struct):
    """Counted from the member's start on."""

    proposals: int = 0
    """Entries proposed here."""
    leaders: int = 0
    """Number of changes to another leader, as seen by this member."""
    commits: DurationHistogram = msgspec.field(default_factory=DurationHistogram)
    """From the proposal of an entry until its application here."""
    snapshots: DurationHistogram = msgspec.field(default_factory=DurationHistogram)
