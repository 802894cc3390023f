"""This program's own source, from which `script/package` builds the Debian package.

A clone packs its files on demand. Wheels carry the finished archive, because they lack the lock files, the manual and
the scripts. Standard library only: setup.py imports this module.
"""

import io
import sys
import tarfile
import time
from collections.abc import Iterator
from pathlib import Path

from daemon import VERSION
from daemon.version import ROOT, SHORT_DIGITS, STAMP, Stamp, read_stamp, run_git

ARCHIVE = Path("daemon/source.tar.gz")
CODE = (
    *("api", "base", "ca", "cli", "daemon", "manager", "raft", "worker", "shoal.py"),
    *("pyproject.toml", "setup.py", "README.md"),
)
PACKAGING = (
    *(".python-version", "CHANGELOG.md", "docs"),
    *("requirements/build.txt", "requirements/fetch.txt", "requirements/python.txt", "requirements/run.txt"),
    *("script/manual.py", "script/notices.py", "script/package", "script/runtime", "script/runtime.py"),
)
"""MANIFEST.in lists these too."""


def find_stamp(root: Path = ROOT) -> Stamp | None:
    """None for a copy of the files that has neither .git nor a recorded commit."""
    if (recorded := read_stamp(root)) or not (root / ".git").exists():
        return recorded
    history = [line.split() for line in run_git(root, "rev-list", "--timestamp", "HEAD").splitlines()]
    if not history:
        sys.stderr.write("warning: git cannot read this clone, so the package version has no commit\n")
        return None
    # The newest time of all ancestors never decreases, even if a committer's clock was wrong.
    newest_s = max(int(time_s) for time_s, _ in history)
    dirty = bool(run_git(root, "status", "--porcelain", "--untracked-files=no"))
    return Stamp(history[0][1], newest_s, len(history), dirty)


def package_version(root: Path = ROOT) -> str:
    """`RELEASE+TIME.NUMBER.gCOMMIT`, which pip and dpkg sort in the same way (docs/contributing/releasing.md)."""
    stamp = find_stamp(root)
    if stamp is None:
        return VERSION
    moment = time.strftime("%Y%m%d%H%M%S", time.gmtime(stamp.time_s))
    return f"{VERSION}+{moment}.{stamp.number}.g{stamp.commit[:SHORT_DIGITS]}{'.dirty' if stamp.dirty else ''}"


def is_complete(root: Path = ROOT) -> bool:
    """Whether `build_archive` has everything that it needs."""
    return (root / ARCHIVE).exists() or all((root / name).exists() for name in (*CODE, *PACKAGING))


def build_archive(root: Path = ROOT) -> bytes:
    """A compressed tar file. It has no .git, so it records the commit. Raises OSError."""
    if (root / ARCHIVE).exists():
        return (root / ARCHIVE).read_bytes()
    stamp = find_stamp(root)
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=6) as tar:
        for path in _list_source_files(root):
            content = stamp.text().encode() if stamp and path == STAMP else (root / path).read_bytes()
            # The owners and modes of the user's machine must not reach a host.
            entry = tarfile.TarInfo(path.as_posix())
            entry.size = len(content)
            entry.mode = 0o755 if content.startswith(b"#!") else 0o644
            entry.mtime = stamp.time_s if stamp else int(time.time())
            tar.addfile(entry, io.BytesIO(content))
    return packed.getvalue()


def _list_source_files(root: Path) -> Iterator[Path]:
    """Of a clone, only what git tracks: a key or a link that the user has left in it must not reach the hosts."""
    tracked = set(run_git(root, "ls-files", "-z").split("\0")) - {""} if (root / ".git").exists() else set()
    for name in (*CODE, *PACKAGING):
        if not (root / name).is_dir():
            yield Path(name)
            continue
        for file in sorted((root / name).rglob("*")):
            path = file.relative_to(root)
            is_hidden = any(part.startswith(".") or part == "__pycache__" for part in path.parts)
            is_untracked = bool(tracked) and path.as_posix() not in tracked
            if file.is_file() and not (is_hidden or is_untracked or file.is_symlink()):
                yield path


if __name__ == "__main__":
    sys.stdout.buffer.write(build_archive())
