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
    found: list[GenericResource] = []
    for kind, given in values.items():
        numbers = [value for value in given if _is_number(value)]
        if not numbers:
            found += [named_resource(kind, value) for value in dict.fromkeys(given)]
        elif len(given) > 1:
            raise InvalidArgument(
                "could not parse GenericResource: mixed discrete and named resources in expression "
                f"'{kind}=[{' '.join(given)}]'"
            )
        elif int(given[0]) < 0:
            raise InvalidArgument(f"could not parse GenericResource: cannot ask for negative resource {kind}")
        else:
            found.append(counted_resource(kind, int(given[0])))
    return found


def _is_number(text: str) -> bool:
    return text.removeprefix("-").isascii() and text.removeprefix("-").isdecimal()


def to_environment(resources: Iterable[GenericResource]) -> list[str]:
    """A container's resources as variables: `DOCKER_RESOURCE_GPU=UUID1,UUID2`."""
    found: dict[str, list[str]] = {}
    for each in resources:
        if (given := each.named_resource_spec or each.discrete_resource_spec) is not None:
            found.setdefault(f"DOCKER_RESOURCE_{given.kind}".upper(), []).append(str(given.value))
    return [f"{name}={','.join(values)}" for name, values in found.items()]
