"""The flags that `shoal deploy` and `shoal rollback` share."""

import argparse
from functools import partial

from api.client.client import Client
from api.errors import InvalidArgument, NotInSwarm
from api.rules.rollout.reasons import ALLOW_BROKEN
from api.types.stacks import TIMEOUT_S
from api.types.system import SystemInfo
from cli.parser import Parser
from cli.swarm.common.retry import call_first
from cli.swarm.deploy.options import Options
from cli.swarm.deploy.plan import dataplan


def read_options[T: Options](args: argparse.Namespace, kind: type[T]) -> T:
    return kind(**{name: getattr(args, name) for name in kind.__struct_fields__})


def add_arguments(parser: Parser, *, can_detach: bool = True, is_nested: bool = False) -> None:
    """`is_nested`: as for `Parser.add_target`."""
    add, override = parser.add_argument, parser.add_override
    add("--dry-run", action="store_true", help="show the plan, but leave the stack unchanged")
    add("--show-values", action="store_true", help="also print the values of variables and arguments in the plan")
    add("--with-registry-auth", action="store_true", help="store your registry logins in the swarm, for nodes to pull")
    add(
        "-y",
        "--yes",
        action="store_true",
        help="confirm the removal of an address, access rule, backup, file or commit",
    )
    if can_detach:
        add("-d", "--detach", action="store_true", help="do not wait, except before a service takes over data")
    else:
        parser.set_defaults(detach=False)
    add(
        "--timeout",
        type=int,
        default=TIMEOUT_S,
        metavar="SECONDS",
        help=f"time limit for the rollout, and for each wait before it (default {TIMEOUT_S})",
    )
    parser.add_target(nested=is_nested)
    dataplan.add_arguments(parser)
    override(
        ALLOW_BROKEN, action="store_true", help="do not fail if a URL gives an error, or a port that worked is closed"
    )
    override(
        "--ignore-majority",
        action="store_true",
        help="update the members of a clustered service, even if that stops its majority",
    )


def manager_info(client: Client, args: argparse.Namespace) -> SystemInfo:
    """Also checks the arguments."""
    info = call_first(partial(client.get, "/info", SystemInfo))
    require_manager(client, info, args)
    return info


def require_manager(client: Client, info: SystemInfo, args: argparse.Namespace) -> None:
    """Also checks the arguments."""
    if args.timeout <= 0:
        raise InvalidArgument(f"invalid --timeout {args.timeout}: it must be at least 1 second")
    if not info.swarm.control_available or info.swarm.cluster is None:
        raise NotInSwarm(
            f"cannot deploy: {client.target.name} is not a swarm manager. Run docker swarm init, or use a manager"
        )
