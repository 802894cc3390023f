"""The commit that this program was made from. The release number is `daemon.VERSION`.

Wheels, Debian packages and source archives have the commit in `commit.txt`: setup.py or `git archive` fills it in. In a
clone the file holds a placeholder, and the commit is read from git's files, which is much faster than running git.
Standard library only: setup.py imports this module.
"""

import re
import subprocess
from functools import cache
from pathlib import Path
from typing import NamedTuple

from daemon import VERSION

ROOT = Path(__file__).parent.parent
STAMP = Path("daemon/commit.txt")
SHORT_DIGITS = 8
GIT_TIMEOUT_S = 30.0
_HASH = "[0-9a-f]{40}|[0-9a-f]{64}"


class Stamp(NamedTuple):
    """The content of `commit.txt`."""

    commit: str
    time_s: int
    number: int = 0
    """The number of commits up to this one; 0 in an archive."""
    dirty: bool = False
    """Tracked files differed from the commit."""

    def text(self) -> str:
        return f"{self.commit} {self.time_s} {self.number}{' dirty' if self.dirty else ''}\n"


def read_stamp(root: Path) -> Stamp | None:
    """None if the file is missing or holds the placeholder."""
    match = re.fullmatch(rf"({_HASH}) (\d+)(?: (\d+))?( dirty)?", _read_or_empty(root / STAMP))
    return Stamp(match[1], int(match[2]), int(match[3] or 0), bool(match[4])) if match else None


@cache
def commit(root: Path = ROOT) -> str:
    """The abbreviated commit, or "" if it is unknown. Read once: a later `git pull` does not change what runs."""
    if stamp := read_stamp(root):
        return stamp.commit[:SHORT_DIGITS] + ("-dirty" if stamp.dirty else "")
    if not (root / ".git").exists():
        return ""
    return (_head_from_files(root) or run_git(root, "rev-parse", "--verify", "HEAD"))[:SHORT_DIGITS]


def with_commit(root: Path = ROOT) -> str:
    """`0.2.0+1a2b3c4d`, for places that have a single field. The commit is build metadata in semantic versioning."""
    return f"{VERSION}+{commit(root)}" if commit(root) else VERSION


def format_banner(root: Path = ROOT) -> str:
    """The output of `shoald --version`, in the form of dockerd's."""
    return f"Shoal version {VERSION}, build {commit(root) or 'unknown'}"


def run_git(root: Path, *arguments: str) -> str:
    """The output of a git command in the clone `root`; "" if git is missing or fails."""
    command = ["git", "--no-optional-locks", *arguments]
    try:
        done = subprocess.run(command, cwd=root, capture_output=True, text=True, timeout=GIT_TIMEOUT_S, check=True)
    except OSError, subprocess.SubprocessError:
        return ""
    return done.stdout.strip()


def _head_from_files(root: Path) -> str:
    """Empty if the repository stores its references in another format (reftable)."""
    directory = root / ".git"
    if directory.is_file():  # a worktree or a submodule
        directory = root / _read_or_empty(directory).removeprefix("gitdir: ")
    head = _read_or_empty(directory / "HEAD")
    if head.startswith("ref: "):
        name, shared = head.removeprefix("ref: "), directory / _read_or_empty(directory / "commondir")
        head = _read_or_empty(shared / name) or _find_packed_ref(_read_or_empty(shared / "packed-refs"), name)
    return head if re.fullmatch(_HASH, head) else ""


def _find_packed_ref(references: str, name: str) -> str:
    return next((line.partition(" ")[0] for line in references.splitlines() if line.endswith(f" {name}")), "")


def _read_or_empty(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""
