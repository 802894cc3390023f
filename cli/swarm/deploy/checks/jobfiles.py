"""Runs an awaited job again when tracked files that it mounts have changed, such as its migrations.

A copy of such files is part of the job's spec. A bind mount is not, so each revision records a digest of its files.
"""

import hashlib
import os
from collections.abc import Collection
from pathlib import Path

from api.types.labels import SCHEDULE
from api.types.stacks import StackHistory
from cli.swarm.common import git
from cli.swarm.deploy.model import Stack


def force_changed_jobs(stack: Stack, awaited: Collection[str], history: StackHistory) -> dict[str, str]:
    """Returns `Origin.job_files`. A job without a record has nothing to compare with, and does not run for this."""
    good = (revision.origin for revision in reversed(history.revisions) if revision.result.is_good)
    last = next((origin.job_files for origin in good if origin.job_files), {})
    digests = {spec.name: last[spec.name] for spec in stack.unselected if spec.name in last}
    for service in stack.services:
        spec = service.spec
        if spec.name in awaited and spec.mode.is_job and SCHEDULE not in spec.labels and service.project_paths:
            digests[spec.name] = _digest_tracked(service.project_paths)
            if last.get(spec.name, digests[spec.name]) != digests[spec.name]:
                service.force = True
                service.plan_lines.append(f"run {spec.name} again, because files that it mounts have changed")
    return digests


def _digest_tracked(mounted: Collection[str]) -> str:
    """By the names within each mount, so that another clone has the same digest."""
    digest = hashlib.sha256()
    for path in map(Path, sorted(mounted)):
        if path.is_dir():
            files = {name: path / name for name in git.list_tracked(path)}
        else:
            files = dict.fromkeys(git.find_tracked(path.parent, [path.name]) or (), path)
        for name, file in sorted(files.items()):
            digest.update(os.fsencode(name) + b"\0" + _digest_file(file))
    return digest.hexdigest()[:16]


def _digest_file(file: Path) -> bytes:
    try:
        if file.is_symlink() or not file.is_file():
            return os.fsencode(file.readlink())
        with file.open("rb") as content:
            return hashlib.file_digest(content, "sha256").digest()
    except OSError:  # it was deleted, or only the job can read it
        return b""
