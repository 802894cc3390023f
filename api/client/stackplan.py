"""The changes of a `docker stack deploy`, before it runs.

The docker CLI itself runs, against a socket that makes no change (`dryrun.py`), so the report is the CLI's own plan.
The manager then makes the recorded requests on a copy of its state, and so refuses what the deployment would refuse.
"""

from __future__ import annotations

import json
import os
import tempfile
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec

from api.client.apiclient import request
from api.client.dryrun import Change, DryRun
from api.client.stackcli import stack
from api.types.servicestatus import PlannedChange, PlannedResult, PlanRequest
from api.types.swarm import PinnedImage, ServiceSpec

SHOWN_MAX = 100
"""Characters of a value; longer values are cut."""
_DONE = {"create": "made", "update": "updated", "remove": "removed"}
_IMMUTABLE = "only updates to Labels are allowed"


def dry_run(
    target: Path,
    arguments: Sequence[str],
    text: str | None = None,
    user: int | None = None,
    cancelled: threading.Event | None = None,
) -> list[Change]:
    """The docker CLI's intended changes. `text`, `user`, `cancelled`: see `stackcli.stack`."""
    rehearsal = DryRun(target)
    with tempfile.TemporaryDirectory(prefix="shoald-plan-") as directory:
        socket = Path(directory) / "docker.sock"
        with rehearsal.listen(socket):
            if user is not None:
                os.chown(directory, user, user)
                os.chown(socket, user, user)
            stack(socket, ["deploy", *arguments], text, user, cancelled)
    return rehearsal.changes


def describe(target: Path, changes: Sequence[Change]) -> Iterator[str]:
    """A line for each object to be made, removed or refused, and for each service its changes."""
    return lines(changes, evaluate(target, changes))


def evaluate(target: Path, changes: Sequence[Change]) -> list[PlannedResult]:
    """What the manager would do with each change."""
    planned = [PlannedChange(verb=each.verb, kind=each.kind, ref=each.ref, body=each.body) for each in changes]
    version = changes[0].version if changes else ""
    content = request(target, "POST", f"{version}/swarm/plan", PlanRequest(changes=planned))
    return msgspec.json.decode(content, type=list[PlannedResult])


def lines(changes: Sequence[Change], results: Sequence[PlannedResult]) -> Iterator[str]:
    """Pure."""
    for change, result in zip(changes, results, strict=True):
        what = f"{change.kind.removesuffix('s')} {result.name}"
        if result.error:
            hint = ". Its data cannot change: give the new version another name" * (result.error == _IMMUTABLE)
            yield f"{what} cannot be {_DONE[change.verb]}: {result.error}{hint}"
        elif change.verb != "update":
            yield f"{what} would be {_DONE[change.verb]}"
        elif result.before is not None and result.after is not None:
            yield from compared(result.before, result.after, result.effect)
        elif result.labels_change:
            yield f"{what} would get new labels"
        yield from (f"warning: {what}: {warning}" for warning in result.warnings)


def compared(before: ServiceSpec, after: ServiceSpec, effect: str) -> Iterator[str]:
    """The changes of a service's update, and their effect on its tasks. Pure."""
    old, new = flat(before), flat(after)
    changed = [name for name in sorted(old.keys() | new.keys()) if old.get(name) != new.get(name)]
    if changed:
        yield f"service {after.name} would change; {effect or 'its tasks stay'}"
    elif effect:
        yield f"service {after.name} would not change, but {effect}"
    for name in changed:
        yield f"    {name}: {_change(old.get(name), new.get(name))}"


def flat(spec: msgspec.Struct, path: str = "") -> dict[str, Any]:
    """A spec's values other than defaults, by path; lists and maps are whole."""
    found: dict[str, Any] = {}
    for field in msgspec.structs.fields(spec):
        value = getattr(spec, field.name)
        name = f"{path}.{field.encode_name}".strip(".")
        if isinstance(value, PinnedImage):
            found[name] = value.id
        elif isinstance(value, msgspec.Struct):
            found |= flat(value, name)
        elif (value or (value == 0 and field.name == "replicas")) and value != field.default:
            found[name] = msgspec.to_builtins(value)
    return found


def _change(old: Any, new: Any) -> str:
    """Long values are shortened to the part where they begin to differ."""
    texts = ["nothing" if value is None else json.dumps(value, ensure_ascii=False) for value in (old, new)]
    same = next((at for at, (one, other) in enumerate(zip(*texts, strict=False)) if one != other), 0)
    start = max(same - SHOWN_MAX // 5, 0) if max(map(len, texts)) > SHOWN_MAX else 0
    end = start + SHOWN_MAX
    return " -> ".join("…" * bool(start) + text[start:end] + "…" * (len(text) > end) for text in texts)
