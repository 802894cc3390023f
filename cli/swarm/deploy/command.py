"""The command line of `shoald deploy`, and the order of its steps."""

from __future__ import annotations

import argparse
import re
import socket
import sys
from collections.abc import Mapping, Sequence

from api.client.client import Client
from api.errors import Cancelled, InvalidArgument, NotInSwarm
from api.types.system import SystemInfo
from cli import output
from cli.output import printable
from cli.parser import STACK, Parser
from cli.progress import Progress
from cli.swarm.connection import connect
from cli.swarm.deploy import anonymous, images
from cli.swarm.deploy.builds import built
from cli.swarm.deploy.changes import Changes
from cli.swarm.deploy.cluster import survey
from cli.swarm.deploy.compose import Project
from cli.swarm.deploy.model import Stack, Workstation
from cli.swarm.deploy.placement import Placer
from cli.swarm.deploy.rollout import Rollout
from cli.swarm.deploy.stack import translate
from cli.swarm.deploy.swarm import Deployed, Json, services_of

TIMEOUT_S = 600


def _parser() -> Parser:
    parser = Parser(
        "deploy",
        "Build the images of a Compose file, deploy it as a stack, and wait for it.",
        ["shop", "shop --dry-run", "shop -f compose.prod.yaml -H ssh://deploy@m1.example.com"],
    )
    add = parser.add_argument
    add("name", metavar=STACK, help="the stack's name")
    add("-f", "--file", action="append", default=[], help="a Compose file (default: compose.yaml); repeatable")
    add("--env-file", action="append", default=[], help="variables for the Compose file (default: .env); repeatable")
    add("--profile", action="append", default=[], help="also deploy the services of this profile; repeatable")
    add("--dry-run", action="store_true", help="build and show the plan, but leave the stack unchanged")
    add("--show-values", action="store_true", help="also print the values of variables and arguments in the plan")
    add("--no-build", action="store_true", help="use the images that the manager has")
    add("--pull", action="store_true", help="look up tags and base images in their registries again")
    add("--prune", action="store_true", help="remove services that are not in the file")
    add("--with-registry-auth", action="store_true", help="store your registry logins in the swarm, for nodes to pull")
    add("--ignore-unsupported", action="store_true", help="only warn about keys that a swarm cannot apply")
    add("--allow-empty-volumes", action="store_true", help="only warn if a service might start without its data")
    add("-d", "--detach", action="store_true", help="submit all services at once, and do not wait")
    add(
        "--timeout",
        type=int,
        default=TIMEOUT_S,
        metavar="SECONDS",
        help=f"time limit for the rollout (default {TIMEOUT_S})",
    )
    parser.add_target()
    return parser


def main(words: Sequence[str]) -> str:
    """Prints the plan and the progress, and returns the last line. Raises ShoalError if the deployment fails."""
    given = _parser().parse(words)
    if not re.fullmatch(r"[a-z0-9][a-z0-9_-]*", given.name):
        raise InvalidArgument(f"invalid stack name {given.name!r}: use lowercase letters, digits, - and _")
    if given.timeout <= 0:
        raise InvalidArgument(f"invalid --timeout {given.timeout}: it must be at least 1 second")
    try:
        with connect(given, changes=not given.dry_run) as client:
            return _deploy(client, given)
    except KeyboardInterrupt:
        raise Cancelled(
            f"interrupted. Updates that have started continue: {output.program} status shows them"
        ) from None


def _deploy(client: Client, given: argparse.Namespace) -> str:
    info = client.get("/info", SystemInfo)
    if not info.swarm.control_available or info.swarm.cluster is None:
        raise NotInSwarm(
            f"cannot deploy: {client.target.name} is not a swarm manager. Run docker swarm init, or use a manager"
        )
    project = Project(
        given.name, client.environment, files=given.file, env_files=given.env_file, profiles=given.profile
    )
    config = project.config()
    stack = _read(project, config, client, info, given)
    to_build = {} if given.no_build else config["services"]
    with built(client, project, stack.name, to_build, pull=given.pull, dry_run=given.dry_run) as builds:
        current = services_of(client, stack.name)
        for service in stack.services:
            output.warn(images.pin(client, service, current.get(service.spec.name), builds, pull=given.pull))
            output.warn(*anonymous.keep(client, service, current.get(service.spec.name)))
        _place(Placer(stack, current, survey(client, stack, current, info.swarm.node_id)), given)
        return _roll_out(client, stack, current, given)


def _place(placer: Placer, given: argparse.Namespace) -> None:
    placer.place()
    output.warn(*placer.notes)
    if placer.risks and not given.allow_empty_volumes:
        lines = [
            "nothing was deployed, because these services might start without their data:",
            *(f"  {each}" for each in placer.risks),
            "Choose a copy with deploy.placement.constraints, remove the other copies, or pass --allow-empty-volumes",
        ]
        raise InvalidArgument("\n".join(map(printable, lines)))
    output.warn(*(f"{each} (ignored)" for each in placer.risks))


def _roll_out(client: Client, stack: Stack, current: Mapping[str, Deployed], given: argparse.Namespace) -> str:
    changes = Changes(client, stack, current, prune=given.prune)
    lines, refusals = changes.check(show_values=given.show_values)
    output.warn(*changes.notes)
    for line in lines:
        output.say(line)
    if refusals:
        raise InvalidArgument("\n".join(map(printable, ["nothing was deployed:", *refusals])))
    if given.dry_run:
        return "dry run: nothing was deployed" if lines else "nothing would change"
    changes.prepare()
    with Progress(sys.stdout) as display:
        rollout = Rollout(client, changes, display, send_logins=given.with_registry_auth)
        if given.detach:
            rollout.submit_all()
        else:
            rollout.run(given.timeout)
    changes.remove_old_versions()
    return (
        f"{stack.name} is submitted; {output.program} status shows its rollout"
        if given.detach
        else f"{stack.name} is deployed"
    )


def _read(project: Project, config: Json, client: Client, info: SystemInfo, given: argparse.Namespace) -> Stack:
    assert info.swarm.cluster is not None
    workstation = Workstation(
        read=project.read,
        variable=project.variable,
        is_project_path=project.is_project_path,
        file_mode=project.file_mode,
        is_manager=client.target.is_local and info.name == socket.gethostname(),  # a socket can be forwarded
        salt=info.swarm.cluster.id.encode(),
    )
    stack, findings = translate(given.name, config, workstation)
    output.warn(*findings.notes)
    if findings.unsupported and not given.ignore_unsupported:
        lines = [
            "nothing was deployed, because a swarm cannot apply these keys:",
            *(f"  {each}" for each in findings.unsupported),
            "Change the file, or deploy without them: --ignore-unsupported",
        ]
        raise InvalidArgument("\n".join(map(printable, lines)))
    output.warn(*(f"{each} (ignored)" for each in findings.unsupported))
    return stack
