"""Resolves the names in a service's labels within its stack, as the names under `secrets` and `configs` are. Pure."""

from collections.abc import Mapping
from typing import Any

from api.rules.labels import references
from api.rules.labels.references import Reference
from api.types.secret import Kind
from cli.swarm.deploy.model import service_name
from cli.swarm.deploy.translate.document import Section
from cli.swarm.deploy.translate.files import Files


def resolve_labels(stack: str, labels: Mapping[str, str], document: Section, files: Files) -> dict[str, str]:
    """The labels with the full and versioned names of the file's objects. Other names stay as they are."""
    resolved = dict(labels)
    for reference in references.find_in_labels(labels):
        if reference.kind == "service":
            if reference.name in document.get("services", {}):
                resolved[reference.label] = reference.value_with(service_name(stack, reference.name))
            continue
        kind: Kind = "secret" if reference.kind == "secret" else "config"
        if key := _find_key(reference.name, document.get(f"{kind}s", {})):
            resolved[reference.label] = reference.value_with(files.name_of_key(kind, key))
    return resolved


def _find_key(name: str, declared: Mapping[str, Any]) -> str:
    """A label may use the object's key, or the name that `docker stack deploy` would give it."""
    if name in declared:
        return name
    return next((key for key, keys in declared.items() if (keys or {}).get("name") == name), "")


def find_other_stack(stack: str, reference: Reference, config: Mapping[str, Any]) -> tuple[str, str]:
    """For a name such as `shop_admins` in a file that has its own `admins`, but is deployed as `staging`: the other
    stack and the key. Both are empty for any other name."""
    declared = config.get(f"{reference.kind}s", {})
    if _find_key(reference.name, declared):
        return "", ""
    for key, keys in declared.items():
        other = reference.name.removesuffix(f"_{key}")
        if other not in (reference.name, stack) and not (keys or {}).get("external"):
            return other, key
    return "", ""
