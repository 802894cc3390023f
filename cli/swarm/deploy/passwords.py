"""The htpasswd files of routes in a rollback. Pure.

A user who was removed from the file must not regain access because a release is rolled back.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from api.types.swarm import ServiceSpec
from api.wire import references
from api.wire.references import Reference


def kept(
    earlier: Sequence[ServiceSpec], present: Iterable[ServiceSpec], sources: Mapping[str, str]
) -> tuple[list[ServiceSpec], list[str]]:
    """The earlier specs with the present version of each file, and notes.

    `sources`: for each secret that `shoal deploy` has created, its name without the version.
    """
    in_use = {spec.name: [reference.name for reference in _password_files(spec)] for spec in present}
    specs, notes = [], []
    for spec in earlier:
        # After a deployment of only some services, the others have an older version. So its own comes first.
        names = [*in_use.get(spec.name, []), *(name for names in in_use.values() for name in names)]
        labels = dict(spec.labels)
        for reference in _password_files(spec):
            if reference.name not in sources:
                continue
            source = sources[reference.name]
            version = next((name for name in names if sources.get(name) == source), reference.name)
            if version != reference.name:
                labels[reference.label] = reference.value_with(version)
                notes.append(
                    f"{spec.name}: keeps the present passwords of {source}, so that no revoked one becomes valid. "
                    "To restore the earlier ones, deploy that file"
                )
        specs.append(replace(spec, labels=labels))
    return specs, list(dict.fromkeys(notes))


def restored(spec: ServiceSpec, now: ServiceSpec) -> Iterator[str]:
    """Notes on the routes that return to another file."""
    present = {reference.label: reference.name for reference in _password_files(now)}
    for reference in _password_files(spec):
        if present.get(reference.label, reference.name) != reference.name:
            yield (
                f"{spec.name}: returns from the passwords of {present[reference.label]} to those of {reference.name}. "
                "Any that were revoked since are valid again"
            )


def _password_files(spec: ServiceSpec) -> list[Reference]:
    return [reference for reference in references.in_labels(spec.labels) if reference.label.endswith(".basic-auth")]
