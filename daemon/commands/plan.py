"""`shoald plan -c compose.yaml STACK`: the changes of a `docker stack deploy`, before it runs.

The docker CLI itself runs, against a socket that makes no change (`dryrun.py`), so the report is the CLI's own plan.
The manager then makes the recorded requests on a copy of its state, and so refuses what the deployment would refuse.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec

from api.errors import InvalidArgument
from api.types.servicestatus import PlannedChange, PlannedResult, PlanRequest
from api.types.swarm import PinnedImage, ServiceSpec
from daemon.commands.apiclient import request, socket_of
from daemon.commands.dryrun import Change, DryRun
from daemon.hosts import DEFAULT_HOST
from daemon.stackcli import stack

SHOWN_MAX = 100
"""Characters of a value; longer values are cut."""
_DONE = {"create": "made", "update": "updated", "remove": "removed"}
_IMMUTABLE = "only updates to Labels are allowed"


def main(words: Sequence[str]) -> str:
    """Returns the text for the user. Raises the docker CLI's complaints about the file, NotFound without a docker
    CLI, and InvalidArgument after printing a plan with a refusal."""
    parser = argparse.ArgumentParser(prog="shoald plan", description="Preview what `docker stack deploy` would change.")
    parser.add_argument("-c", "--compose-file", action="append", required=True, help="as for docker stack deploy")
    parser.add_argument("--prune", action="store_true", help="as for docker stack deploy")
    parser.add_argument("-H", "--host", default=DEFAULT_HOST, help="unix socket of a manager's daemon")
    parser.add_argument("stack")
    given = parser.parse_args(list(words))
    target = socket_of(given.host)
    files = [word for file in given.compose_file for word in ("-c", file)]
    changes = dry_run(target, [*files, *["--prune"] * given.prune, given.stack])
    results = evaluate(target, changes)
    text = "\n".join(lines(changes, results)) or "nothing would change"
    refusal = next((result for result in results if result.error), None)
    if refusal is None:
        return text
    with contextlib.suppress(BrokenPipeError):
        sys.stdout.write(f"{text}\n")
        sys.stdout.flush()
    raise InvalidArgument(f"docker stack deploy would fail at {refusal.name}: {refusal.error}")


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
