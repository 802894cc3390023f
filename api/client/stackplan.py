"""The changes of a `docker stack deploy`, before it runs.

The docker CLI itself runs, against a socket that makes no change (`dryrun.py`), so the report is the CLI's own plan.
The manager then makes the recorded requests on a copy of its state, and so refuses what the deployment would refuse.
"""

import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from api.client.client import Client
from api.client.dryrun import Change, DryRun
from api.client.stackcli import run_docker_stack
from api.rules.specs.specdiff import describe_differences
from api.types.servicestatus import PlannedChange, PlannedResult, PlanRequest
from api.types.swarm import ServiceSpec

_DONE = {"create": "made", "update": "updated", "remove": "removed"}
_KINDS = ("networks", "secrets", "configs", "services")


def dry_run(client: Client, arguments: Sequence[str]) -> list[Change]:
    """The docker CLI's intended changes."""
    proxy = DryRun(client)
    with tempfile.TemporaryDirectory(prefix="shoald-plan-") as directory:
        socket = Path(directory) / "docker.sock"
        with proxy.listen(socket):
            run_docker_stack(socket, ["deploy", *arguments])
    return proxy.changes


def evaluate(client: Client, changes: Sequence[Change]) -> list[PlannedResult]:
    """What the manager would do with each change."""
    planned = [
        PlannedChange(verb=change.verb, kind=change.kind, ref=change.ref, body=change.body) for change in changes
    ]
    version = changes[0].version if changes else ""
    return client.post(f"{version}/swarm/plan", list[PlannedResult], PlanRequest(changes=planned))


def format_plan(
    changes: Sequence[Change], results: Sequence[PlannedResult], *, show_values: bool = False
) -> Iterator[str]:
    """A line for each object to be made, removed or refused, and for each service its changes. Pure."""
    # The docker CLI sends the objects of a kind in an order that varies, and a confirmed plan must stay the same.
    pairs = sorted(zip(changes, results, strict=True), key=lambda pair: (_KINDS.index(pair[0].kind), pair[1].name))
    for change, result in pairs:
        what = f"{change.kind.removesuffix('s')} {result.name}"
        if result.error:
            immutable = change.verb == "update" and change.kind in ("secrets", "configs")
            hint = ". Its data cannot change: give the new version another name" if immutable else ""
            yield f"{what} cannot be {_DONE[change.verb]}: {result.error}{hint}"
        elif change.verb != "update":
            yield f"{what} would be {_DONE[change.verb]}"
        elif result.before is not None and result.after is not None:
            yield from describe_update(result.before, result.after, result.effect, show_values=show_values)
        elif result.labels_change:
            yield f"{what} would get new labels"
        yield from (f"warning: {what}: {warning}" for warning in result.warnings)


def describe_update(
    before: ServiceSpec, after: ServiceSpec, effect: str, *, show_values: bool = False
) -> Iterator[str]:
    """The changes of a service's update, and their effect on its tasks. Pure."""
    changed = list(describe_differences(before, after, show_values=show_values))
    if changed:
        yield f"service {after.name} would change; {effect or 'its tasks stay'}"
    elif effect:
        yield f"service {after.name} would not change, but {effect}"
    yield from changed
