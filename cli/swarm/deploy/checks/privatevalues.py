"""Finds the values from untracked files that another person's clone, or a rollback, would replace. Pure.

No commit shows such a value, so a developer's `.env` would replace production's keys unnoticed, and a rollback would
bring a revoked one back.
"""

import fnmatch
import glob
import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from api.rules.labels.references import files_of
from api.types.stacks import RevisionView, SetVariable, ValueSpan
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.checks import variables
from cli.swarm.deploy.model import service_name
from cli.swarm.deploy.notes import Loss

COMMAND: Final = "the command"
SECRET: Final = "the secret "
NAMES_MAX: Final = 5
ADVICE: Final = "To keep such values in the swarm, for all clones, run shoal env import where they are right"


class PrivateField(NamedTuple):
    service: str
    name: str
    """A variable of the containers, `COMMAND`, or `SECRET` with a name that has no version."""
    variable: str = ""
    """The one that the Compose file puts into it. Empty if the whole field is private."""


def list_variable_fields(stack: str, documents: Sequence[Any], private: Sequence[SetVariable]) -> set[PrivateField]:
    """Where the Compose file has these variables now. `documents`: that file before interpolation."""
    services = [entry for document in documents for entry in variables.list_services(document).items()]
    # CI writes the tag of each release into such a file.
    tags = {name for _, service in services for name in _list_names(service.get("image"))}
    names = {variable.name for variable in private if not variable.service} - tags
    fields = set()
    for key, service in services:
        name, environment = service_name(stack, key), _read_environment(service)
        texts = environment | {COMMAND: [service.get("entrypoint"), service.get("command")]}
        fields |= {PrivateField(name, field, used) for field in texts for used in names & _list_names(texts[field])}
        listed = {os.path.basename(path) for path in variables.list_env_files(service)}
        fields |= {
            PrivateField(name, variable.name)
            for variable in private
            if variable.service == key and os.path.basename(variable.file) in listed
            if variable.name not in environment and variable.name not in tags
        }
    return fields


def _read_environment(service: Mapping[str, Any]) -> dict[str, Any]:
    """A name without a value gets the client's variable."""
    entries = service.get("environment") or {}
    if not isinstance(entries, dict):
        entries = {
            name: text if equals else None for name, equals, text in (str(one).partition("=") for one in entries)
        }
    return {name: f"${name}" if text is None else text for name, text in entries.items()}


def _list_names(template: object) -> set[str]:
    return {reference.name for reference in variables.find_references({"": template})}


def read_field(spec: ServiceSpec, name: str) -> str | None:
    container = spec.task_template.container_spec
    if name == COMMAND:
        return " ".join([*container.command, *container.args])
    if name.startswith(SECRET):
        versions = (file for kind, file in files_of(spec) if kind == "secret")
        return " ".join(sorted(file for file in versions if SECRET + file.rpartition("-")[0] == name)) or None
    return next((entry.partition("=")[2] for entry in container.env if entry.partition("=")[0] == name), None)


def find_replaced(
    fields: Iterable[PrivateField],
    present: Mapping[str, ServiceSpec],
    planned: Mapping[str, ServiceSpec],
    values: Mapping[str, str],
) -> Iterator[PrivateField]:
    """`values`: of the variables in this clone."""
    for field in sorted(fields):
        if field.service not in present or field.service not in planned:
            continue
        old, new = (read_field(specs[field.service], field.name) for specs in (present, planned))
        if old and old != new and not _is_change_around(values.get(field.variable, ""), old, new or ""):
            yield field


def _is_change_around(value: str, old: str, new: str) -> bool:
    """Whether a commit has changed only the text around a variable. A short value, such as `postgres`, can also occur
    elsewhere in the old text, so it is not enough to find it there."""
    if not value or value not in old:
        return False
    return not fnmatch.fnmatchcase(old, "*".join(map(glob.escape, new.split(value))))


def describe_other_clone(replaced: Collection[PrivateField], user: str) -> Iterator[Loss]:
    if replaced:
        yield Loss(
            f"this clone's untracked files change or drop {_format_names(replaced)}, which {user} has deployed from "
            f"another clone. {ADVICE}"
        )


def locate_values(
    fields: Iterable[PrivateField], planned: Mapping[str, ServiceSpec], values: Mapping[str, str]
) -> list[ValueSpan]:
    """With these, a rollback can tell a committed change of a field from that of a value, without the project."""
    spans, incomplete = [], set()
    for service, name, variable in sorted(fields):
        text = read_field(planned[service], name) if service in planned else None
        if text is None or variable not in values or (start := text.find(values[variable])) < 0:
            incomplete.add((service, name))
        else:
            end = start + len(values[variable])
            spans.append(ValueSpan(service=service, field=name, variable=variable, start=start, end=end))
    return [span for span in spans if (span.service, span.field) not in incomplete]


def _read_values(revision: RevisionView, spec: ServiceSpec, name: str) -> dict[str, str]:
    """Returns those of a field's private variables. Empty if they are unknown, as after a change by hand."""
    text = read_field(spec, name)
    if text is None or text not in (read_field(other, name) for other in revision.services if other.name == spec.name):
        return {}
    spans = (span for span in revision.origin.value_spans if (span.service, span.field) == (spec.name, name))
    return {span.variable: text[span.start : span.end] for span in spans}


def describe_rollback(
    live: RevisionView, target: RevisionView, updates: Sequence[tuple[ServiceSpec, ServiceSpec]]
) -> Iterator[Loss]:
    """`updates`: each spec before and after."""
    present, planned = ({pair[side].name: pair[side] for pair in updates} for side in (0, 1))
    fields = [PrivateField(service, name) for service, names in live.origin.private_fields.items() for name in names]
    replaced = []
    for field in find_replaced(fields, present, planned, {}):
        values = _read_values(live, present[field.service], field.name)
        if not values or values != _read_values(target, planned[field.service], field.name):
            replaced.append(field)
    if replaced:
        yield Loss(
            f"the rollback changes or drops {_format_names(replaced)}, from untracked files, so a revoked value may "
            f"return. {ADVICE}"
        )


def _format_names(fields: Iterable[PrivateField]) -> str:
    names = sorted({field.variable or field.name for field in fields})
    return ", ".join(names[:NAMES_MAX]) + (f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else "")
