"""What a deployment or a rollback takes away, and so needs confirmation. Pure.

The deployment check notices none of these: a site works without its password, its backups or a colleague's commits.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

from api.rules.labels import publishing
from api.rules.rollout.addresses import Address, name_port
from api.types.stacks import Result, RevisionView, StackHistory
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.checks.differences import uses_host_network
from cli.swarm.deploy.notes import Removal
from cli.swarm.deploy.origin import find_live
from cli.swarm.deploy.plan import safeguards, withdrawals
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.planner import Planner
from cli.swarm.deploy.plan.withdrawals import BACKED_UP, DISPOSED, Withdrawal
from cli.swarm.deploy.values.copies import format_names


def list_doubtful_addresses(planner: Planner, changes: Plan, history: StackHistory) -> list[Withdrawal]:
    """Those whose removal needs confirmation if they work. `--prune` has confirmed the services that it removes."""
    if planner.rollback_to or _are_removals_committed(planner, history):
        return []
    kept_services = (gone for gone in planner.withdrawals if gone.service not in changes.removed_names)
    return [gone for gone in kept_services if gone.what not in (BACKED_UP, DISPOSED)]


def list_losses(planner: Planner, changes: Plan, history: StackHistory, working: Collection[Address]) -> Iterator[str]:
    """Yields a sentence for each. `working`: the stack's addresses that work now."""
    stack = changes.stack.name
    present = {name: service.spec for name, service in changes.current.items()}
    updates = [(present[spec.name], spec) for spec in changes.changed_specs() if spec.name in present]
    if ports := [port for before, after in updates for port in _list_opened_ports(before, after)]:
        yield f"This opens {', '.join(ports)} to other machines."
    for loss in dict.fromkeys(planner.losses):
        if not isinstance(loss, Removal) or not _are_removals_committed(planner, history):
            yield f"{loss[0].upper()}{loss[1:]}." if loss.startswith(("this ", "the ")) else f"{loss}."
    if planner.lost_safeguards:
        yield f"This takes away {', '.join(planner.lost_safeguards)}."
    if planner.rollback_to:  # it has to be quick, and its purpose is to take the last version away
        return
    if planner.removed_safeguards and not _are_removals_committed(planner, history):
        yield f"This takes away {', '.join(planner.removed_safeguards)}."
    doubtful = list_doubtful_addresses(planner, changes, history)
    if addresses := [gone.subject for gone in doubtful if gone.is_working(working)]:
        yield f"This takes away {', '.join(addresses)}, where {stack} serves now."
    if files := sorted(set(planner.lost_files)):
        yield f"This takes away {format_names(files)}, which this clone lacks."
    if files := sorted(set(planner.restricted_files)):
        yield f"This hides {format_names(files)} from programs that run as another user."
    yield from planner.hidden_files
    if names := planner.lost_outbound:
        yield f"This takes away the outbound access of {format_names(names)}, whose networks are internal."
    for before, after in updates:
        if secrets := _list_swapped_secrets(history.revisions, before, after):
            yield f"This takes away the secret {', '.join(secrets)}, which docker service update gave {after.name}."
    if count := len(planner.lost_commits):
        yield f"This takes away {count} commit{'s' if count > 1 else ''} that {stack} runs now."
    elif planner.newer_commits:
        yield f"This replaces a newer commit that {stack} runs now, so git pull may be missing."


def _are_removals_committed(planner: Planner, history: StackHistory) -> bool:
    """A commit can stand only for the removal of what a deployment has added, and not of what was added by hand."""
    if not planner.has_later_files:
        return False
    present = {spec.name: spec for spec in history.present}
    last = [revision for revision in history.revisions if revision.result is not Result.FOUND][-1:]
    return any(_has_all_of(revision, present) for revision in (find_live(history), *last) if revision is not None)


def _has_all_of(revision: RevisionView, present: Mapping[str, ServiceSpec]) -> bool:
    """Whether the revision has every access rule, backup and address that its services have now."""
    return not safeguards.list_lost_protections(
        revision.services, present, with_other_passwords=False
    ) and not withdrawals.find(present, revision.services, ())


def _list_opened_ports(before: ServiceSpec, after: ServiceSpec) -> list[str]:
    """The ports on a loopback address that stop being private. On the host's network, the program chooses that."""
    if uses_host_network(before):
        return []
    private = _find_target_ports(before, is_loopback=True) - _find_target_ports(before, is_loopback=False)
    opened = private if uses_host_network(after) else private & _find_target_ports(after, is_loopback=False)
    return [f"{port} of {after.name}" for port in sorted(opened)]


def _find_target_ports(spec: ServiceSpec, *, is_loopback: bool) -> set[str]:
    """The program's own ports, because another published number exposes the same program."""
    addresses = publishing.values_by_port(spec.labels)
    return {
        name_port(port.target_port, port.protocol)
        for port in (spec.endpoint_spec.ports if spec.endpoint_spec is not None else [])
        if publishing.is_loopback(addresses.get(port.published_port, "0.0.0.0")) == is_loopback
    }


def _list_swapped_secrets(revisions: Sequence[RevisionView], before: ServiceSpec, after: ServiceSpec) -> list[str]:
    """The secrets that no deployment has given the service, and in whose place an earlier one would return. That one
    may have been revoked."""
    known: set[str] = set()
    deployed: set[str] = set()
    for revision in revisions:
        names = {name for spec in revision.services if spec.name == before.name for name in _secret_names(spec)}
        known |= names
        if revision.result is not Result.FOUND and before.name in revision.planned:
            deployed |= names
    present, planned = _secret_names(before), _secret_names(after)
    return sorted(present - deployed - planned) if (planned - present) & known else []


def _secret_names(spec: ServiceSpec) -> set[str]:
    return {secret.secret_name for secret in spec.task_template.container_spec.secrets}
