"""Compares the places at which a file uses variables that are not set with the running services. Pure.

`find_emptied` and `find_dropped` are for a stack whose variables are not recorded (`variables.py`): a client or manager
before release 0.6.0 has made its last deployment. They cannot see a variable that has a default.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise
from typing import Final

from api.types.swarm import ServiceSpec
from cli.swarm.common.compose import MARKED
from cli.swarm.deploy.model import Stack, service_name
from cli.swarm.deploy.swarm import Deployed, Json

_MARK: Final = re.compile(r"unset0variable0(\w+?)0end0")


def mark(variable: str) -> str:
    """A value by which Compose's output shows where the variable is used."""
    return f"unset0variable0{variable}0end0"


def find_harmless(
    stack: Stack, marked: Iterable[Json], current: Mapping[str, Deployed], *, has_record: bool
) -> Iterator[str]:
    """Yields the unset variables that the deployed services do not use, or already have as empty.

    Args:
        marked: as for `find_emptied`.
        has_record: the live revision lists its empty variables. Otherwise a running service is trusted with a use that
            its spec does not show, such as in a build argument.
    """
    specs = {service.spec.name: service.spec for service in stack.services}

    def is_live(text: str, name: str, entry: Json) -> bool:
        if name not in current:
            return False
        planned, running = _running_values(specs[name]), _running_values(current[name].spec)
        uses = {what: value for what, value in _configured_values(entry).items() if value and text in value}
        return bool(uses or not has_record) and all(
            planned.get(what) == running.get(what) or _is_empty_in(value, text, running.get(what))
            for what, value in uses.items()
        )

    for document in marked:
        entries = {service_name(stack.name, key): entry for key, entry in document["services"].items()}
        shared = json.dumps([value for key, value in document.items() if key != "services" and key[:2] != "x-"])
        for variable in document[MARKED]:
            text = mark(variable)
            users = [(name, entry) for name, entry in entries.items() if name in specs and text in json.dumps(entry)]
            is_new_object = text in shared and (has_record or not current)
            if not is_new_object and all(is_live(text, name, entry) for name, entry in users):
                yield variable


def _is_empty_in(marked: str, text: str, running: str | None) -> bool:
    """Whether the running value has nothing wherever the mark `text` is. As in `_find_in_value`, only the text next to
    it counts. It needs some on both sides, because every value has a start and an end."""
    parts = [_MARK.sub("", part) for part in marked.split(text)]
    return all(
        before and after and re.search(_left_context_pattern(before) + _right_context_pattern(after), running or "")
        for before, after in pairwise(parts)
    )


def find_emptied(
    stack: str, config: Json, marked: Iterable[Json], current: Mapping[str, Deployed]
) -> list[tuple[str, str]]:
    """Returns the name of each such variable, with a text.

    Args:
        marked: the file, read with marks for the unset variables.
        current: the services to be updated.
    """
    emptied = []
    for with_marks in marked:
        for key, service in with_marks["services"].items():
            before = current.get(service_name(stack, key))
            if before is None:
                continue
            deployed = _configured_values(config["services"][key])
            running = _running_values(before.spec)
            for what, value in _configured_values(service).items():
                present = running.get(what)
                if not value or not present or present == deployed.get(what):
                    continue
                for name in _find_in_value(value, deployed.get(what) or "", present):
                    emptied.append((name, f"{before.spec.name}: {name} is not set, which would empty {what}"))
    return list(dict.fromkeys(emptied))


def find_dropped(stack: str, config: Json, current: Mapping[str, Deployed]) -> list[tuple[str, str]]:
    """As `find_emptied`, for variables that are listed without a value. Compose passes the caller's on, and does not
    warn if there is none."""
    dropped = []
    for key, service in config["services"].items():
        before = current.get(service_name(stack, key))
        if before is None:
            continue
        running = _running_values(before.spec)
        for name, value in (service.get("environment") or {}).items():
            if value is None and running.get(name):
                dropped.append((name, f"{before.spec.name}: {name} is not set, which would empty {name}"))
    return dropped


def _configured_values(service: Json) -> dict[str, str | None]:
    """By what each is called. The words of a command are on separate lines."""
    labels = (service.get("labels") or {}) | ((service.get("deploy") or {}).get("labels") or {})
    values = {name: None if value is None else str(value) for name, value in (service.get("environment") or {}).items()}
    values |= {f"the label {name}": str(value or "") for name, value in labels.items()}
    return values | {f"a part of its {key}": "\n".join(service.get(key) or ()) for key in ("command", "entrypoint")}


def _running_values(spec: ServiceSpec) -> dict[str, str | None]:
    container = spec.task_template.container_spec
    variables = dict(entry.replace('{{"{{"}}', "{{").partition("=")[::2] for entry in container.env)
    labels = container.labels | spec.labels
    return _configured_values(
        {"environment": variables, "labels": labels, "command": container.args, "entrypoint": container.command}
    )


def _find_in_value(marked: str, deployed: str, running: str) -> Iterator[str]:
    """The variables that stand for something in the running value, and for nothing in the deployed one. Only the text
    next to each counts, because the file may have changed the rest. For `pg://u:MARK@db`, that is `:` and `@`: the
    running `pg://u:x@db` has something between them, and the deployed `pg://u:@db` has not."""
    parts = _MARK.split(marked)
    for index in range(1, len(parts), 2):
        left = _left_context_pattern(parts[index - 1])
        right = _right_context_pattern(parts[index + 1])
        empty = re.compile(left + right, re.MULTILINE)
        filled = re.compile(left + ".+" + right, re.MULTILINE)
        # A default may fill the deployed value, although another use of the variable has none.
        has_default = deployed.split() != _MARK.sub("", marked).split() and not empty.search(deployed)
        if not has_default and not empty.search(running) and filled.search(running):
            yield parts[index]


def _left_context_pattern(text_before: str) -> str:
    """Matches the last word or other character before a variable: `:` for `pg://u:`. If the variable begins an argument
    of a command, that is the last word of the previous argument, with the line break between them."""
    context = re.search(r"(?:\w+(?=\n\Z)|\w+\Z|[^\n]\Z)", text_before)
    if context is None:
        return "^"
    line_break = "\n" if text_before.endswith("\n") else ""
    return re.escape(context[0]) + line_break


def _right_context_pattern(text_after: str) -> str:
    """Matches the first word or other character after a variable: `@` for `@db`."""
    context = re.match(r"\w+|[^\n]", text_after)
    return re.escape(context[0]) if context else "$"
