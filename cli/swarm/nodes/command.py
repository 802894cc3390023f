"""The command line of `shoal node`."""

import argparse
import re
from collections.abc import Callable, Sequence
from typing import Final

from api.errors import InvalidArgument
from api.rules.network.pools import CLOUD_POOL
from api.types.wireguard import PORT, SUBNET
from cli import output
from cli.parser import NODE, Parser
from cli.swarm.nodes import contexts, packages, rolling
from cli.swarm.nodes.add import add
from cli.swarm.nodes.listing import list_nodes
from cli.swarm.nodes.remove import remove

TIMEOUT_S: Final = 900


def _build_parser() -> Parser:
    parser = Parser(
        "node",
        "List nodes. Add, upgrade, reboot and remove hosts over SSH.",
        ["ls", "add root@m1.example.com", "reboot"],
    )
    commands = parser.add_subparsers(metavar="COMMAND", required=True)

    def command(name: str, run: Callable[[argparse.Namespace], str], purpose: str, *examples: str) -> Parser:
        description = f"{purpose[0].upper()}{purpose[1:]}."
        subparser: Parser = commands.add_parser(name, help=purpose, description=description, examples=examples)
        subparser.set_defaults(run=run)
        subparser.add_argument("--dry-run", action="store_true", help="only show the plan")
        subparser.add_argument("-y", "--yes", action="store_true", help="do not ask for confirmation")
        limit = f"time limit for each wait (default {TIMEOUT_S})"
        subparser.add_argument("--timeout", type=int, default=TIMEOUT_S, metavar="SECONDS", help=limit)
        subparser.add_target()
        return subparser

    listing = commands.add_parser("ls", help="list the nodes", description="List the nodes.", examples=["", "--json"])
    listing.set_defaults(run=list_nodes, timeout=TIMEOUT_S)
    listing.add_argument("--json", action="store_true", help="print JSON, with one object per node")
    listing.add_target()
    using = commands.add_parser(
        "use",
        help="switch the docker context to another manager",
        description="Switch the docker context to another manager of its swarm, and keep its certificate.",
        examples=["m2"],
    )
    using.set_defaults(run=contexts.use_manager, timeout=TIMEOUT_S)
    using.add_argument("node", metavar=NODE, help="a manager's name or ID")
    using.add_target()
    adding = command(
        "add",
        add,
        "install Shoal on a host, and join it to the swarm or create one",
        "root@m1.example.com",
        "ubuntu@m2.example.com --manager",
    )
    adding.add_argument("destination", metavar="USER@HOST[:PORT]", help="root, or a user who may use sudo")
    adding.add_argument("--manager", action="store_true", help="join as a manager, or promote the node")
    adding.add_argument("--advertise-addr", default="", metavar="ADDRESS", help="its IP address for the other nodes")
    adding.add_argument("--new-swarm", action="store_true", help="create a swarm even if you already use one")
    adding.add_argument("--no-wireguard", action="store_true", help="leave a new swarm's traffic unencrypted")
    port, subnet = f"for a new swarm (default {PORT})", f"for a new swarm (default {SUBNET})"
    adding.add_argument("--wireguard-port", type=int, default=0, metavar="PORT", help=f"WireGuard's UDP port, {port}")
    adding.add_argument("--wireguard-subnet", default="", metavar="SUBNET", help=f"addresses in the tunnel, {subnet}")
    pool = f"addresses for a new swarm's networks; repeatable (default {CLOUD_POOL})"
    adding.add_argument("--default-addr-pool", action="append", default=[], metavar="SUBNET", help=pool)
    adding.add_argument("--name", default="shoal", help="the docker context for a new swarm (default shoal)")
    upgrading = command("upgrade", rolling.upgrade, "upgrade Shoal, one node at a time", "w1 w2", "--package shoal.deb")
    rebooting = command("reboot", rolling.reboot, "reboot hosts, one at a time", "w1 w2", "--if-required")
    rebooting.add_argument("--if-required", action="store_true", help="only hosts whose installed updates need it")
    rebooting.add_argument(
        "--ignore-majority", action="store_true", help="even if a clustered service needs its member"
    )
    for subcommand in (adding, upgrading):
        subcommand.add_argument("--package", metavar="FILE", help="a Debian package (default: this client's version)")
    for subcommand in (upgrading, rebooting):
        subcommand.add_argument("nodes", nargs="*", metavar=NODE, help="names or IDs (default: all nodes)")
    removing = command("remove", remove, "drain a node, and take it out of the swarm", "w2")
    removing.add_argument("node", metavar=NODE, help="name or ID")
    removing.add_argument("--force", action="store_true", help="even if services lose their data or their only node")
    return parser


def main(words: Sequence[str]) -> str:
    args = _build_parser().parse(words)
    if args.timeout <= 0:
        raise InvalidArgument(f"invalid --timeout {args.timeout}: it must be at least 1 second")
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.+-]+", name := getattr(args, "name", "shoal")):
        raise InvalidArgument(f"invalid --name {name!r}: use two or more letters, digits, . _ + and -")
    if getattr(args, "package", None) is not None:
        args.package = packages.checked_file(args.package)
    try:
        text: str = args.run(args)
    except KeyboardInterrupt:
        output.warn("interrupted: a node may be left drained or half set up. Run the same command again to finish")
        raise
    return text
