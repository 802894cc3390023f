"""The htpasswd files of routes in a rollback. Pure.

A user who was removed from the file must not regain access because a release is rolled back.
"""

from collections.abc import Iterable, Mapping, Sequence

from api.rules.labels import accesscontrol
from api.rules.labels.accesscontrol import password_files
from api.types.swarm import ServiceSpec


def with_present_files(
    earlier: Sequence[ServiceSpec],
    present: Iterable[ServiceSpec],
    sources: Mapping[str, str],
    recorded: Iterable[ServiceSpec] = (),
) -> tuple[list[ServiceSpec], list[str]]:
    """The earlier specs with the last deployed version of each file, and notes.

    `sources`: for each secret that `shoal deploy` has created, its name without the version. `recorded`: the specs of
    the revisions, the newest first. They have the version of a file that no route uses now.
    """
    in_use = {spec.name: [reference.name for reference in password_files(spec)] for spec in present}
    past = [reference.name for spec in recorded for reference in password_files(spec)]
    specs, notes = [], []
    for spec in earlier:
        # After a deployment of only some services, the others have an older version. So its own comes first.
        names = [*in_use.get(spec.name, []), *(name for names in in_use.values() for name in names), *past]
        specs.append(accesscontrol.with_versions(spec, names, sources))
        for reference in password_files(spec):
            if specs[-1].labels[reference.label] != spec.labels[reference.label]:
                notes.append(
                    f"{spec.name}: keeps the present passwords of {sources[reference.name]}, so that no revoked one "
                    "becomes valid. To restore the earlier ones, deploy that file"
                )
    return specs, list(dict.fromkeys(notes))
