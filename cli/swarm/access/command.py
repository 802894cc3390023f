"""The command line of `shoal access`."""

import argparse
import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from api.client.client import Client, segment
from api.client.responses import decode
from api.errors import InvalidArgument, NotInSwarm, ShoalError
from api.rules.access.grants import check_grant, check_stacks, equals_root, is_foreign
from api.rules.network import managerlist
from api.rules.network.managerlist import Manager, ManagerList
from api.types.access import (
    ADMIN,
    DAYS,
    READER,
    STACK,
    ClientBody,
    ClientView,
    GrantsBody,
    IssuedCertificate,
    StackNeeds,
)
from api.types.swarm_views import NodeView
from api.types.system import SystemInfo
from cli import output
from cli.consent import confirm
from cli.output import make_printable
from cli.parser import Parser
from cli.swarm.access import context, gitexclude, keyfile, port
from cli.swarm.common.connection import connect

PATH: Final = "/swarm/access"


def main(words: Sequence[str]) -> str:
    args = _build_parser().parse(words)
    with connect(args, changes=args.run is not _list_clients) as client:
        return str(args.run(client, args))


def _build_parser() -> Parser:
    parser = Parser(
        "access",
        "Issue, list and revoke client certificates for the managers' API.",
        ["add ann", "add grafana --reader", "add ci --stack shop", "allow ci port:8080", "ls", "revoke ann"],
    )
    parser.add_target()
    parser.set_defaults(run=_list_clients, json=False)
    commands = parser.add_subparsers(metavar="COMMAND")

    add = commands.add_parser(
        "add",
        help="issue a certificate, as a docker context",
        description="Issue a certificate, and write it to a file for docker context import.",
        examples=["ann", "grafana --reader --address m1.example.com", "ci --stack shop"],
    )
    add.add_argument("name", help="of the person or program; the audit log shows it")
    add.add_argument("--reader", action="store_true", help="read-only, without secret values (default: administrator)")
    add.add_argument("--stack", action="append", help="only deploy this stack, or those that match 'shop-pr-*'")
    add.add_argument("--allow", action="append", default=[], metavar="GRANT", help="with --stack: a further grant")
    add.add_argument(
        "-y", "--yes", action="store_true", help="grant what the running stack needs, without confirmation"
    )
    add.set_defaults(dry_run=False)
    add.add_argument("--address", metavar="HOST", help="of a manager, for the client (default: this manager's)")
    add.add_argument("--days", type=int, default=DAYS, help=f"how long it is valid (default {DAYS})")
    add.add_argument(
        "-o",
        "--output",
        type=Path,
        metavar="FILE",
        help="a new file (default: NAME.dockercontext; from a project, in your home directory)",
    )

    ls = commands.add_parser(
        "ls", help="list the certificates (the default)", description="List the certificates.", examples=[""]
    )
    ls.add_argument("--json", action="store_true", help="print JSON")

    revoke = commands.add_parser(
        "revoke",
        help="revoke a certificate, and end its connections and commands",
        description="Revoke a certificate on all managers, and end its connections, execs and the tasks of shoal run.",
        examples=["ann"],
    )
    revoke.add_argument("name", help="as given to add")

    resume = commands.add_parser(
        "resume",
        help="accept a certificate again after a restore",
        description="Accept a certificate that shoal restore has suspended. Leave out those revoked since the backup.",
        examples=["ci"],
    )
    resume.add_argument("name", help="as given to add")

    allow = commands.add_parser(
        "allow",
        help="add grants to a stack's certificate",
        description="Let a stack's certificate use something outside its stack. A refusal names the grant.",
        examples=["ci port:8080 host:shop.example.com", "bob exec"],
    )
    deny = commands.add_parser(
        "deny",
        help="remove grants from a stack's certificate",
        description="Remove grants from a stack's certificate. Running services keep what they have.",
        examples=["ci port:8080"],
    )
    for command in (allow, deny):
        command.add_argument("name", help="as given to add")
        command.add_argument("grants", nargs="+", metavar="GRANT", help="exec, or KIND:VALUE")
    runs = (
        (add, _add_client),
        (allow, _add_grants),
        (deny, _remove_grants),
        (ls, _list_clients),
        (resume, _resume_certificate),
        (revoke, _revoke_certificate),
    )
    for command, run in runs:
        command.add_target(nested=True)
        command.set_defaults(run=run)
    return parser


