"""Says which version each service has after a failure or Ctrl-C, and how to go on from there."""

from collections.abc import Mapping, Sequence
from typing import Final

from api.client.client import Client
from api.errors import ShoalError
from api.rules.rollout.reasons import Code
from api.rules.rollout.state import Report
from cli.swarm.deploy.apply.readback import describe_deviations
from cli.swarm.deploy.apply.rollout import Rollout
from cli.swarm.deploy.model import Stack
from cli.swarm.deploy.swarm import services_of

READ_S: Final = 5.0
"""The user has asked the command to end, and the manager may be the reason."""


def find_updated(client: Client, rollout: Rollout) -> list[str]:
    """Returns the changed services that have the deployment's spec now. Raises ShoalError."""
    plan = rollout.plan
    with client.timeout(READ_S):
        services = services_of(client, plan.stack.name)
    updated = []
    for name in sorted(plan.changed & services.keys()):
        before, sent = plan.current.get(name), rollout.submitted.get(name)
        if services[name].was_rolled_back_by_swarm:
            continue
        if before is None or (sent is not None and not describe_deviations(services[name].spec, sent, before.spec)):
            updated.append(name)
    return updated


def describe_interruption(client: Client, rollout: Rollout, *, has_takeover: bool) -> str:
    plan, stack = rollout.plan, rollout.plan.stack.name
    try:
        updated = find_updated(client, rollout)
    except ShoalError, KeyboardInterrupt:
        updated = []
    unsent = [name for name in rollout.list_unsent() if name not in updated]
    # A request that was under way can still take effect.
    unknown = sorted(plan.changed - {*updated, *unsent})
    lines = ["interrupted. Nothing is restored, and updates that have started continue"]
    if has_takeover:
        lines = ["interrupted. Updates that have started continue", describe_takeover(stack)]
    for title, names in (("have the new version", updated), ("may have been sent", unknown), ("not deployed", unsent)):
        if names:
            lines.append(f"{title}: {', '.join(names)}")
    if plan.stack.is_rollback:
        lines.append("To complete the rollback, run the command again")
    elif plan.current:
        lines.append(f"To complete it, run the command again. To go back, run shoal rollback {stack}")
    else:
        lines.append(f"To complete it, run the command again. To remove the stack, run shoal rm {stack}")
    return "\n".join(lines)


def describe_takeover(stack: str) -> str:
    return f"The leader checks them, and rolls back what fails. shoal history {stack} shows its result"


def describe_site(stack: Stack, report: Report, staying: Mapping[str, Code], jobs: Sequence[str]) -> list[str]:
    """Returns the last lines of a failure that has left an address broken. `jobs`: those that have run."""
    sentences = [f"{stack.name} is still down at {', '.join(address.name for address in report.broken)}"]
    for code in dict.fromkeys(staying.values()):
        names = [name for name in staying if staying[name] is code]
        sentences.append(f"Not rolled back: {', '.join(names)}, because {code.value}")
    proxies = sorted({address.service for address in report.broken if not address.is_program_error})
    if jobs:
        sentences.append(f"No rollback undoes the job {', '.join(jobs)}, which may have broken the earlier version")
    if stack.is_rollback:
        sentences.append(f"To try another revision, see shoal history {stack.name}")
    elif staying:
        sentences.append(f"To go back, run shoal rollback {stack.name}")
    elif proxies and not jobs:  # a service that was removed, or has left a network, returns with another virtual IP
        sentences.append(
            f"If {proxies[0]} resolves names only at its start, as nginx does, run shoal restart {proxies[0]}"
        )
    else:
        sentences.append("Deploy a fix")
    return [*(f"{address.name} is still broken: {address.state}" for address in report.broken), ". ".join(sentences)]


def describe_unrepaired(stack: Stack, report: Report, *, has_others: bool) -> str:
    """Returns the last line of a failure that has broken nothing, but has not ended an outage either."""
    names = ", ".join(address.name for address in report.still_broken)
    line = f"{stack.name} is still down at {names}, as before this deployment"
    return f"{line}. Its other addresses work" if has_others else line
