"""`shoal rollback`: deploys an earlier revision of a stack."""

from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from api.client.client import Client
from api.errors import InvalidArgument
from api.rules.labels.references import VERSION_OF
from api.types.labels import STACK_LABEL
from api.types.stacks import RevisionBody
from api.types.swarm_views import SpecView
from api.types.values import ValuesBody
from cli import output
from cli.parser import STACK, Parser
from cli.swarm.common import project
from cli.swarm.common.connection import connect
from cli.swarm.deploy import origin
from cli.swarm.deploy.checks import checkouts, privatevalues
from cli.swarm.deploy.deployment import Deployment
from cli.swarm.deploy.flags import add_arguments, manager_info, read_options
from cli.swarm.deploy.lock import history_of, hold_lock
from cli.swarm.deploy.model import File
from cli.swarm.deploy.options import Options
from cli.swarm.deploy.plan import passwords, safeguards
from cli.swarm.deploy.plan.dataplan import parse
from cli.swarm.deploy.plan.revert import scaled_since, stopped_by_hand, target_of, updated_by_hand, without_canaries
from cli.swarm.deploy.swarm import services_of
from cli.swarm.deploy.values import requests
from cli.swarm.deploy.values.rollout import ValuesOfRollback


def main(words: Sequence[str]) -> str:
    parser = Parser(
        "rollback",
        "Return all services of a stack to an earlier revision, and wait for them. No job runs, and no data changes.",
        ["", "shop 7 --dry-run"],
    )
    parser.add_argument("name", nargs="?", metavar=STACK, help="default: the stack of this directory's Compose file")
    parser.add_argument(
        "revision",
        nargs="?",
        type=int,
        metavar="REVISION",
        help="a number (default: the last good one before this one)",
    )
    add_arguments(parser)
    args = parse(parser, words)
    with connect(args, changes=not args.dry_run) as client:
        numbers = [] if args.revision is None else [args.revision]
        args.name, numbers = project.stack_and_numbers(client, args.name, numbers)
        if len(numbers) > 1:
            raise InvalidArgument("name at most one revision")
        args.revision = numbers[0] if numbers else None
        info = manager_info(client, args)
        with hold_lock(client, args.name, timeout_s=args.timeout, dry_run=args.dry_run) as lock:
            history = history_of(client, args.name)
            target = target_of(args.name, history.revisions, args.revision)
            output.print_line(
                f"revision {target.number}: {target.result}, {output.format_time(target.time)} {target.user}".rstrip()
            )
            # It is no `shoal env set`, also if its target was one.
            source = replace(target.origin, has_stored_values=history.has_values, changed_values=[])
            origin.print_heading(client.target.name, args.name, origin.describe(source, target.commit))
            deployment = Deployment(client, args.name, lock, read_options(args, Options))
            planner = deployment.planner
            planner.rollback_to = target.number
            recorded = [spec for revision in reversed(history.revisions) for spec in revision.services]
            specs = target.services
            if args.revision is None:
                specs, notes = without_canaries(args.name, history, target)
                planner.notes += notes
            else:
                planner.notes += [f"{name}: was only a canary in that revision" for name in target.unpromoted]
            new_files: list[File] = []
            returns_values = False
            if history.has_values:
                values = ValuesOfRollback(client, info, args.name, history, target, specs)
                specs, new_files = values.specs, values.new_files
                planner.notes += values.notes
                planner.private_values = values.private_values
                body = ValuesBody(values=values.returned)
                returns_values = bool(values.returned)
                if returns_values:
                    deployment.store_values = partial(requests.write, client, args.name, lock, body)
            specs, notes = passwords.with_present_files(
                specs, history.present, _fetch_secret_base_names(client, args.name, new_files), recorded
            )
            planner.notes += notes
            specs, notes = safeguards.without_taken_hosts(specs, target.taken_hosts, history.present)
            planner.notes += notes
            current = services_of(client, args.name)
            if args.revision is None:
                failed = [name for name, service in current.items() if service.was_rolled_back_by_swarm]
                planner.notes += updated_by_hand(args.name, history, target, failed)
            keep_count = scaled_since(history, target)
            if args.revision is None:  # the end of maintenance must not be undone with the release that followed it
                keep_count |= stopped_by_hand(history, target)
            changes = planner.plan_return(specs, current, keep_count, new_files=new_files)
            if (live := checkouts.find_last_from_file(history)) is not None and not history.has_values:
                updates = [(current[spec.name].spec, spec) for spec in changes.changed_specs() if spec.name in current]
                planner.warn(list(privatevalues.describe_rollback(live, target, updates)))
            last = history.revisions[-1]
            undoes_nothing = not changes.lines and not returns_values
            if args.revision is None and last.result.is_good and last.origin.changed_values and undoes_nothing:
                # A rollback without a change leaves no revision, so a second one would not go further back.
                raise InvalidArgument(
                    f"nothing was rolled back: revision {last.number} has only set "
                    f"{', '.join(last.origin.changed_values)}, which stays. To undo an earlier release, name a "
                    f"revision of shoal history {args.name}"
                )
            if args.revision is None and last.result.is_good and undoes_nothing:
                output.warn(
                    f"a rollback would undo nothing of revision {last.number}, and a second one goes no further. To "
                    f"undo an earlier release, name a revision of shoal history {args.name}"
                )
            return deployment.carry_out(changes, RevisionBody(commit=target.commit, origin=source), history)


def _fetch_secret_base_names(client: Client, stack: str, new_files: Sequence[File]) -> dict[str, str]:
    """For each version of the stack's secrets, its name without the version."""
    secrets = client.get("/secrets", list[SpecView], filters={"label": [f"{STACK_LABEL}={stack}", VERSION_OF]})
    names = {secret.spec["Name"]: secret.spec["Labels"][VERSION_OF] for secret in secrets}
    return names | {file.spec.name: file.spec.labels[VERSION_OF] for file in new_files if file.kind == "secret"}