def _path_of(name: str) -> str:
    if not name.strip(".") or "/" in name:
        raise InvalidArgument(f"invalid name {name!r}")
    return f"{PATH}/{segment(name)}"


def _list_clients(client: Client, args: argparse.Namespace) -> str:
    body = client.request("GET", PATH)
    if args.json:
        return output.as_json(body)
    rows = [["NAME", "ROLE", "ADDRESS", "CREATED", "EXPIRES", "STACK", "GRANTS"]]
    for view in decode(body, list[ClientView]):
        expires = "expired" if view.expired else output.format_time(view.expires_at)
        if view.suspended and not view.expired:
            expires = "suspended"
        rows.append(
            [
                view.name,
                view.role,
                view.address,
                output.format_time(view.created_at),
                expires,
                view.stack,
                shlex.join(view.grants),
            ]
        )
    return output.format_table(rows)


def _add_client(client: Client, args: argparse.Namespace) -> str:
    path = _path_of(args.name)
    target = args.output or keyfile.choose_path(args.name)
    role = READER if args.reader else ADMIN
    stack, grants = "", []
    if args.stack or args.allow:
        if args.reader or len(args.stack or ()) != 1:
            raise InvalidArgument("a stack's certificate needs one --stack, and no --reader")
        role, stack = STACK, args.stack[0]
        grants = _first_grants(client, stack, args)
    address = make_printable(args.address).strip("[]") if args.address is not None else _own_address(client)
    known = _list_managers(client, managerlist.access_url(address))
    key_pem, request = context.new_key()
    # The file comes first, so that no certificate is issued that cannot be saved.
    with _new_file(target) as file:
        body = ClientBody(role=role, request=request, address=address, days=args.days, stack=stack, grants=grants)
        issued = client.post(path, IssuedCertificate, body)
        try:
            file.write(context.build_archive(args.name, f"Shoal swarm: {args.name}, {role}", known, issued, key_pem))
            file.flush()
        except OSError:
            with suppress(ShoalError):
                client.request("DELETE", path)
            raise
    output.warn(*issued.warnings)
    if gitexclude.exclude(target):
        output.note(f"{target} is in a git repository, and is now in its info/exclude. Move it away before a build")
    _warn_of_risks(args.name, grants)
    rights = {
        ADMIN: "an administrator, with root access to every node",
        READER: "a reader",
        STACK: f"limited to the stack {stack}",
    }[role]
    firewalls = "".join(f"  {make_printable(line)}\n" for line in port.open_on_managers(client))
    own, *others = (make_printable(manager.host) for manager in known.managers)
    fallback = f"  if that manager fails, shoal tries {', '.join(others)}\n" if others else ""
    return (
        f"{args.name} is {rights}, at {own}. Firewalls must allow that TCP port.\n{fallback}{firewalls}"
        f"{make_printable(str(target))} has the private key, so pass it on privately. On the client, run:\n"
        f"  docker context import prod {shlex.quote(make_printable(target.name))} && docker context use prod"
    )


def _list_managers(client: Client, url: str) -> ManagerList:
    """For the file, because a CI runner imports it anew for each job, and has learned nothing from earlier ones."""
    nodes, cluster = client.get("/nodes", list[NodeView]), client.get("/info", SystemInfo).swarm.cluster
    if cluster is None:
        raise NotInSwarm(f"{client.target.name} is not a swarm manager")
    known = ManagerList(swarm_id=cluster.id, managers=managerlist.list_for_certificate(nodes))
    return known.with_first(known.find(url) or Manager(host=url))


