"""The label `shoal.follow`: which secrets and configs are versions of each other. Pure."""

import re
from collections.abc import Iterator

from api.types.secret import Config, Kind, Secret
from api.types.swarm import ServiceSpec
from manager.labels.definitions import FOLLOW
from manager.labels.variables import secrets_of
from manager.store.view import View

_VERSION = re.compile(r"(?:[._-]v?\d+)+$")


def strip_version(name: str) -> str:
    """A name without its version: `app` of `app.2`, `app-v3` and `app_2026-12-18`."""
    return _VERSION.sub("", name)


def is_successor_of(new: Secret | Config, old: Secret | Config) -> bool:
    """Whether `old` is the one that the label of `new` names, or an older version of its name."""
    named = new.spec.labels.get(FOLLOW)
    if named is None or old.meta.created_at >= new.meta.created_at:
        return False
    return old.spec.name == named if named != "true" else strip_version(old.spec.name) == strip_version(new.spec.name)


def names_nothing(view: View, kind: Kind, new: Secret | Config) -> bool:
    """Whether the label names a predecessor that did not exist, as `shoal.follow=yes` does."""
    if new.followed or new.spec.labels.get(FOLLOW) in (None, "true", "false"):
        return False
    return not any(is_successor_of(new, old) for old in view.list_dependencies(kind))


def find_warnings(view: View, spec: ServiceSpec) -> Iterator[str]:
    """About secrets and configs that have been rotated. A stack file that still names one undoes the rotation."""
    container = spec.task_template.container_spec
    used: dict[Kind, set[str]] = {
        "secret": {secret.secret_id for secret in container.secrets}
        | {secret.id for secret in secrets_of(view, spec).values() if secret is not None},
        "config": {config.config_id for config in container.configs},
    }
    for kind, ids in used.items():
        stored = list(view.list_dependencies(kind)) if ids else []
        for old in (candidate for candidate in stored if candidate.id in ids):
            if newer := [candidate for candidate in stored if is_successor_of(candidate, old)]:
                name = max(newer, key=lambda candidate: candidate.meta.created_at).spec.name
                yield (
                    f"service {spec.name} now uses {kind} {old.spec.name}, although {name} has replaced it. "
                    f"To use the new version, write name: {name} for this {kind} in the stack file"
                )
