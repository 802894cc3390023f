"""`shoal history`: the revisions of a stack, and their differences."""

import sys
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from api.client.client import Client
from api.errors import Conflict, InvalidArgument, NotFound
from api.rules.stacks import revisiondiff
from api.rules.wording.commits import describe_mixture, format_commits
from api.types.labels import STACK_LABEL
from api.types.stacks import Result, RevisionView, StackHistory
from cli import consent, output
from cli.output import LOG_PREFIX
from cli.parser import STACK, Parser
from cli.swarm.common import project
from cli.swarm.common.connection import connect
from cli.swarm.deploy import origin
from cli.swarm.deploy.apply.summary import format_report
from cli.swarm.deploy.lock import history_of, stack_path
from cli.swarm.deploy.plan.changes import remove_old_versions
from cli.swarm.deploy.plan.revert import is_migration, target_of


def main(words: Sequence[str]) -> str:
    parser = Parser(
        "history",
        "List the deployments of a stack, show what one of them changed, or compare two.",
        ["", "shop 7", "shop 5 7"],
    )
    add = parser.add_argument
    add("name", nargs="?", metavar=STACK, help="default: the stack of this directory's Compose file")
    add(
        "numbers",
        nargs="*",
        type=int,
        metavar="REVISION",
        help="one to see its changes and result, or two to compare",
    )
    add("--show-values", action="store_true", help="also print the values of variables and arguments")
    add("--json", action="store_true", help="print JSON, with one object per revision or changed service")
    add(
        "--clear", action="store_true", help="remove all revisions, previous specs, and old values, secrets and configs"
    )
    consent.add_flags(parser)
    parser.add_target()
    args = parser.parse(words)
    with connect(args, changes=args.clear and not args.dry_run) as client:
        args.name, args.numbers = project.stack_and_numbers(client, args.name, args.numbers)
        if len(args.numbers) > (0 if args.clear else 2):
            raise InvalidArgument("name at most two revisions, and none with --clear")
        history = history_of(client, args.name)
        if not history.revisions and not history.present and history.lock is None and not history.has_values:
            raise NotFound(f"stack {args.name} not found: shoal ls lists the names")
        if args.clear:
            if not consent.plan_and_confirm(lambda: _plan_clearing(args.name, history), args):
                return consent.DRY_RUN
            return _clear_history(client, args.name)
    if not args.numbers:
        revisions = [replace(revision, services=[]) for revision in history.revisions]
        return output.as_json(revisions) if args.json else _format_table(args.name, history)
    *first, last = (target_of(args.name, history.revisions, number) for number in args.numbers)
    earlier = first or revisiondiff.good_before(history.revisions, last.number)
    before = earlier[-1].services if earlier else []
    changes = list(revisiondiff.list_changes(before, last.services, show_values=args.show_values))
    if args.json:
        return output.as_json(changes)
    lines = [f"from revision {earlier[-1].number} to {last.number}" if earlier else f"revision {last.number}"]
    if not first:
        lines += origin.format_rows(origin.describe(last.origin, last.commit))
        lines += [
            f"{name} stays at the commit {format_commits([commit])}" for name, commit in last.other_commits.items()
        ]
    for change in changes:
        lines += [f"{change.verb} service {change.service}", *(f"    {line}" for line in change.differences)]
    if not changes:
        lines.append("no differences")
    if not first:
        lines += map(output.with_target, _describe_result(last))
    return "\n".join(map(output.make_printable, lines))


def _describe_result(revision: RevisionView) -> list[str]:
    lines = format_report(list(revision.addresses.items()))
    if revision.failure is not None:
        lines += revision.failure.reason
        if revision.result is Result.INTERRUPTED and revision.failure.not_deployed:
            lines.append(f"not deployed: {', '.join(revision.failure.not_deployed)}")
        if revision.failure.log:
            lines += ["the end of the log:", *(f"  {LOG_PREFIX}{line}" for line in revision.failure.log)]
    return lines


def _plan_clearing(stack: str, history: StackHistory) -> list[str]:
    numbers = ", ".join(str(revision.number) for revision in history.revisions) or "none"
    return [
        f"delete the revisions of {stack} ({numbers}) and its services' previous specs, which a rollback needs",
        "delete the earlier versions of its values, secrets and configs, which may be their only copies",
    ]


def _clear_history(client: Client, stack: str) -> str:
    """Raises Conflict if a service can still return to an earlier spec."""
    client.request("DELETE", f"{stack_path(stack)}/revisions")
    remove_old_versions(client, stack, [])
    services = client.get("/services", list[dict[str, Any]], filters={"label": [f"{STACK_LABEL}={stack}"]})
    if with_previous := sorted(service["Spec"]["Name"] for service in services if service.get("PreviousSpec")):
        raise Conflict(
            f"removed the revisions of {stack}, but not the previous spec and secrets of {', '.join(with_previous)}. "
            "Finish the update or promote the canary, and clear the history again"
        )
    return consent.conclude(f"removed the history of {stack}", "There is no way back")


def _format_table(stack: str, history: StackHistory) -> str:
    if history.lock is not None:
        output.note(f"{history.lock.holder} has been deploying {stack} since {output.format_time(history.lock.since)}")
    if not history.revisions:
        return output.with_target(f"{stack} has no history yet: shoal deploy records it")
    output.warn(describe_mixture(stack, history.commits))
    titles = ("REVISION", "TIME", "USER", "COMMIT", "RESULT", "CHANGED")
    rows = [titles, *(_format_row(stack, revision) for revision in history.revisions)]
    return output.format_narrow_table(rows, ("CHANGED", "USER")) if sys.stdout.isatty() else output.format_table(rows)


def _format_row(stack: str, revision: RevisionView) -> tuple[str, ...]:
    result = "live but broken" if revision.is_live_but_broken else str(revision.result)
    if revision.rollback_to:
        result += f" (rollback to {revision.rollback_to})"
    if revision.failed_canaries:
        result += f" (the canary of {', '.join(revision.failed_canaries)} has failed since)"
    if revision.check_failed:
        result += " (the leader could not check it)"
    elif revision.awaits_leader:
        result += " (the leader checks it)"
    if revision.judged_by_leader:
        result += " (checked by the leader)"
    if revision.origin.changed_values:
        result += f" (set {', '.join(revision.origin.changed_values)})"
    changed = ", ".join(name.removeprefix(f"{stack}_") for name in revision.changed)
    # A rollback leaves a job as it is, and the job has ended.
    names = [spec.name for spec in revision.services if not is_migration(spec)]
    commits = list(dict.fromkeys(map(revision.commit_of, names))) or [revision.commit]
    commit = format_commits(commits) if any(commits) else ""
    return str(revision.number), output.format_time(revision.time), revision.user, commit, result, changed
