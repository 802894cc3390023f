"""`shoal rollback`: deploys an earlier revision of a stack."""

from __future__ import annotations

from collections.abc import Sequence

from api.types.stacks import RevisionBody
from cli import output
from cli.parser import STACK, Parser
from cli.swarm.connection import connect
from cli.swarm.deploy.deployment import Deployment, add_arguments, manager_info
from cli.swarm.deploy.lock import history_of, locked
from cli.swarm.deploy.revert import scaled_since, target_of


def main(words: Sequence[str]) -> str:
    parser = Parser(
        "rollback",
        "Return all services of a stack to an earlier revision, and wait for them. No job runs, and no data changes.",
        ["shop", "shop 7 --dry-run"],
    )
    parser.add_argument("name", metavar=STACK, help="the stack's name")
    parser.add_argument(
        "revision",
        nargs="?",
        type=int,
        metavar="REVISION",
        help="a number (default: the last good one before this one)",
    )
    add_arguments(parser)
    given = parser.parse(words)
    with connect(given, changes=not given.dry_run) as client:
        node_id = manager_info(client, given).swarm.node_id
        with locked(client, given.name, timeout_s=given.timeout, dry_run=given.dry_run) as lock:
            history = history_of(client, given.name)
            target = target_of(given.name, history.revisions, given.revision)
            output.say(
                f"revision {target.number}: {target.result}, {output.moment(target.time)} {target.user}".rstrip()
            )
            deployment = Deployment(client, given.name, lock, node_id, given)
            changes = deployment.plan_return(target.services, scaled_since(history))
            return deployment.carry_out(changes, RevisionBody(commit=target.commit, rollback_to=target.number))
