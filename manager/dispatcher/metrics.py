"""Metrics of a dispatcher's work."""

import msgspec

from base.histogram import DurationHistogram


class Metrics(msgspec.Struct):
    """Over all terms of this manager as leader."""

    assignments: int = 0
    """Messages with assignments."""
    delays: DurationHistogram = msgspec.field(default_factory=DurationHistogram)
    """From the making of a task to its run."""
