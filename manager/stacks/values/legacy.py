"""Completes the uses of a revision that a client of release 0.7.0 has recorded. Pure.

With a Compose file in a subdirectory, that client read the private files above it from the checkout, although they were
stored, and recorded no use of them. A rollback to such a revision would bring revoked values back.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from api.rules.labels.references import files_of, is_version_of
from api.types.stacks import StackRevision
from api.types.swarm import ServiceSpec
from api.types.values import Field, ServiceUses, StackValues, Use


def with_locally_read_files(
    record: StackValues, target: StackRevision, recorded: Mapping[str, ServiceUses], known: Mapping[str, ServiceUses]
) -> dict[str, ServiceUses]:
    """`recorded`: the uses of `target`. `known`: those of the present services, which stand in for the missing ones."""
    completed = dict(recorded)
    assumed_root = _find_assumed_root(record, target)
    if assumed_root is None:
        return completed
    for spec in target.services:
        own = recorded.get(spec.name)
        if own is None or own.unstored is not None:
            continue
        taken = {(use.field, use.key) for use in own.fields}
        added = [
            use
            for use in known.get(spec.name, ServiceUses()).fields
            if (use.field, use.key) not in taken
            and any(part.file and not part.file.startswith(assumed_root) for part in use.parts)
            and _has_stored_value(record, target, spec, use)
        ]
        completed[spec.name] = replace(own, fields=[*own.fields, *added])
    return completed


def _find_assumed_root(record: StackValues, target: StackRevision) -> str | None:
    """Returns the subdirectory, with a final slash, that the client took for the project's root. The revision names
    its Compose files from there, and the layout from the real root."""
    if not target.origin.files or target.origin.files[0] in record.layout.files:
        return None
    name = target.origin.files[0]
    return next((file.removesuffix(name) for file in record.layout.files if file.endswith(f"/{name}")), None)


def _has_stored_value(record: StackValues, target: StackRevision, spec: ServiceSpec, use: Use) -> bool:
    keys = {(part.file, part.name) for part in use.parts}
    versions = [value for value in record.values if value.key in keys and value.data is not None]
    if use.field is Field.ENV:
        # Any other text may have been a literal in the Compose file, which a rollback must bring back.
        entries = {entry.encode() for entry in spec.task_template.container_spec.env}
        return any(f"{use.key}=".encode() + (value.data or b"") in entries for value in versions)
    # A secret cannot be compared here. If its file was stored only later, the revision may have had another one.
    has_file = any(kind == use.field and is_version_of(name, use.key) for kind, name in files_of(spec))
    return has_file and any(value.time <= target.time for value in versions)
