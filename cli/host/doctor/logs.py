"""Findings about the logs of containers. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from api.types.system import LogRotation
from cli.host.doctor.findings import Finding, warning


def diagnose(rotation: LogRotation) -> Iterator[Finding]:
    if rotation.unlimited_by_default:
        yield warning(
            "logs",
            "container logs are not rotated, and can fill the disk",
            'set "log-opts": {"max-size": "50m", "max-file": "5"} in /etc/shoal/daemon.json, and restart shoald',
        )
