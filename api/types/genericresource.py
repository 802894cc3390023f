"""Resources of users' own kinds, offered by nodes and reserved by tasks: counted (`ssd=3`) or named (`gpu=UUID1`).

Pure.
"""

from __future__ import annotations

from collections.abc import Iterable

from api.errors import InvalidArgument
from api.types.base import Spec


class NamedResource(Spec, frozen=True, kw_only=True):
    kind: str = ""
    value: str = ""


class DiscreteResource(Spec, frozen=True, kw_only=True):
    kind: str = ""
    value: int = 0


class GenericResource(Spec, frozen=True, kw_only=True):
    """Exactly one field is set."""

    named_resource_spec: NamedResource | None = None
    discrete_resource_spec: DiscreteResource | None = None


def named_resource(kind: str, value: str) -> GenericResource:
    return GenericResource(named_resource_spec=NamedResource(kind=kind, value=value))


def counted_resource(kind: str, value: int) -> GenericResource:
    return GenericResource(discrete_resource_spec=DiscreteResource(kind=kind, value=value))


def parse(terms: Iterable[str]) -> list[GenericResource]:
    """A node's offer, in the form of `--node-generic-resource`. Raises InvalidArgument with dockerd's words."""
    values: dict[str, list[str]] = {}
    for term in terms:
        kind, equals, value = (part.strip() for part in term.partition("="))
        if not equals or "=" in value or not kind:
            raise InvalidArgument(
                f"could not parse GenericResource: incorrect term {term}, missing '=' or malformed expression"
            )
        values.setdefault(kind, []).append(value)
    resources: list[GenericResource] = []
    for kind, kind_values in values.items():
        numbers = [value for value in kind_values if _is_number(value)]
        if not numbers:
            resources += [named_resource(kind, value) for value in dict.fromkeys(kind_values)]
        elif len(kind_values) > 1:
            raise InvalidArgument(
                "could not parse GenericResource: mixed discrete and named resources in expression "
                f"'{kind}=[{' '.join(kind_values)}]'"
            )
        elif int(kind_values[0]) < 0:
            raise InvalidArgument(f"could not parse GenericResource: cannot ask for negative resource {kind}")
        else:
            resources.append(counted_resource(kind, int(kind_values[0])))
    return resources


def _is_number(text: str) -> bool:
    return text.removeprefix("-").isascii() and text.removeprefix("-").isdecimal()


def to_environment(resources: Iterable[GenericResource]) -> list[str]:
    """A container's resources as variables: `DOCKER_RESOURCE_GPU=UUID1,UUID2`."""
    values_by_kind: dict[str, list[str]] = {}
    for resource in resources:
        if (resource_spec := resource.named_resource_spec or resource.discrete_resource_spec) is not None:
            values_by_kind.setdefault(f"DOCKER_RESOURCE_{resource_spec.kind}".upper(), []).append(
                str(resource_spec.value)
            )
    return [f"{name}={','.join(values)}" for name, values in values_by_kind.items()]
