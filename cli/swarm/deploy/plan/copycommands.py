"""The commands with which a user finishes a refused edit with the data. Pure."""

import csv
import io
import posixpath
import re
import shlex
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from api.types.dataplan import CopyStep, Refusal
from cli.swarm.deploy.model import STACK
from cli.swarm.deploy.plan.dataplan import ALLOW_EMPTY

IMAGE: Final = "busybox"
NAME_MAX: Final = 50


def format_commands(stack: str, refusals: Sequence[Refusal]) -> list[str]:
    """Return the lines to print; none if no refusal has a copy. The commands are indented."""
    refusals = _without_conflicts(refusals)
    planned = [refusal.copy for refusal in refusals if refusal.copy is not None]
    if not planned:
        return []
    stop = {name: count for copy in planned for name, count in copy.stop.items()}
    start = {name: count for copy in planned for name, count in copy.start.items()}
    steps = dict.fromkeys(step for copy in planned for step in copy.steps)
    flags = dict.fromkeys(
        f"{ALLOW_EMPTY}={shlex.quote(refusal.place)}"
        for refusal in refusals
        if refusal.copy and refusal.copy.needs_flag
    )
    lines = ["To make this change with the data, copy it. Stop if a command fails:"]
    if stop:
        lines.append(f"  {_format_scale(dict.fromkeys(stop, 0))}")
    lines += [f"  {command}" for step in steps for command in _format_step(stack, step)]
    again = f"Then deploy again with {' '.join(flags)}" if flags else "Then deploy again"
    lines += [f"{again}, and run:", f"  {_format_scale(start)}"] if start else [again]
    # A deployment would take a part of the files for the user's copy.
    failure = "If a copy fails, remove its job and the files that it has copied before you deploy again"
    return [*lines, f"{failure}. To start the present version, run {_format_scale(stop)}" if stop else failure]


def _format_scale(counts: Mapping[str, int]) -> str:
    return " ".join(["shoal scale", *(f"{name}={count}" for name, count in sorted(counts.items()))])


def _without_conflicts(refusals: Sequence[Refusal]) -> list[Refusal]:
    """Only the user knows which of several places a new one continues."""
    steps = {step for refusal in refusals if refusal.copy is not None for step in refusal.copy.steps}
    counts = Counter(map(_destination_of, steps))
    return [
        refusal
        for refusal in refusals
        if refusal.copy is not None and all(counts[_destination_of(step)] == 1 for step in refusal.copy.steps)
    ]


def _destination_of(step: CopyStep) -> tuple[str, str, str]:
    return step.node_id, step.destination, step.destination_path


def _format_step(stack: str, step: CopyStep) -> Iterator[str]:
    """A job needs no login on the node. The docker CLI waits until it has completed."""
    name = f"copy-{re.sub(r'[^A-Za-z0-9]+', '-', step.destination).strip('-')[-NAME_MAX:]}"
    source, destination = posixpath.join("/old", step.source_path), posixpath.join("/new", step.destination_path)
    copy = ["cp", "-a", posixpath.join(source, "."), destination]
    if step.destination_path:
        copy = ["sh", "-c", f"{shlex.join(['mkdir', '-p', destination])} && {shlex.join(copy)}"]
    if step.destination.startswith("/"):
        yield f"{shlex.join(['mkdir', '-p', step.destination])}  # on {step.node}"
    # The label lets `shoal rm --volumes` find the new volume.
    label = [] if step.destination.startswith("/") else [f"volume-label={STACK}={stack}"]
    options = ["--name", name, "--mode", "replicated-job", "--restart-condition", "none"]
    options += ["--constraint", f"node.id=={step.node_id}"]
    options += ["--mount", _format_mount(step.source, "/old", ["readonly"])]
    options += ["--mount", _format_mount(step.destination, "/new", label)]
    yield f"{shlex.join(['docker', 'service', 'create', *options, IMAGE, *copy])} && docker service rm {name}"


def _format_mount(place: str, target: str, options: Sequence[str]) -> str:
    """The docker CLI reads the value as CSV."""
    kind = ["type=bind"] if place.startswith("/") else []
    text = io.StringIO()
    csv.writer(text, lineterminator="").writerow([*kind, f"source={place}", f"target={target}", *options])
    return text.getvalue()
