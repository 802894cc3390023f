"""Figures of a member's work."""

from __future__ import annotations

import msgspec

from base.histogram import Durations


class Figures(msgspec.Struct):
    """Counted from the member's start on."""

    proposals: int = 0
    """Entries proposed here."""
    leaders: int = 0
    """Number of changes to another leader, as seen by this member."""
    commits: Durations = msgspec.field(default_factory=Durations)
    """From the proposal of an entry until its application here."""
    snapshots: Durations = msgspec.field(default_factory=Durations)
