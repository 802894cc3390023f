"""Findings about file systems that do not respond. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from api.types.system import StalledPath
from cli.host.doctor.findings import Finding, fault


def judge(stalled: Sequence[StalledPath]) -> Iterator[Finding]:
    for each in stalled:
        yield fault(
            "mounts",
            f"the file system at {each.path} has not responded for {each.seconds} s: "
            "containers that use it cannot start",
            "bring its server back, or unmount it with umount -f (findmnt lists the mounts)",
        )
