"""The state of the rotation, in tests/rotation.json.

The round is stored, not derived from the commit, because any new commit would then escape a failing share. The shares
are stored, not computed from the costs, because a job that changed its share could miss its turn.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace

from tests.runner.catalog import ROOT

FILE = ROOT / "tests/rotation.json"
SHARES = range(1, 7)


@dataclass(frozen=True)
class Rotation:
    round: int
    """From 1. It selects the share and the new seeds."""
    since: str
    """The commit that passed the round before."""
    shares: dict[str, int]
    """By the job's name."""

    def __post_init__(self) -> None:
        for job, share in self.shares.items():
            if share not in SHARES:
                raise ValueError(f"{job} has the share {share!r}, which never runs")

    @property
    def share(self) -> int:
        return SHARES[(self.round - 1) % len(SHARES)]

    def share_of(self, job: str) -> int:
        """A job that was never recorded has a share too."""
        return self.shares.get(job, SHARES[zlib.crc32(job.encode()) % len(SHARES)])

    def with_jobs(self, weights: Mapping[str, float]) -> Rotation:
        """With exactly these jobs. Known ones keep their share, and each new one goes to the lightest."""
        shares = {job: share for job, share in self.shares.items() if job in weights}
        for new in sorted(weights.keys() - shares.keys(), key=lambda job: (-weights[job], job)):
            shares[new] = min(SHARES, key=lambda share: sum(weights[job] for job in shares if shares[job] == share))
        return replace(self, shares=dict(sorted(shares.items())))


def read() -> Rotation:
    return Rotation(**json.loads(FILE.read_text()))


def write(rotation: Rotation) -> None:
    FILE.write_text(json.dumps(asdict(rotation), indent=1) + "\n")
