"""Attestations of exported files, written beside them. Blocking."""

import hashlib
import os
from collections.abc import Iterator, Sequence

from api.types.build import Attestation
from worker.engine.files.root import Root
from worker.engine.files.tree import remove_at
from worker.engine.images.attestations import Subject, encode_statement


def write_statements(root: int, attestations: Sequence[Attestation]) -> None:
    """Write each statement into the directory, about all files that are there."""
    subjects = sorted(_iter_regular_files(root), key=lambda subject: subject.name)
    for attestation in attestations:
        remove_at(root, attestation.file)  # a file of the image may have this name
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
        with os.fdopen(os.open(attestation.file, flags, 0o600, dir_fd=root), "wb") as file:
            file.write(encode_statement(attestation, subjects))


def _iter_regular_files(root: int) -> Iterator[Subject]:
    """All regular files. Links are not followed."""
    for directory, entry in Root(root).walk_entries():
        if entry.is_file:
            path = os.fsencode(directory.path_of(entry.name)).decode(errors="replace")
            with Root(directory.fd).open_file(entry.name, follow=False) as file:
                yield Subject(path, hashlib.file_digest(file, "sha256").hexdigest())
