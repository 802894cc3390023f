"""Finds the files that no snapshot may have: the site's key, and the credentials of a repository."""

import asyncio
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from api.errors import Internal
from api.types.volumeorders import Fingerprint
from ca import fingerprints
from worker.volumes import programs

_WHITE_SPACE_MAX: Final = 8


async def find(directory: Path, secrets: Sequence[Fingerprint]) -> list[str]:
    """Return their paths below a directory to which nothing writes. They are known by their content, so a copy under
    any name is found."""
    if not secrets:
        return []
    sizes = [
        word
        for secret in secrets
        for word in ("-o", "-size", f"+{secret.size - 1}c", "-size", f"-{secret.size + _WHITE_SPACE_MAX + 1}c")
    ]
    argv = ["find", ".", "-type", "f", "(", *sizes[1:], ")", "-printf", r"%P\0"]
    code, listed, errors = await programs.output(argv, cwd=directory)
    if code:
        raise Internal(f"failed to search the files for the site's key: {programs.first_lines(errors)}")
    candidates = [os.fsdecode(path) for path in listed.split(b"\0")[:-1]]
    return await asyncio.to_thread(_select_matching, directory, candidates, secrets)


def _select_matching(directory: Path, paths: Sequence[str], secrets: Sequence[Fingerprint]) -> list[str]:
    matching = []
    for path in sorted(paths):
        content = (directory / path).read_bytes()
        if any(fingerprints.matches(secret, content) for secret in secrets):
            matching.append(path)
    return matching
