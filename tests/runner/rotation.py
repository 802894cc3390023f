"""The shares of the rotation, in tests/rotation.json, and the day that selects one of them.

The shares are stored, not computed from the costs, because a new test would then move other jobs, and a job that has
just failed could miss its turn.
"""

import json
import time
import zlib
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from daemon import version
from tests.runner.catalog import ROOT

FILE = ROOT / "tests/rotation.json"
SHARES = range(1, 9)
"""Not seven, or two shares would run only for commits on weekends."""
DAY_S = 24 * 60 * 60


@dataclass(frozen=True)
class Rotation:
    day: int
    """See `commit_day`. It selects CI's share and the new seeds."""
    shares: dict[str, int]
    """By the job's name."""

    def __post_init__(self) -> None:
        for job, share in self.shares.items():
            if share not in SHARES:
                raise ValueError(f"{job} has the share {share!r}, which never runs")

    @property
    def share(self) -> int:
        return SHARES[self.day % len(SHARES)]

    def share_of(self, job: str) -> int:
        """A job that was never recorded has a share too."""
        return self.shares.get(job, SHARES[zlib.crc32(job.encode()) % len(SHARES)])

    def with_jobs(self, weights: Mapping[str, float]) -> Rotation:
        """With exactly these jobs. Known ones keep their share, and each new one goes to the lightest."""
        shares = {job: share for job, share in self.shares.items() if job in weights}
        for new in sorted(weights.keys() - shares.keys(), key=lambda job: (-weights[job], job)):
            shares[new] = min(SHARES, key=lambda share: sum(weights[job] for job in shares if shares[job] == share))
        return replace(self, shares=dict(sorted(shares.items())))


def commit_day(root: Path = ROOT) -> int:
    """Returns the committer's date of this checkout in UTC, as days since 1970, or today if the commit is unknown.

    With the exact time, any further commit would escape a share or a seed that has just failed.
    """
    if (root / ".git").exists() and (head := version.run_git(root, "rev-list", "--timestamp", "--max-count=1", "HEAD")):
        return int(head.split()[0]) // DAY_S
    stamp = version.read_stamp(root)
    return (stamp.time_s if stamp else int(time.time())) // DAY_S


def read() -> Rotation:
    return Rotation(commit_day(), json.loads(FILE.read_text()))


def write(rotation: Rotation) -> None:
    FILE.write_text(json.dumps(rotation.shares, indent=1) + "\n")
