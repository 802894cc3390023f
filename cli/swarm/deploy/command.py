"""The command line of `shoald deploy`, and the order of its steps."""

from __future__ import annotations

import argparse
import contextlib
import re
import socket
import sys
from collections.abc import Iterable, Mapping, Sequence

from api.client.remote import Remote, add_host_argument
from api.errors import Cancelled, InvalidArgument, NotInSwarm
from cli.swarm.deploy import anonymous, images
from cli.swarm.deploy.builds import built
from cli.swarm.deploy.changes import Changes
from cli.swarm.deploy.cluster import survey
from cli.swarm.deploy.compose import Project
from cli.swarm.deploy.model import Client, Stack
from cli.swarm.deploy.placement import Placer
from cli.swarm.deploy.rollout import Rollout, printable
from cli.swarm.deploy.stack import translate
from cli.swarm.deploy.swarm import Deployed, Json, services_of

TIMEOUT_S = 600


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="shoald deploy", description="Build the images of a Compose file, deploy it as a stack, and wait for it."
    )
    add = parser.add_argument
    add("name", help="the stack's name")
    add("-f", "--file", action="append", default=[], help="a Compose file (default: compose.yaml); repeatable")
    add("--env-file", action="append", default=[], help="variables for the Compose file (default: .env); repeatable")
    add("--profile", action="append", default=[], help="also deploy the services of this profile; repeatable")
    add("--dry-run", action="store_true", help="build and show the plan, but leave the stack unchanged")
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
    add_host_argument(parser)
    return parser


def main(words: Sequence[str]) -> str:
    """Prints the plan and the progress, and returns the last line. Raises ShoalError if the deployment fails."""
    given = _parser().parse_args(list(words))
    if not re.fullmatch(r"[a-z0-9][a-z0-9_-]*", given.name):
        raise InvalidArgument(f"invalid stack name {given.name!r}: use lowercase letters, digits, - and _")
    if given.timeout <= 0:
        raise InvalidArgument(f"invalid --timeout {given.timeout}: it must be at least 1 second")
    try:
        with Remote(given.host) as remote:
            return _deploy(remote, given)
    except KeyboardInterrupt:
        raise Cancelled("interrupted. Updates that have started continue: shoald status shows them") from None


def _deploy(remote: Remote, given: argparse.Namespace) -> str:
    info = remote.get("/info")
    if not info["Swarm"]["ControlAvailable"]:
        raise NotInSwarm(
            f"cannot deploy: {remote.name} is not a swarm manager. Run docker swarm init, or use a manager"
        )
    project = Project(
        given.name, remote.environment, files=given.file, env_files=given.env_file, profiles=given.profile
    )
    config = project.config()
    stack = _read(project, config, remote, info, given)
    to_build = {} if given.no_build else config["services"]
    with built(remote, project, stack.name, to_build, pull=given.pull, dry_run=given.dry_run) as builds:
        current = services_of(remote, stack.name)
        for service in stack.services:
            _warn([images.pin(remote, service, current.get(service.spec.name), builds, pull=given.pull)])
            _warn(anonymous.keep(remote, service, current.get(service.spec.name)))
        _place(Placer(stack, current, survey(remote, stack, current, info["Swarm"]["NodeID"])), given)
        return _roll_out(remote, stack, current, given)


def _place(placer: Placer, given: argparse.Namespace) -> None:
    placer.place()
    _warn(placer.notes)
    if placer.risks and not given.allow_empty_volumes:
        lines = [
            "nothing was deployed, because these services might start without their data:",
            *(f"  {each}" for each in placer.risks),
            "Choose a copy with deploy.placement.constraints, remove the other copies, or pass --allow-empty-volumes",
        ]
        raise InvalidArgument("\n".join(map(printable, lines)))
    _warn(f"{each} (ignored)" for each in placer.risks)


def _roll_out(remote: Remote, stack: Stack, current: Mapping[str, Deployed], given: argparse.Namespace) -> str:
    changes = Changes(remote, stack, current, prune=given.prune)
    lines, refusals = changes.check()
    _warn(changes.notes)
    for line in lines:
        _say(line)
    if refusals:
        raise InvalidArgument("\n".join(map(printable, ["nothing was deployed:", *refusals])))
    if given.dry_run:
        return "dry run: nothing was deployed" if lines else "nothing would change"
    changes.prepare()
    rollout = Rollout(remote, changes, _say, send_logins=given.with_registry_auth)
    if given.detach:
        rollout.submit_all()
    else:
        rollout.run(given.timeout)
    changes.remove_old_versions()
    return (
        f"{stack.name} is submitted; shoald status shows its rollout" if given.detach else f"{stack.name} is deployed"
    )


def _read(project: Project, config: Json, remote: Remote, info: Json, given: argparse.Namespace) -> Stack:
    client = Client(
        read=project.read,
        variable=project.variable,
        is_project_path=project.is_project_path,
        file_mode=project.file_mode,
        is_manager=remote.is_local and info["Name"] == socket.gethostname(),  # a socket can be forwarded
        salt=info["Swarm"]["Cluster"]["ID"].encode(),
    )
    stack, findings = translate(given.name, config, client)
    _warn(findings.notes)
    if findings.unsupported and not given.ignore_unsupported:
        lines = [
            "nothing was deployed, because a swarm cannot apply these keys:",
            *(f"  {each}" for each in findings.unsupported),
            "Change the file, or deploy without them: --ignore-unsupported",
        ]
        raise InvalidArgument("\n".join(map(printable, lines)))
    _warn(f"{each} (ignored)" for each in findings.unsupported)
    return stack


def _say(line: str) -> None:
    with contextlib.suppress(BrokenPipeError):  # a reader that leaves must not stop a rollout half-way
        sys.stdout.write(f"{printable(line)}\n")
        sys.stdout.flush()


def _warn(notes: Iterable[str]) -> None:
    for note in filter(None, notes):
        sys.stderr.write(f"warning: {printable(note)}\n")
