"""The command line of `shoal deploy`, and the order of its phases."""

import argparse
import contextlib
import re
from collections.abc import Callable, Sequence
from functools import partial

from api.client.client import Client
from api.errors import Cancelled, Conflict, InvalidArgument, ShoalError
from api.types.labels import STACK_LABEL
from api.types.stacks import StackHistory
from api.types.swarm_views import ServiceView
from api.types.system import SystemInfo
from cli import output
from cli.parser import STACK, Parser
from cli.swarm.common import git
from cli.swarm.common.compose import Project
from cli.swarm.common.connection import connect_with_info
from cli.swarm.common.project import stores_values
from cli.swarm.deploy.checks import usedports
from cli.swarm.deploy.checks.override import choose_project
from cli.swarm.deploy.checks.variables import ALLOW_UNSET
from cli.swarm.deploy.deployment import Deployment
from cli.swarm.deploy.flags import add_arguments, read_options, require_manager
from cli.swarm.deploy.lock import history_of, hold_lock, stack_path
from cli.swarm.deploy.model import service_name
from cli.swarm.deploy.options import FileOptions
from cli.swarm.deploy.phases import FilePhases, is_on_manager
from cli.swarm.deploy.plan.changes import ALLOW_UNKNOWN_LABELS
from cli.swarm.deploy.plan.dataplan import parse
from cli.swarm.deploy.swarm import Json, services_of
from cli.swarm.deploy.translate import promotion
from cli.swarm.deploy.translate.snapshot import read_snapshot
from cli.swarm.deploy.values import requests
from cli.swarm.deploy.values.reader import Reader

type Start = Callable[[Client, str, int], str]
"""Starts a stack whose lock is held, with a time limit in seconds. Returns a last line, or raises ShoalError."""


def _build_parser() -> Parser:
    parser = Parser(
        "deploy",
        "Build the images of a Compose file, deploy it as a stack, and wait for it.",
        [
            "",
            "shop --dry-run",
            "shop web --atomic",
            "shop -f compose.prod.yaml",
            "shop --images-from shop-staging",
            "shop -H ssh://deploy@m1.example.com/run/shoal/shoal.sock",
        ],
    )
    add, override = parser.add_argument, parser.add_override
    add("name", nargs="?", metavar=STACK, help="the stack's name (default: the file's name:, or the directory's)")
    add("services", nargs="*", metavar="NAME", help="deploy only these services of the file, and their dependencies")
    add("-f", "--file", action="append", default=[], help="a Compose file (default: compose.yaml); repeatable")
    add("--env-file", action="append", default=[], help="variables for the Compose file (default: .env); repeatable")
    add("--profile", action="append", default=[], help="also deploy the services of this profile; repeatable")
    add("-s", "--service", action="append", default=[], metavar="NAME", help="the same, without STACK; repeatable")
    add("--no-deps", action="store_true", help="leave out the dependencies of the named services")
    add("--prune", action="store_true", help="remove services that are not in the file")
    add("--atomic", action="store_true", help="if one service fails, restore all of them")
    add("--force-recreate", action="store_true", help="replace the tasks even if nothing has changed")
    add("--pull", action="store_true", help="look up tags and base images in their registries again")
    add("--no-cache", action="store_true", help="build without the cache")
    add("--build-arg", action="append", default=[], metavar="NAME=VALUE", help="a variable for builds; repeatable")
    add("--no-build", action="store_true", help="use the images that the manager has")
    add(promotion.FLAG, metavar=STACK, help="build nothing, and take the images that this other stack runs")
    add_arguments(parser)
    override(ALLOW_UNSET, action="append", default=[], metavar="NAME", help="go on without this variable; repeatable")
    override("--ignore-unsupported", action="store_true", help="only warn about keys that a swarm cannot apply")
    override(
        ALLOW_UNKNOWN_LABELS, action="store_true", help="deploy a new label that looks like a misspelled shoal.* label"
    )
    override(
        usedports.ALLOW, action="store_true", help="only warn if a new port takes the connections of a host's program"
    )
    override(
        "--no-project-mounts", action="store_true", help="do not mount the project's paths, as from another machine"
    )
    override(
        "--copy-project-mounts", action="store_true", help="copy the project's paths as if they were mounted with :ro"
    )
    return parser


def main(words: Sequence[str], start: Start | None = None) -> str:
    """Prints the plan and the progress, and returns the last line. Raises ShoalError if the deployment fails.

    `start`: follows the deployment under the same lock, and gives the result.
    """
    args = parse(_build_parser(), words)
    args.services += args.service
    if args.name is not None and not re.fullmatch(r"[a-z0-9][a-z0-9_-]*", args.name):
        raise InvalidArgument(f"invalid stack name {args.name!r}: use lowercase letters, digits, - and _")
    if args.atomic and args.detach:
        raise InvalidArgument("--atomic has to wait for the rollout: leave out --detach")
    if args.no_build and (args.build_arg or args.no_cache):
        raise InvalidArgument("--build-arg and --no-cache need a build: leave out --no-build")
    if args.images_from is not None and (args.no_build or args.no_cache or args.pull):
        raise InvalidArgument(f"{promotion.FLAG} chooses the images: leave out --no-build, --no-cache and --pull")
    try:
        with connect_with_info(args, changes=not args.dry_run) as (client, info):
            return _deploy(client, info, args, start)
    except KeyboardInterrupt:
        raise Cancelled("interrupted. Deploy again to complete the deployment") from None


