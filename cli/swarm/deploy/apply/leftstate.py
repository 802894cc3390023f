"""Says which version each service has after a failure or Ctrl-C, and how to go on from there."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from api.client.client import Client
from api.errors import ShoalError
from api.types.stacks import Failure
from api.types.takeover import Restoration
from cli import output
from cli.output import LOG_PREFIX
from cli.swarm.deploy.apply.failures import VersionFailed
from cli.swarm.deploy.apply.readback import describe_deviations
from cli.swarm.deploy.apply.verdict import Address
from cli.swarm.deploy.model import Stack
from cli.swarm.deploy.plan.changes import Changes
from cli.swarm.deploy.plan.revert import is_migration
from cli.swarm.deploy.swarm import services_of

READ_S: Final = 5.0
"""The user has asked the command to end, and the manager may be the reason."""
_ADDRESSES_OF: Final = "the addresses of "
_IS_DOWN: Final = " is still down at "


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
        lines.append(f"To complete it, run the command again. To go back, run shoal rollback {stack}")
    else:
        lines.append(f"To complete it, run the command again. To remove the stack, run shoal rm {stack}")
    return "\n".join(lines)


def describe_takeover(stack: str) -> str:
    return f"The leader checks them, and rolls back what fails. shoal history {stack} shows its verdict"


def find_kept(client: Client, changes: Changes) -> list[str]:
    """After a failure: returns the services that keep their new version beside the old ones."""
    try:
        updated = find_updated(client, changes)
    except ShoalError:
        return []
    # A rollback runs no job again.
    return [name for name in updated if name in changes.current and not is_migration(changes.current[name].spec)]


def describe_kept(stack: Stack, kept: Sequence[str]) -> list[str]:
    if stack.is_rollback or not kept:
        return []
    return [f"have the new version: {', '.join(kept)}. To go back, run shoal rollback {stack.name}"]


def describe_site(stack: Stack, broken: Sequence[Address], reasons: Mapping[str, str]) -> list[str]:
    """Returns the last lines of a failure. `reasons`: by service, why it was not rolled back."""
    if not broken:
        return [f"{_ADDRESSES_OF}{stack.name} work"]
    sentences = [f"{stack.name}{_IS_DOWN}{', '.join(address.name for address in broken)}"]
    for reason in dict.fromkeys(reasons.values()):
        names = [name for name in reasons if reasons[name] == reason]
        sentences.append(f"Not rolled back: {', '.join(names)}, because {reason}")
    # A service that was removed, or has left a network, returns with another virtual IP.
    proxies = sorted({address.service for address in broken if not address.is_program_error})
    if proxies and not reasons:
        name = proxies[0]
        sentences.append(f"If {name} resolves names only at its start, as nginx does, run shoal restart {name}")
    elif stack.is_rollback:
        sentences.append(f"To try another revision, see shoal history {stack.name}")
    else:
        sentences.append(f"To go back, run shoal rollback {stack.name}")
    lines = [*(f"{address.name} is still broken: {address.state}" for address in broken), ". ".join(sentences)]
    return list(map(output.make_printable, lines))


def describe_unrepaired(stack: Stack, addresses: Sequence[Address], *, has_others: bool) -> str:
    """Returns the last line of a failure that has broken nothing, but has not ended an outage either."""
    line = f"{stack.name}{_IS_DOWN}{', '.join(address.name for address in addresses)}, as before this deployment"
    return output.make_printable(f"{line}. Its other addresses work" if has_others else line)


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
    """The line that says whether the site works stays the last one."""
    last = [line for line in failure.reason[-1:] if line.startswith(_ADDRESSES_OF) or _IS_DOWN in line]
    first = failure.reason[: len(failure.reason) - len(last)]
    return "\n".join([*first, *(f"  {LOG_PREFIX}{line}" for line in failure.log), *last])


def to_restoration(error: ShoalError, failed: Changes) -> Restoration:
    return Restoration(
        returning=sorted(error.returning) if isinstance(error, VersionFailed) else None,
        left_starting=sorted(failed.left_starting),
        serving=sorted(failed.serving),
        ready=sorted(failed.ready),
    )
