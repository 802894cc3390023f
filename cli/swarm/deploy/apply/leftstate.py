"""Says which version each service has after a failure or Ctrl-C, and how to go on from there."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from api.client.client import Client
from api.errors import ShoalError
from api.types.stacks import Failure
from api.types.takeover import Restoration
from cli import output
from cli.swarm.deploy.apply.explain import LOG_PREFIX
from cli.swarm.deploy.apply.readback import describe_deviations
from cli.swarm.deploy.apply.sitecheck import SiteBroken
from cli.swarm.deploy.plan.changes import Changes
from cli.swarm.deploy.plan.revert import is_migration
from cli.swarm.deploy.swarm import services_of

READ_S: Final = 5.0
"""The user has asked the command to end, and the manager may be the reason."""


def find_updated(client: Client, changes: Changes) -> list[str]:
    """Returns the changed services that have the deployment's spec now. Raises ShoalError."""
    with client.timeout(READ_S):
        services = services_of(client, changes.stack.name)
    updated = []
    for name in sorted(changes.changed & services.keys()):
        before = changes.current.get(name)
        sent = changes.submitted.get(name)
        if before is None or (sent is not None and not describe_deviations(services[name].spec, sent, before.spec)):
            updated.append(name)
    return updated


def describe_interruption(client: Client, changes: Changes, *, has_takeover: bool) -> str:
    stack = changes.stack.name
    try:
        updated = find_updated(client, changes)
    except (ShoalError, KeyboardInterrupt):
        updated = []
    unsent = find_unsent(changes, updated)
    # A request that was under way can still take effect.
    unknown = sorted(changes.changed - {*updated, *unsent})
    lines = ["interrupted. Nothing is restored, and updates that have started continue"]
    if has_takeover:
        lines = ["interrupted. Updates that have started continue", describe_takeover(stack)]
    for title, names in (("have the new version", updated), ("may have been sent", unknown), ("not deployed", unsent)):
        if names:
            lines.append(f"{title}: {', '.join(names)}")
    if changes.stack.is_rollback:
        lines.append("To complete the rollback, run the command again")
    elif changes.current:
        lines.append(f"To complete it, run the command again. To go back, run {output.program} rollback {stack}")
    else:
        lines.append(f"To complete it, run the command again. To remove the stack, run {output.program} rm {stack}")
    return "\n".join(lines)


def describe_takeover(stack: str) -> str:
    return f"The leader checks them, and rolls back what fails. {output.program} history {stack} shows its verdict"


def describe_kept(client: Client, changes: Changes) -> list[str]:
    """After a failure: names the services that keep their new version beside the old ones."""
    if changes.stack.is_rollback:
        return []
    try:
        updated = find_updated(client, changes)
    except ShoalError:
        return []
    # A rollback runs no job again.
    kept = [name for name in updated if name in changes.current and not is_migration(changes.current[name].spec)]
    if not kept:
        return []
    return [f"have the new version: {', '.join(kept)}. To go back, run {output.program} rollback {changes.stack.name}"]


def find_unsent(changes: Changes, updated: Collection[str] = ()) -> list[str]:
    return sorted(changes.changed - changes.submitted.keys() - set(updated))


def to_failure(message: str, changes: Changes) -> Failure:
    """Returns the record of an error for its revision. The log is kept apart, because readers may see it."""
    failure = Failure(not_deployed=find_unsent(changes))
    for line in message.splitlines():
        if line.lstrip().startswith(LOG_PREFIX):
            failure.log.append(line.lstrip().removeprefix(LOG_PREFIX))
        else:
            failure.reason.append(line)
    return failure


def to_message(failure: Failure) -> str:
    return "\n".join([*failure.reason, *(f"  {LOG_PREFIX}{line}" for line in failure.log)])


def to_restoration(error: ShoalError, failed: Changes) -> Restoration:
    return Restoration(
        returning=sorted(error.returning) if isinstance(error, SiteBroken) else None,
        left_starting=sorted(failed.left_starting),
        serving=sorted(failed.serving),
        ready=sorted(failed.ready),
    )
