"""Compares a file's variables with those of the last deployment, to notice a checkout without its `.env`. Pure.

The values alone cannot show that: `${PASSWORD:-admin}` gives a valid file either way. So each revision records which
variables were set, and by which file.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from api.types.stacks import SetVariable

ALLOW_UNSET: Final = "--allow-unset"
_REFERENCE: Final = re.compile(
    r"""
    \$\$                                            # an escaped dollar sign
    | \$(?P<plain>[A-Za-z_]\w*)                     # $NAME
    | \$\{(?P<name>[A-Za-z_]\w*)
        (?:(?P<operator>:?[-+?])(?:(?P<default>[^$}]*)\})?)?    # :-default}, unless it has another variable
    """,
    re.VERBOSE | re.ASCII,
)


class Reference(msgspec.Struct, frozen=True):
    """One use of a variable."""

    name: str
    service: str
    """The key of the service. Empty outside of `services`."""
    is_optional: bool = False
    """The file says what applies without it, as `${NAME:-}` and `environment: [NAME]` do."""
    default: str | None = None


class Sources(msgspec.Struct, frozen=True, kw_only=True):
    """Where the variables of this deployment come from. Files are named as in `SetVariable`."""

    references: Sequence[Reference]
    values: Mapping[str, str]
    """Of the referenced variables that are set."""
    in_environment: Collection[str]
    project_files: Mapping[str, Collection[str]]
    """The names in each file that Compose has read for interpolation. Later files win."""
    service_files: Mapping[str, Mapping[str, Collection[str]]]
    """By service, the same for its `env_file`."""
    environments: Mapping[str, Mapping[str, Any]]
    """By service, its variables as Compose has resolved them."""


class Comparison(msgspec.Struct):
    refusals: list[tuple[str, str]] = []
    """Each has the variable's name, and a text."""
    notes: list[str] = []


def find_references(document: Any) -> Iterator[Reference]:
    """`document`: a Compose file before interpolation."""
    if not isinstance(document, dict):
        return
    for key, service in list_services(document).items():
        yield from _find_in(service, key)
        build = service.get("build")
        for entries in (service.get("environment"), build.get("args") if isinstance(build, dict) else None):
            yield from (Reference(name, key, is_optional=True) for name in _list_passed_on(entries))
    # An extension counts where a service uses it.
    yield from _find_in([value for key, value in document.items() if key != "services" and key[:2] != "x-"], "")


def list_services(document: Any) -> dict[str, dict[str, Any]]:
    services = document.get("services") if isinstance(document, dict) else None
    if not isinstance(services, dict):
        return {}
    return {key: service for key, service in services.items() if isinstance(service, dict)}


def list_env_files(service: Mapping[str, Any]) -> list[str]:
    entries = service.get("env_file") or []
    if not isinstance(entries, list):
        entries = [entries]
    return [str(entry.get("path", "") if isinstance(entry, dict) else entry) for entry in entries]


def _find_in(value: Any, service: str) -> Iterator[Reference]:
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, list):
        for element in value:
            yield from _find_in(element, service)
    elif isinstance(value, str):
        for match in _REFERENCE.finditer(value):
            if name := match["plain"] or match["name"]:
                operator = (match["operator"] or "").lstrip(":")
                default = match["default"] if operator == "-" else None
                yield Reference(name, service, is_optional=operator in ("-", "+"), default=default)


def _list_passed_on(entries: Any) -> list[str]:
    """A name without a value gets that of the client's variable, if there is one."""
    if isinstance(entries, dict):
        return [name for name, value in entries.items() if value is None]
    if isinstance(entries, list):
        return [entry for entry in entries if isinstance(entry, str) and "=" not in entry]
    return []


def record(sources: Sources, last: Iterable[SetVariable], selected: Collection[str]) -> list[SetVariable]:
    """Returns the variables whose loss would change something. `selected`: the keys of the deployed services."""
    needed = set()
    for reference in _references_of_selected(sources, selected):
        value = sources.values.get(reference.name)
        if value and value != reference.default:
            needed.add(reference.name)
    variables = [SetVariable(name=name, file=_find_file(sources, name)) for name in sorted(needed)]
    for service in sorted(selected):
        environment = sources.environments[service]
        for file, names in sources.service_files.get(service, {}).items():
            variables += [
                SetVariable(name=name, file=file, service=service) for name in sorted(names) if environment.get(name)
            ]
    # The services that this deployment leaves out keep the values that they have.
    left_out = {
        reference.name for reference in sources.references if reference.service and reference.service not in selected
    }
    for variable in last:
        if variable.service:
            is_kept = variable.service in sources.service_files and variable.service not in selected
        else:
            is_kept = variable.name in left_out and variable.name not in needed
        if is_kept:
            variables.append(variable)
    return variables


def compare(sources: Sources, last: Iterable[SetVariable], selected: Collection[str]) -> Comparison:
    """A variable that has vanished with its whole file is a mistake. One that has vanished alone is a switch that the
    user has turned off, if the Compose file allows for that."""
    references: dict[str, list[Reference]] = {}
    for reference in _references_of_selected(sources, selected):
        references.setdefault(reference.name, []).append(reference)
    comparison = Comparison()
    for variable in last:
        name = variable.name
        from_lost_file = f"{name} came from {variable.file}, which is now missing or empty"
        if variable.service:
            if variable.service in selected and _has_lost_env_file(sources, variable):
                comparison.refusals.append((name, from_lost_file))
        elif name not in references or name in sources.values:
            continue
        elif variable.file and not sources.project_files.get(variable.file):
            comparison.refusals.append((name, from_lost_file))
        elif all(reference.is_optional for reference in references[name]):
            comparison.notes.append(f"the variable {name} is no longer set")
        else:
            comparison.refusals.append((name, f"{name} is no longer set, and the file has no default for it"))
    return comparison


def _has_lost_env_file(sources: Sources, variable: SetVariable) -> bool:
    """A file that the service no longer lists was removed on purpose."""
    files = sources.service_files.get(variable.service, {})
    is_lost = variable.file in files and not files[variable.file]
    return is_lost and sources.environments[variable.service].get(variable.name) is None


def _references_of_selected(sources: Sources, selected: Collection[str]) -> list[Reference]:
    return [reference for reference in sources.references if not reference.service or reference.service in selected]


def _find_file(sources: Sources, name: str) -> str:
    if name in sources.in_environment:
        return ""
    files = [file for file, names in sources.project_files.items() if name in names]
    return files[-1] if files else ""
