"""Refuses to replace the local values that a client of release 0.7.0 has deployed with older stored ones.

With a Compose file in a subdirectory, that client read the private files above it from the checkout, although they were
stored. So a user could rotate a key only there, and the stored one may be revoked.
"""

import os
from collections.abc import Iterator, Mapping
from pathlib import Path

from api.rules.labels.references import files_of
from api.types.stacks import StackHistory
from api.types.swarm import ServiceSpec
from api.types.values import ALL_NAMES, Field, ServiceUses, Use
from cli.swarm.common import envfiles
from cli.swarm.common.compose import FILE_NAMES
from cli.swarm.deploy.model import SOURCE, Stack
from cli.swarm.deploy.origin import find_live
from cli.swarm.deploy.refusals import refusal
from cli.swarm.deploy.values.checkout import Checkout
from cli.swarm.deploy.values.fields import FILES, has_same_content, read_fields
from cli.swarm.deploy.values.requests import format_command
from cli.swarm.deploy.values.stored import Key, describe_key


def refuse_older_values(
    checkout: Checkout, stack: Stack, uses: Mapping[str, ServiceUses], history: StackHistory, *, has_file_flag: bool
) -> None:
    """Raises InvalidArgument."""
    revision = find_live(history)
    if revision is None:
        return
    entries = []
    paths = set()
    for live in history.present:
        if live.name not in uses:
            continue
        changed = _find_changed_values(checkout, stack, uses[live.name], live, has_file_flag=has_file_flag)
        keys = {key for key in changed if not _is_chosen(checkout, key, revision.time)}
        if keys:
            entries.append(f"{live.name}: would get a change of {', '.join(sorted(map(describe_key, keys)))}")
            paths |= {os.path.relpath(checkout.root / file) for file, _ in keys}
    if entries:
        names, export = sorted(paths), format_command("export", checkout.stack, "NEW_DIRECTORY")
        keep_live_values = [
            f"If the local files have the live values, keep those: {checkout.format_import(names)}",
            "An import removes nothing, so remove the variables that the local files lack with shoal env unset NAME",
        ]
        if not all(map(os.path.isfile, names)):
            keep_live_values = ["To keep the live values, deploy once from the clone that has deployed them"]
        raise refusal(
            ", because shoal 0.7.0 has deployed local values, which can differ from the stored ones",
            entries,
            *keep_live_values,
            f"To use the stored values instead, run {export}, and copy {', '.join(names)} from there",
        )


def _is_chosen(checkout: Checkout, key: Key, deployed_at: str) -> bool:
    """Whether the user has stored the value since the deployment, or release 0.7.0 would deploy it from here too."""
    stored, (file, name) = checkout.stored, key
    if key in stored.latest and stored.was_stored_since(key, deployed_at):
        return True
    path, data = checkout.root / file, stored.data_of(key)
    if data is None or not os.access(path, os.R_OK) or not path.is_file():
        return False
    if not name:
        return path.read_bytes() == data
    return (checkout.read_env_file(path) or {}).get(name) == data.decode()


def _find_changed_values(
    checkout: Checkout, stack: Stack, planned: ServiceUses, live: ServiceSpec, *, has_file_flag: bool
) -> Iterator[Key]:
    files = _list_locally_read_files(checkout, live.name, planned)
    if not files:
        return
    spec = next(service.spec for service in stack.services if service.spec.name == live.name)
    local = {file for file in files if (checkout.root / file).is_file()}
    # Without the local file, the project's own changes look like those of that file. With -f, release 0.7.0 has refused
    # such a clone in any case. Without -f, it has deployed the stored values.
    missing = files - local if has_file_flag else set()
    in_use = {part.file for use in planned.fields if _has_field(live, use, stack) for part in use.parts}
    for use in planned.fields:
        keys = [(part.file, part.name) for part in use.parts if part.file in files]
        if not _has_field(live, use, stack):
            # A variable may have been removed from the local file, unless the whole file is new to the service.
            yield from ((file, name) for file, name in keys if name and file in local | (missing & in_use))
        elif not has_same_content(use, stack, spec, live):
            yield from keys
    lost = {name for field, name in read_fields(live).keys() - read_fields(spec).keys() if field is Field.ENV}
    for file in filter(checkout.stored.is_env_file, files):
        names = lost if file in missing else lost & envfiles.read_names(checkout.root / file)
        yield from ((file, name) for name in names)


def _has_field(spec: ServiceSpec, use: Use, stack: Stack) -> bool:
    if use.field not in FILES:
        return (use.field, use.key) in read_fields(spec)
    planned = [file for file in stack.files if file.spec.labels.get(SOURCE) == use.key]
    unversioned = {(file.kind, file.spec.name.rpartition("-")[0]) for file in planned}
    return any((kind, name.rpartition("-")[0]) in unversioned for kind, name in files_of(spec))


def _list_locally_read_files(checkout: Checkout, service: str, planned: ServiceUses) -> set[str]:
    """Returns the stored files for which release 0.7.0 may have given the service the local ones."""
    records = {
        name: uses
        for name, uses in checkout.stored.uses.items()
        if uses.unstored is None and ALL_NAMES not in uses.deferred
    }
    # That release took the nearest directory with a Compose file of a standard name for the project's root.
    parents = [parent for parent in Path(checkout.files[0]).parents if checkout.root in parent.parents]
    assumed_root = next((parent for parent in parents if any((parent / name).exists() for name in FILE_NAMES)), None)
    if service not in records or assumed_root is None:
        return set()

    def is_outside(file: str) -> bool:
        return not (checkout.root / file).is_relative_to(assumed_root)

    # Without -f, it has found the right root, and has recorded such files.
    if any(is_outside(file) for uses in records.values() for file in uses.read_files):
        return set()
    return set(filter(is_outside, planned.read_files))
