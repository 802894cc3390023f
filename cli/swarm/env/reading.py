"""`shoal env ls`, `get`, `export` and `clear`."""

import argparse
import os
import sys
from pathlib import Path

from api.client.client import Client
from api.errors import Conflict, InvalidArgument, NotFound
from api.types.base import Api
from base.clock import rfc3339nano
from cli import output
from cli.consent import conclude, confirm
from cli.swarm.common.project import required_stack
from cli.swarm.deploy.lock import hold_lock
from cli.swarm.deploy.values import requests
from cli.swarm.deploy.values.stored import Stored, describe_key, format_env_file, is_compose_setting
from cli.swarm.deploy.values.trust import foreign_values
from cli.swarm.env import names


class Row(Api, kw_only=True):
    name: str
    file: str
    user: str
    time: str


def stack_of(client: Client, args: argparse.Namespace) -> str:
    try:
        return args.stack or required_stack(client)
    except InvalidArgument as error:
        raise InvalidArgument(f"{error.message}\nTo name the stack, pass --stack") from None


def list_values(client: Client, args: argparse.Namespace) -> str:
    stack = stack_of(client, args)
    stored = requests.read_names(client, stack)
    rows = [
        Row(name=describe_key(key), file=value.file, user=value.user, time=rfc3339nano(value.time))
        for key, value in sorted(stored.latest.items())
        if value.data is not None
    ]
    if args.json:
        return output.as_json(rows)
    profiles = f", with the profiles {', '.join(stored.layout.profiles)}" if stored.layout.profiles else ""
    output.note(f"{stack} is deployed from {', '.join(stored.layout.files)}{profiles}")
    cells = [(row.name, row.file, row.user, output.format_time(row.time)) for row in rows]
    return output.format_table([("NAME", "FILE", "CHANGED BY", "CHANGED AT"), *cells])


def print_value(client: Client, args: argparse.Namespace) -> str:
    """A file is written byte for byte, and a variable with a line break, as `printenv` does."""
    stored = requests.read(client, stack_of(client, args), name=args.name.partition("=")[0])
    file = args.name.removeprefix("./")
    if stored.is_env_file(file) and not args.previous:
        data = stored.content_of(file) or b""
    else:
        key = names.require_keys(stored, args.name, with_unset=bool(args.previous))[0]
        *displaced, present = (value.data for value in stored.versions_of(key))
        versions = [present, *(data for data in reversed(displaced) if data is not None)]
        if args.previous >= len(versions):
            raise NotFound(f"{args.name} has {len(versions) - 1 or 'no'} earlier values")
        data = (versions[args.previous] or b"") + (b"\n" if key[1] else b"")
    sys.stdout.flush()
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()
    return ""


def export_files(client: Client, args: argparse.Namespace) -> str:
    stored = requests.read(client, stack_of(client, args))
    contents = {file: stored.content_of(file) or b"" for file in stored.secret_files()}
    contents |= {file: _export_env_file(stored, file) for file in stored.view.env_files}
    # In a project, a certificate's file could be one that Compose or the shell obeys, such as `compose.override.yaml`.
    authors = sorted({value.certificate for value in foreign_values(stored)})
    try:
        is_filled = args.directory.exists() and any(args.directory.iterdir())
        if authors and is_filled:
            raise Conflict(
                f"nothing was exported: the certificate {authors[0]} has stored some of the files, so export them to "
                "an empty directory"
            )
        # A file without any value has no author, and even an empty `Dockerfile.dockerignore` has an effect.
        without_author = sorted(contents.keys() - {value.file for value in stored.view.values})
        without_author = [file for file in without_author if not file.endswith(".env")]
        if without_author and is_filled:
            output.warn(f"these empty files are exported only to an empty directory: {', '.join(without_author)}")
            contents = {file: data for file, data in contents.items() if file not in without_author}
        # All are checked before the first one is written.
        missing = {
            file: data for file, data in sorted(contents.items()) if not _is_exported(args.directory, file, data)
        }
        args.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for file, data in missing.items():
            path = args.directory / file
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as written:
                written.write(data)
    except OSError as error:
        raise InvalidArgument(f"cannot export to {error.filename or args.directory}: {error.strerror}") from None
    return "\n".join(f"wrote {args.directory / file}" for file in missing) or f"{args.directory} has all files already"


def _export_env_file(stored: Stored, file: str) -> bytes:
    """Compose obeys its settings in a local `.env`, so those of a stack's certificate are left out."""
    variables = {
        name: value
        for name, value in stored.variables_of(file).items()
        if not (is_compose_setting(name) and stored.is_foreign(stored.latest[file, name].certificate))
    }
    return format_env_file(variables).encode()


def _is_exported(directory: Path, file: str, data: bytes) -> bool:
    """Raises Conflict if writing the file would replace another one, or follow a link out of the directory."""
    path = directory
    for part in file.split("/"):
        path /= part
        if path.is_symlink():
            raise Conflict(f"nothing was exported: {path} is a symbolic link. Export to an empty directory")
    if not path.exists():
        return False
    if not path.is_file() or path.read_bytes() != data:
        raise Conflict(f"nothing was exported: {path} exists, with other content. Export to an empty directory")
    return True


def clear_values(client: Client, args: argparse.Namespace) -> str:
    stack = stack_of(client, args)
    with hold_lock(client, stack, timeout_s=args.timeout, dry_run=args.dry_run) as lock:
        stored = requests.read_names(client, stack)
        count = sum(value.data is not None for value in stored.latest.values())
        plan = [
            f"delete the stored values of {stack} ({count}), and their earlier versions. This may be their only copy: "
            f"shoal env export DIRECTORY saves them",
            f"let each deployment of {stack} read its local files again",
        ]
        if not confirm(plan, args):
            return "dry run: nothing was deleted"
        requests.clear(client, stack, lock)
    way_back = "There is no way back, except from an export or from local files: shoal env import"
    return conclude(f"{stack} stores no values any more", way_back)
