"""Where the services of a stack use its values, now and in each revision. Pure.

Only a client with the project can find that out. Each revision keeps what its client has found, and takes the rest from
the services that it leaves as they are.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.labels.references import find_in_labels, is_version_of
from api.rules.stacks.rollbacks import may_keep
from api.types.stacks import Result, StackRevision
from api.types.swarm import ServiceSpec
from api.types.values import UNKNOWN_USES, CopyUse, EnvFileUse, Field, Move, Rename, ServiceUses, StackValues, Use
from manager.stacks.values import legacy
from manager.store.tables import encode

USES_BYTES_MAX: Final = 100_000
"""Of one revision. Two of them fit into a transaction beside their specs."""


def of_revision(record: StackValues, revision: StackRevision) -> dict[str, ServiceUses]:
    if revision.uses is None or revision.number <= record.uses_until:
        return record.uses
    found = revision.uses
    for rename in record.renames:
        if precedes(revision, rename):
            found = after_move(found, rename.move)
    return found


def of_target(record: StackValues, target: StackRevision, known: Mapping[str, ServiceUses]) -> dict[str, ServiceUses]:
    """Those with which a rollback puts the values into `target`. `known`: those of the present services."""
    return legacy.with_locally_read_files(record, target, of_revision(record, target), known)


def of_rollback(
    record: StackValues,
    target: StackRevision,
    known: Mapping[str, ServiceUses],
    present: Sequence[ServiceSpec],
    changed: Sequence[ServiceSpec],
) -> dict[str, ServiceUses]:
    """Those of the target, and of the labels that the rollback keeps. Otherwise a new allow list or password would no
    longer reach a route. `known`: those of the `present` services. `changed`: the specs that the rollback sends."""
    found = of_target(record, target, known)
    final = {spec.name: spec for spec in (*present, *changed)}
    for recorded in target.services:
        labels = final.get(recorded.name, recorded).labels
        kept = {name: text for name, text in labels.items() if may_keep(name) and recorded.labels.get(name) != text}
        added: dict[tuple[Field, str], Use] = {}
        for spec in present:  # the service may have had another name
            same = {name: text for name, text in kept.items() if spec.labels.get(name) == text}
            fields = known.get(spec.name, ServiceUses()).fields
            added |= {(use.field, use.key): use for use in fields if _reaches_labels(use, same)}
        if added:
            own = found.get(recorded.name, ServiceUses())
            fields = [use for use in own.fields if (use.field, use.key) not in added]
            found[recorded.name] = replace(own, fields=[*fields, *added.values()])
    return found


def _reaches_labels(use: Use, labels: Mapping[str, str]) -> bool:
    if use.field is Field.SECRET:
        return any(named.kind == "secret" and is_version_of(named.name, use.key) for named in find_in_labels(labels))
    return use.field is Field.LABEL and use.key in labels


def precedes(revision: StackRevision, rename: Rename) -> bool:
    """The time counts too, because the numbers begin at 1 again once the history of a removed stack has expired."""
    return revision.number <= rename.until and revision.time <= rename.time


def after_move(uses: Mapping[str, ServiceUses], move: Move) -> dict[str, ServiceUses]:
    def move_field(use: Use) -> Use:
        return replace(use, parts=[replace(part, file=move.apply(part.file)) for part in use.parts])

    def move_copy(copy: CopyUse) -> CopyUse:
        return replace(copy, untracked={inner: move.apply(file) for inner, file in copy.untracked.items()})

    return {
        name: replace(
            found,
            fields=list(map(move_field, found.fields)),
            env_files=[replace(env_file, file=move.apply(env_file.file)) for env_file in found.env_files],
            deferred=list(map(move.apply, found.deferred)),
            copies=list(map(move_copy, found.copies)),
        )
        for name, found in uses.items()
    }


def of_present(
    record: StackValues, revisions: Sequence[StackRevision], present: Sequence[ServiceSpec]
) -> dict[str, ServiceUses]:
    """After a failed deployment, each service may have the spec of another revision."""
    found = {}
    for spec in present:
        source = _find_source(spec, revisions)
        uses = record.uses if source is None else of_revision(record, source)
        if spec.name in uses:
            found[spec.name] = uses[spec.name]
    return found


def _find_source(spec: ServiceSpec, revisions: Sequence[StackRevision]) -> StackRevision | None:
    """The last good revision, unless a later one has got as far as this service."""
    for revision in reversed(revisions):
        if revision.result.is_good:
            return revision
        if revision.result is Result.REVERTED and not spec.mode.is_job:  # only its jobs were not restored
            continue
        for planned in revision.services:
            if planned.name == spec.name and spec.name in revision.planned and _has_same_values(planned, spec):
                return revision
    return None


def _has_same_values(planned: ServiceSpec, stored: ServiceSpec) -> bool:
    """A planned spec lacks the defaults and the IDs that the stored one has."""
    return _texts_of(planned) == _texts_of(stored)


def _texts_of(spec: ServiceSpec) -> object:
    container = spec.task_template.container_spec
    files = [secret.secret_name for secret in container.secrets], [config.config_name for config in container.configs]
    return spec.labels, container.labels, container.env, container.command, container.args, files


def merge(
    known: Mapping[str, ServiceUses], reported: Mapping[str, ServiceUses], certificate: str
) -> dict[str, ServiceUses]:
    """`known`, with what a client has found. A use that a certificate only repeats stays that of its author."""
    merged = dict(known)
    for name, uses in reported.items():
        before = known.get(name, ServiceUses())
        merged[name] = replace(
            uses,
            fields=_attribute(uses.fields, before.fields, certificate),
            env_files=_attribute(uses.env_files, before.env_files, certificate),
            copies=_attribute(uses.copies, before.copies, certificate),
        )
    return _within_limit(merged)


def _attribute[U: (Use, EnvFileUse, CopyUse)](reported: Sequence[U], known: Sequence[U], certificate: str) -> list[U]:
    confirmed = {encode(use) for use in known if not use.certificate}
    attributed = []
    for use in reported:
        unsigned = replace(use, certificate="")
        attributed.append(unsigned if encode(unsigned) in confirmed else replace(use, certificate=certificate))
    return attributed


def _within_limit(uses: dict[str, ServiceUses]) -> dict[str, ServiceUses]:
    """A deployment must be recorded in any case. The largest services then get values only by deployments."""
    if len(encode(uses)) > USES_BYTES_MAX:  # a value that reaches its service matters more than a copy's record
        uses = {name: replace(service_uses, copies=[]) for name, service_uses in uses.items()}
    sizes = {name: len(encode(service_uses)) for name, service_uses in uses.items()}
    total = sum(sizes.values())
    limited = dict(uses)
    for name in sorted(sizes, key=sizes.__getitem__, reverse=True):
        if total <= USES_BYTES_MAX:
            break
        limited[name] = UNKNOWN_USES
        total -= sizes[name]
    return limited
