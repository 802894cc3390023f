"""What git knows about a project. Without git or a repository, it knows nothing, which is no error."""

import os
import re
import subprocess
from collections.abc import Collection
from pathlib import Path
from typing import Final

TIMEOUT_S: Final = 30
_COMMIT: Final = re.compile(r"([0-9a-f]{7,64})\+?")


def describe(directory: Path) -> str:
    """Returns the checkout's commit, with + after uncommitted changes. Empty if git tracks nothing in the directory, as
    in an archive that was unpacked inside another repository."""
    if not _run(directory, "ls-files"):
        return ""
    return (_run(directory, "describe", "--always", "--abbrev=12", "--dirty=+", "--exclude=*") or "").strip()


def subject(directory: Path) -> str:
    """Returns the first line of the checkout's commit."""
    return (_run(directory, "log", "-1", "--no-show-signature", "--format=%s") or "").strip()


def commit_time(directory: Path) -> int:
    """Returns when the checkout's commit was made, in seconds since 1970; 0 without one."""
    text = (_run(directory, "log", "-1", "--no-show-signature", "--format=%ct") or "").strip()
    return int(text) if text.isdecimal() else 0


def find_top(directory: Path) -> Path | None:
    """Returns the top of the repository, also if git is missing or refuses it."""
    return next((path for path in (directory, *directory.parents) if os.path.exists(path / ".git")), None)


def describe_refusal(directory: Path) -> str:
    """Returns a warning if there is a repository that git does not read, such as one of another user."""
    done = _execute(directory, "rev-parse", "--git-dir") if find_top(directory) is not None else None
    if done is None or not done.returncode:
        return ""
    reason = " ".join(done.stderr.split())
    return f"git cannot read this repository, so its commit and its tracked files are unknown: {reason}"


def list_tracked(directory: Path) -> set[str]:
    """Returns all files below the directory that git tracks, relative to it."""
    return set((_run(directory, "ls-files", "-z", "--recurse-submodules") or "").split("\0")) - {""}


def find_tracked(directory: Path, paths: Collection[str]) -> set[str] | None:
    """Returns those of the paths, relative to `directory`, that git tracks. None if it tracks nothing there, as without
    a repository, or in an archive that was unpacked inside another one."""
    tracked = list_tracked(directory)
    return tracked & set(paths) if tracked else None


def find_ignored(directory: Path, paths: Collection[str]) -> set[str]:
    """Returns those of the paths, relative to `directory`, that git ignores. They need not exist."""
    if not paths:
        return set()
    return set((_run(directory, "-c", "core.quotePath=false", "check-ignore", "--", *paths) or "").splitlines())


def differs_from_commit(path: Path) -> bool:
    """Whether a fresh clone would get other bytes, apart from line ends. `git diff` cannot tell, because it obeys
    filters and `--skip-worktree`. Raises OSError."""
    real = path.resolve()  # a link's target may be untracked, or in a submodule
    # Both are read as text, which makes all line ends equal, and in an encoding that keeps every other byte.
    done = _execute(real.parent, "cat-file", "blob", f"HEAD:./{real.name}", encoding="latin-1")
    return done is None or bool(done.returncode) or done.stdout != real.read_text(encoding="latin-1")


def list_missing(directory: Path, live: str, deployed: str) -> list[str]:
    """Returns the commits of `live` that `deployed` lacks, each with its subject, and the newest first."""
    # A stack's certificate writes the history, so its text must not become an option or a revision expression.
    live_match, deployed_match = _COMMIT.fullmatch(live), _COMMIT.fullmatch(deployed)
    if live_match is None or deployed_match is None or live_match[1] == deployed_match[1]:
        return []
    # In a shallow clone, a commit can be an ancestor without git knowing it.
    if is_shallow(directory):
        return []
    # A commit that was rebased or picked is still deployed, under another ID.
    commits = ("--cherry-pick", "--right-only", "--no-merges", f"{deployed_match[1]}...{live_match[1]}")
    return (
        _run(directory, "log", "--no-show-signature", "--abbrev=12", "--format=%h %s", *commits, "--") or ""
    ).splitlines()


def is_shallow(directory: Path) -> bool:
    return (_run(directory, "rev-parse", "--is-shallow-repository") or "").strip() == "true"


def list_root_commits(directory: Path) -> list[str]:
    """Returns the commits without parents, which identify a repository. Empty for a shallow clone."""
    if is_shallow(directory):
        return []
    return (_run(directory, "rev-list", "--max-parents=0", "--reverse", "HEAD", "--") or "").split()


def is_ancestor(directory: Path, earlier: str, later: str) -> bool:
    """False also if git does not know. Uncommitted changes do not count."""
    earlier_match, later_match = _COMMIT.fullmatch(earlier), _COMMIT.fullmatch(later)
    if earlier_match is None or later_match is None:
        return False
    return _run(directory, "merge-base", "--is-ancestor", earlier_match[1], later_match[1]) is not None


def identify_files(directory: Path, paths: Collection[str]) -> dict[str, str]:
    """Returns the IDs of these files in the checkout's commit, by their paths in the repository. Empty unless the
    commit has all of them."""
    real = {os.path.realpath(path) for path in paths}
    listed = _run(directory, "--literal-pathspecs", "ls-tree", "--full-name", "-z", "HEAD", "--", *sorted(real))
    entries = [entry.partition("\t") for entry in (listed or "").split("\0") if entry]
    return {name: head.split()[-1] for head, _, name in entries} if len(entries) == len(real) else {}


def _run(directory: Path, *arguments: str) -> str | None:
    done = _execute(directory, *arguments)
    return None if done is None or done.returncode else done.stdout


def _execute(directory: Path, *arguments: str, encoding: str = "utf-8") -> subprocess.CompletedProcess[str] | None:
    try:
        return subprocess.run(
            ["git", *arguments],
            cwd=directory,
            capture_output=True,
            encoding=encoding,
            errors="replace",
            timeout=TIMEOUT_S,
            check=False,
        )
    except OSError, subprocess.TimeoutExpired:
        return None
