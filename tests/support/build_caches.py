"""Shared by the tests of build caches."""

import re
from pathlib import Path

from lab.network import REGISTRY
from tests.integration.cli import Cli

DOCKERFILE = f"""FROM {REGISTRY}:5000/library/busybox AS made
ARG WHO=you
ENV GREETING=hello
WORKDIR /w
COPY *.txt dir ./
RUN env >said && cat /proc/sys/kernel/random/uuid >once
FROM {REGISTRY}:5000/library/busybox
COPY --chmod=640 a.txt /kept/
COPY --from=made /w /w
RUN cat /w/b >/b
"""
BELOW = ["WORKDIR /w", "COPY *.txt dir ./", "RUN env >said && cat /proc/sys/kernel/random/uuid >once"]
"""The steps of the first stage, whose files are in no result."""


def build(docker: Cli, context: Path, *options: str) -> list[str]:
    """Returns the steps that were not found in a cache."""
    code, stderr = docker.run_with_stderr("build", "--progress=plain", *options, str(context))
    assert code == 0, stderr
    titles = dict(re.findall(r"^#(\d+) \[(?!internal)[^]]* \d/\d\] (?!FROM)(.*)$", stderr, re.MULTILINE))
    # BuildKit says only of some that they are cached, and of others that their layers come.
    cached = re.findall(r"^#(\d+) (?:CACHED|sha256:|extracting sha256:)", stderr, re.MULTILINE)
    return [title for number, title in titles.items() if number not in cached]


def forget(docker: Cli) -> None:
    for kind in ("builder", "system"):
        docker(kind, "prune", "-af")
