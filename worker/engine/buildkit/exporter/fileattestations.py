"""Attestations of exported files, written beside them. Blocking."""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterator, Sequence

from api.types.build import Attestation
from worker.engine.files.tree import remove_at
from worker.engine.images.attestations import Subject, statement


def write_statements(root: int, attestations: Sequence[Attestation]) -> None:
    """Write each statement into the directory, about all files that are there."""
    subjects = sorted(_files(root), key=lambda subject: subject.name)
    for each in attestations:
        remove_at(root, each.file)  # a file of the image may have this name
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
        with os.fdopen(os.open(each.file, flags, 0o600, dir_fd=root), "wb") as file:
            file.write(statement(each, subjects))


def _files(root: int) -> Iterator[Subject]:
    """All regular files. Links are not followed."""
    for where, _, names, directory in os.fwalk(".", dir_fd=root):
        for name in names:
            if stat.S_ISREG(os.stat(name, dir_fd=directory, follow_symlinks=False).st_mode):
                path = os.fsencode(os.path.normpath(f"{where}/{name}")).decode(errors="replace")
                with os.fdopen(os.open(name, os.O_RDONLY | os.O_NOFOLLOW, dir_fd=directory), "rb") as file:
                    yield Subject(path, hashlib.file_digest(file, "sha256").hexdigest())
