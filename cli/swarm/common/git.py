"""What git knows about a project. Without git or a repository, it knows nothing, which is no error."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Collection
from pathlib import Path
from typing import Final

TIMEOUT_S: Final = 30
_COMMIT: Final = re.compile(r"([0-9a-f]{7,64})\+?")


def describe(directory: Path) -> str:
    """Returns the checkout's commit, with + after uncommitted changes."""
    return (_run(directory, "describe", "--always", "--abbrev=12", "--dirty=+", "--exclude=*") or "").strip()


def subject(directory: Path) -> str:
    """Returns the first line of the checkout's commit."""
    return (_run(directory, "log", "-1", "--no-show-signature", "--format=%s") or "").strip()


def find_tracked(directory: Path, paths: Collection[str]) -> set[str] | None:
    """Returns those of the paths, relative to `directory`, that git tracks; None without a repository."""
    listed = _run(directory, "--literal-pathspecs", "ls-files", "-z", "--recurse-submodules", "--", *paths)
    return None if listed is None else set(listed.split("\0")) & set(paths)


def find_modified(directory: Path, paths: Collection[str]) -> list[str]:
    """Returns those of these tracked paths that differ from the last commit."""
    if not paths:
        return []
    words = (
        "--literal-pathspecs",
        "diff",
        "--no-ext-diff",
        "--name-only",
        "--diff-filter=M",
        "--relative",
        "-z",
        "HEAD",
    )
    return sorted(set((_run(directory, *words, "--", *paths) or "").split("\0")) & set(paths))


def list_missing(directory: Path, live: str, deployed: str) -> list[str]:
    """Returns the commits of `live` that `deployed` lacks, each with its subject, and the newest first."""
    # A stack's certificate writes the history, so its text must not become an option or a revision expression.
    live_match, deployed_match = _COMMIT.fullmatch(live), _COMMIT.fullmatch(deployed)
    if live_match is None or deployed_match is None or live_match[1] == deployed_match[1]:
        return []
    # In a shallow clone, a commit can be an ancestor without git knowing it.
    if (_run(directory, "rev-parse", "--is-shallow-repository") or "").strip() != "false":
        return []
    commits = f"{deployed_match[1]}..{live_match[1]}"
    return (
        _run(directory, "log", "--no-show-signature", "--abbrev=12", "--format=%h %s", commits, "--") or ""
    ).splitlines()


def _run(directory: Path, *arguments: str) -> str | None:
    try:
        done = subprocess.run(
            ["git", *arguments],
            cwd=directory,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return None
    return None if done.returncode else done.stdout