def _deploy(client: Client, info: SystemInfo, args: argparse.Namespace, start: Start | None) -> str:
    require_manager(client, info, args)
    options = read_options(args, FileOptions)
    project = choose_project(client, options, is_on_manager=is_on_manager(client, info))
    output.warn(git.describe_refusal(project.directory))
    name, config = _load_local(client, project, args)
    if name == args.images_from:
        raise InvalidArgument(f"{promotion.FLAG} names the stack itself: name the one whose images {name} should get")
    if args.name and config is not None:
        _refuse_second_copy(client, args, config)
    read = partial(read_snapshot, client, info, name)
    with hold_lock(client, name, timeout_s=args.timeout, dry_run=args.dry_run, reads=[read]) as lock:
        # Only now, because the command that had the lock may have changed the values.
        snapshot = read()
        history, reader = snapshot.history, None
        if history.has_values:
            reader = Reader(name, client.environment, requests.read(client, name), history, options)
            project, config = reader.project, reader.config
        elif config is None:
            config = project.load_config(args.services)
        _mention_stacks_of_commit(client, project, name, history)
        project.show_warnings()
        # A success would say nothing about a version that has not run.
        if start is None and snapshot.services and all(service.is_stopped for service in snapshot.services.values()):
            raise Conflict(f"nothing was deployed, because {name} is stopped. Run shoal start {name} first")
        deployment = Deployment(client, name, lock, options)
        phases = FilePhases(client, info, project, config, deployment.planner, options, reader)
        stack = phases.read(name, snapshot)
        deployment.variables = phases.check(stack, history)
        with phases.build(stack) as builds:
            changes, before = phases.plan(stack, history, builds)
            # Applies the plan, and waits for the verdict.
            last_line = deployment.carry_out(changes, phases.revision, before, atomic=args.atomic)
        if start is not None and not args.dry_run:
            lock.confirm()
            last_line = start(client, name, args.timeout)
    phases.report_other_images()
    return last_line


def _load_local(client: Client, project: Project, args: argparse.Namespace) -> tuple[str, Json | None]:
    """Returns the stack's name, and the file with local values. That is None for a clone that lacks private files which
    the swarm stores."""
    try:
        config = project.load_config(args.services)
    except InvalidArgument:
        name = args.name or project.declared_name()
        if not name or not stores_values(client, name):
            if name:
                with contextlib.suppress(ShoalError):  # the project's error matters more
                    _mention_stacks_of_commit(client, project, name, history_of(client, name))
            raise
        return name, None
    return args.name or config["name"], config


def _mention_stacks_of_commit(client: Client, project: Project, name: str, own: StackHistory) -> None:
    """A clone in a directory of another name would deploy a second stack, without the stored values."""
    if not own.others_with_values or not (commit := git.describe(project.directory).rstrip("+")):
        return
    for other in own.others_with_values:
        with contextlib.suppress(ShoalError):  # a hint must not fail the deployment
            history = client.get(f"{stack_path(other)}/revisions", StackHistory)
            if any(revision.commit.rstrip("+") == commit for revision in history.revisions):
                output.warn(
                    f"{name} is a new stack, but {other} has run this commit, and stores its values. If you mean that "
                    f"stack, run shoal deploy {other}"
                )


def _refuse_second_copy(client: Client, args: argparse.Namespace, config: Json) -> None:
    """For a new stack with the name of a service, as when the command is typed like `docker compose up web`."""
    keys = [key for key in config["services"] if args.name == key or args.name.endswith(service_name("", key))]
    if not keys or services_of(client, args.name):
        return
    own = Project(None, client.environment, files=args.file, env_files=args.env_file, profiles=args.profile).name()
    if own == args.name:
        return
    stacks: dict[str, set[str]] = {}
    for view in client.get("/services", list[ServiceView], filters={"label": [STACK_LABEL]}):
        stacks.setdefault(view.spec["Labels"][STACK_LABEL], set()).add(view.spec["Name"])
    for stack, services in sorted(stacks.items(), key=lambda entry: entry[0] != own):
        is_of_file = stack == own or services == {service_name(stack, key) for key in config["services"]}
        named = [key for key in keys if args.name in (key, service_name(stack, key))]
        if is_of_file and named:
            raise InvalidArgument(
                f"nothing was deployed: {args.name} is a service of the file, but this would create a second copy of "
                f"the stack {stack}. To deploy that service, run shoal deploy {stack} {named[0]}. To "
                f"create a stack named {args.name}, set COMPOSE_PROJECT_NAME={args.name}"
            )
    if args.name in keys:
        output.warn(f"this creates a stack named {args.name}. To deploy only that service, use --service {args.name}")
