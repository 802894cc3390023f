"""The command line of `shoal access`."""

from __future__ import annotations

import argparse
import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from api.client.client import Client, segment
from api.client.responses import decode
from api.errors import InvalidArgument, NotFound, NotSupported, ShoalError
from api.types.access import ADMIN, DAYS, READER, ClientBody, ClientView, IssuedCertificate
from api.types.system import SystemInfo
from cli import output
from cli.output import printable
from cli.parser import Parser
from cli.swarm.access import context
from cli.swarm.common.connection import connect

PATH: Final = "/swarm/access"


def main(words: Sequence[str]) -> str:
    given = _parser().parse(words)
    with connect(given, changes=given.run is not _list) as client:
        return str(given.run(client, given))


def _parser() -> Parser:
    parser = Parser(
        "access",
        "Issue, list and revoke client certificates for the managers' API.",
        ["add ann", "add grafana --reader", "ls", "revoke ann"],
    )
    parser.add_target()
    parser.set_defaults(run=_list, json=False)
    commands = parser.add_subparsers(metavar="COMMAND")

    add = commands.add_parser(
        "add",
        help="issue a certificate, as a docker context",
        description="Issue a certificate, and write it to a file for docker context import.",
        examples=["ann", "grafana --reader --address m1.example.com"],
    )
    add.add_argument("name", help="of the person or program; the audit log shows it")
    add.add_argument("--reader", action="store_true", help="read-only, without secret values (default: administrator)")
    add.add_argument("--address", metavar="HOST", help="of a manager, for the client (default: this manager's)")
    add.add_argument("--days", type=int, default=DAYS, help=f"how long it is valid (default {DAYS})")
    add.add_argument("-o", "--output", type=Path, metavar="FILE", help="a new file (default: NAME.dockercontext)")

    ls = commands.add_parser(
        "ls", help="list the certificates (the default)", description="List the certificates.", examples=[""]
    )
    ls.add_argument("--json", action="store_true", help="print JSON")

    revoke = commands.add_parser(
        "revoke",
        help="revoke a certificate, and end its connections",
        description="Revoke a certificate on all managers, and end its connections.",
        examples=["ann"],
    )
    revoke.add_argument("name", help="as given to add")

    for command, run in ((add, _add), (ls, _list), (revoke, _revoke)):
        command.add_target(nested=True)
        command.set_defaults(run=run)
    return parser


def _clients(client: Client) -> bytes:
    try:
        return client.request("GET", PATH)
    except NotFound:
        raise NotSupported("this manager runs a release without shoal access: upgrade all managers first") from None


def _path_of(name: str) -> str:
    if not name.strip(".") or "/" in name:
        raise InvalidArgument(f"invalid name {name!r}")
    return f"{PATH}/{segment(name)}"


def _list(client: Client, given: argparse.Namespace) -> str:
    body = _clients(client)
    if given.json:
        return output.as_json(body)
    rows = [["NAME", "ROLE", "ADDRESS", "CREATED", "EXPIRES"]]
    for view in decode(body, list[ClientView]):
        expires = "expired" if view.expired else output.moment(view.expires_at)
        rows.append([view.name, view.role, view.address, output.moment(view.created_at), expires])
    return output.table(rows)


def _add(client: Client, given: argparse.Namespace) -> str:
    path = _path_of(given.name)
    role = READER if given.reader else ADMIN
    _clients(client)  # only for its error, if the manager's release is too old
    address = printable(given.address).strip("[]") if given.address is not None else _own_address(client)
    key_pem, request = context.new_key()
    target = given.output or Path(f"{given.name}.dockercontext")
    # The file comes first, so that no certificate is issued that cannot be saved.
    with _new_file(target) as file:
        body = ClientBody(role=role, request=request, address=address, days=given.days)
        issued = client.post(path, IssuedCertificate, body)
        try:
            file.write(context.archive(given.name, f"Shoal swarm: {given.name}, {role}", address, issued, key_pem))
            file.flush()
        except OSError:
            with suppress(ShoalError):
                client.request("DELETE", path)
            raise
    output.warn(*issued.warnings)
    rights = "a reader" if given.reader else "an administrator, with root access to every node"
    return (
        f"{given.name} is {rights}, at {context.host_url(address)}.\n"
        f"{printable(str(target))} has the private key, so pass it on privately. On the client, run:\n"
        f"  docker context import swarm {shlex.quote(printable(target.name))} && docker context use swarm"
    )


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


def _revoke(client: Client, given: argparse.Namespace) -> str:
    path = _path_of(given.name)
    roles = {view.name: view.role for view in decode(_clients(client), list[ClientView])}
    client.request("DELETE", path)
    if roles.get(given.name) == ADMIN:
        output.note(
            f"{given.name} could read all secrets and join tokens, and issue certificates. "
            f"{output.program} audit --user {given.name} lists what was done"
        )
    return f"the certificate of {given.name} is revoked"
