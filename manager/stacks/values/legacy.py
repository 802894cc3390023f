"""Completes the uses of a revision that a client of release 0.7.0 has recorded. Pure.

With a Compose file in a subdirectory, that client read the private files above it from the checkout, although they were
stored, and recorded no use of them. A rollback to such a revision would bring revoked values back.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from api.rules.references import files_of, is_version_of
from api.types.stacks import StackRevision
from api.types.swarm import ServiceSpec
from api.types.values import Field, ServiceUses, StackValues, Use


def with_locally_read_files(
    record: StackValues, target: StackRevision, recorded: Mapping[str, ServiceUses], known: Mapping[str, ServiceUses]
) -> dict[str, ServiceUses]:
    """`recorded`: the uses of `target`. `known`: those of the present services, which stand in for the missing ones."""
    # An import stores only files that the project names. So such a revision has read a file from the checkout if no
    # service has a use of it. A value that was stored later may have been a literal then, which must return.
    used = {file for uses in recorded.values() for file in (*uses.read_files, *uses.deferred)}
    keys = {value.key for value in record.values if value.file not in used and value.time <= target.time}
    completed = dict(recorded)
    for spec in target.services:
        own = recorded.get(spec.name)
        if own is None or own.unstored is not None:
            continue
        taken = {(use.field, use.key) for use in own.fields}
        added = [
            use
            for use in known.get(spec.name, ServiceUses()).fields
            if (use.field, use.key) not in taken
            and any((part.file, part.name) in keys for part in use.parts)
            and _has_field(spec, use)
        ]
        completed[spec.name] = replace(own, fields=[*own.fields, *added])
    return completed


def _has_field(spec: ServiceSpec, use: Use) -> bool:
    """A file's content reaches only variables, secrets and configs."""
    if use.field is Field.ENV:
        return any(entry.partition("=")[0] == use.key for entry in spec.task_template.container_spec.env)
    return any(kind == use.field and is_version_of(name, use.key) for kind, name in files_of(spec))
