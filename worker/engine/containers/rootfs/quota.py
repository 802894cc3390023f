"""The size limit of a container's writable layer (`--storage-opt size=`), as a project quota. Blocking.

The upper and the work directory share a project, because the overlay moves files from one to the other. The log is
outside it. The file system stores the project and its limit, so the engine keeps no record of them.
"""

import contextlib
import secrets
import threading
from collections.abc import Iterator
from pathlib import Path

from worker.engine.syscalls import projectquota

PROJECTS = range(1 << 30, 1 << 31)
"""Administrators, dockerd and the kubelet count up from small numbers."""
_MOUNT_BYTES = 1 << 20
_choosing = threading.Lock()


def set_limit(upper: Path, work: Path, size: int) -> None:
    """Give the empty directories of a new container a project with this limit. Raises OSError."""
    with _choosing:
        project = secrets.choice(PROJECTS)
        while not projectquota.is_unused(work, project):
            project = secrets.choice(PROJECTS)
        projectquota.assign(work, project)
    projectquota.assign(upper, project)
    projectquota.set_limit(work, project, size)


@contextlib.contextmanager
def room_to_mount(work: Path) -> Iterator[None]:
    """Raise the container's limit, if it has one, for the call that mounts its overlay. An overlay that cannot
    create its work files becomes read-only, and then a full container could not even delete files."""
    project, size = _own_project(work), 0
    if project:
        with contextlib.suppress(OSError):  # the file system is now mounted without quotas
            size = projectquota.get_limit(work, project)
    if size:
        projectquota.set_limit(work, project, size + _MOUNT_BYTES)
    try:
        yield
    finally:
        if size:
            projectquota.set_limit(work, project, size)


def release(work: Path) -> None:
    """Remove the limit of a container, if it has one, so that its project is unused after its files are gone."""
    if project := _own_project(work):
        with contextlib.suppress(OSError):  # the file system is now mounted without quotas
            projectquota.set_limit(work, project, 0)


def _own_project(work: Path) -> int:
    """0 for none. A project that is inherited from the data root is the administrator's."""
    try:
        project = projectquota.project_of(work)  # unlike upper, it is out of the container's reach
        return project if project in PROJECTS and project != projectquota.project_of(work.parent) else 0
    except OSError:
        return 0