def _first_grants(client: Client, stack: str, args: argparse.Namespace) -> list[str]:
    """Those of the command line, and with the user's consent those that the running stack needs."""
    check_stacks(stack)
    for grant in args.allow:
        check_grant(grant)
    needs = client.get(f"/swarm/stacks/{segment(stack)}/grants", StackNeeds)
    for name, withheld in sorted(needs.withheld.items()):
        if missing := [grant for grant in withheld if grant not in args.allow]:
            output.warn(
                f"{args.name} cannot change {name}, because {', '.join(missing)} may equal root on the nodes. It can "
                "still reach that service and its volumes, so move it to a stack of its own"
            )
    needed = {grant for grants in needs.grants.values() for grant in grants}
    if needed - set(args.allow):
        confirm([f"allow {shlex.join(grants)} for {name}" for name, grants in sorted(needs.grants.items())], args)
    return sorted({*needed, *args.allow})


def _warn_of_risks(name: str, grants: Sequence[str]) -> None:
    output.warn(*(f"with {grant}, {name} can become root on the nodes" for grant in filter(equals_root, grants)))
    if foreign := list(filter(is_foreign, grants)):
        output.warn(f"a leak of {name} now also affects other stacks that use {', '.join(foreign)}")


def _add_grants(client: Client, args: argparse.Namespace) -> str:
    for grant in args.grants:
        check_grant(grant)
    client.request("POST", f"{_path_of(args.name)}/grants", GrantsBody(allow=args.grants))
    _warn_of_risks(args.name, args.grants)
    return f"{args.name} may use {shlex.join(args.grants)}"


def _remove_grants(client: Client, args: argparse.Namespace) -> str:
    client.request("POST", f"{_path_of(args.name)}/grants", GrantsBody(deny=list(map(make_printable, args.grants))))
    return f"{args.name} may no longer use {shlex.join(args.grants)}. Running services keep what they have"


def _own_address(client: Client) -> str:
    """The one that has reached the manager from here, or else the one that it advertises."""
    return client.target.url.hostname or client.get("/info", SystemInfo).swarm.node_addr


@contextmanager
def _new_file(path: Path) -> Iterator[BinaryIO]:
    """Only its owner can read it. It is removed after a failure."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except OSError as error:
        raise InvalidArgument(f"cannot create {path}: {error.strerror}. Choose another file with --output") from None
    try:
        with os.fdopen(descriptor, "wb") as file:
            yield file
    except BaseException as error:
        path.unlink(missing_ok=True)
        if isinstance(error, OSError):
            raise InvalidArgument(f"cannot write {path}: {error.strerror}") from None
        raise


def _resume_certificate(client: Client, args: argparse.Namespace) -> str:
    client.request("POST", f"{_path_of(args.name)}/resume")
    if any(view.name == args.name and view.expired for view in client.get(PATH, list[ClientView])):
        raise InvalidArgument(f"the certificate of {args.name} has expired: revoke it, and add a new one")
    return f"the certificate of {args.name} is accepted"


def list_issued_since(views: Sequence[ClientView], name: str) -> list[str]:
    """The other unexpired certificates that are not older than this one. Only the audit log records the issuer."""
    # Whole seconds, because times with fractions of different lengths do not sort as text.
    created = {view.name: view.created_at[: len("2006-01-02T15:04:05")] for view in views}
    return [
        view.name for view in views if view.name != name and not view.expired and created[view.name] >= created[name]
    ]


def _revoke_certificate(client: Client, args: argparse.Namespace) -> str:
    path = _path_of(args.name)
    views = decode(client.request("GET", PATH), list[ClientView])
    roles = {view.name: view.role for view in views}
    client.request("DELETE", path)
    if roles.get(args.name) == ADMIN:
        output.note(
            f"{args.name} could read all secrets and join tokens, and issue certificates. "
            f"shoal audit --user {args.name} lists what was done"
        )
        if later := list_issued_since(views, args.name):
            output.warn(f"{args.name} may have issued these certificates, which stay valid: {', '.join(later)}")
    return f"the certificate of {args.name} is revoked"
