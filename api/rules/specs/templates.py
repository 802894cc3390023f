"""Placeholders in Go's form: in a service's environment, hostname and mounts, and in secrets and configs with
templating. Pure.

The values are those of `make_context`. Secrets and configs also have functions for a variable, secret or config of the
same task.
"""

from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from api.errors import InvalidArgument
from api.types.objects import Task
from api.types.swarm import ContainerSpec, Mount
from base.gotemplate import OPEN, OUTPUT_MAX, Budget, Failed, Record, TemplateError, fill

SHOWN_MAX: Final = 100

Lookup = Callable[[str], str]


def make_context(
    *,
    service_id: str = "",
    service_name: str = "",
    labels: Mapping[str, str],
    node_id: str = "",
    hostname: str = "",
    architecture: str = "",
    os: str = "",
    task_id: str = "",
    task_name: str = "",
    slot: int = 0,
) -> Record:
    """`slot`: a task of a global service has none, and its node's id stands in."""
    return Record(
        Service=Record(ID=service_id, Name=service_name, Labels=dict(labels)),
        Node=Record(ID=node_id, Hostname=hostname, Platform=Record(Architecture=architecture, OS=os)),
        Task=Record(ID=task_id, Name=task_name, Slot=str(slot or node_id)),
    )


def context_of_task(task: Task, *, hostname: str, architecture: str, os: str) -> Record:
    """The values for a task, with facts of its node."""
    return make_context(
        service_id=task.service_id,
        service_name=task.service_name,
        labels=task.labels,
        node_id=task.node_id,
        hostname=hostname,
        architecture=architecture,
        os=os,
        task_id=task.id,
        task_name=task.name,
        slot=task.shown_slot,
    )


def expand_container(spec: ContainerSpec, known: Record) -> ContainerSpec:
    """The spec with all allowed placeholders filled in. Raises InvalidArgument."""
    budget = Budget()

    def expand_text(text: str, what: str) -> str:
        result = expand(text, known, what, budget=budget)
        try:
            result.encode()
        except UnicodeEncodeError:  # no record or message could hold it
            raise InvalidArgument(f"{what}: the result is not UTF-8") from None
        return result

    env = []
    for variable in spec.env:
        name, equals, value = variable.partition("=")
        env.append(f"{name}{equals}{expand_text(value, f'ContainerSpec.Env {name}')}")
    hostname = expand_text(spec.hostname, "ContainerSpec.Hostname")
    mounts = [_expand_mount(mount, expand_text) for mount in spec.mounts]
    return msgspec.structs.replace(spec, env=env, hostname=hostname, mounts=mounts)


def _expand_mount(mount: Mount, expanded: Callable[[str, str], str]) -> Mount:
    def expand_values(values: Mapping[str, str]) -> dict[str, str]:
        return {key: expanded(value, f"ContainerSpec.Mounts {mount.target}: {key}") for key, value in values.items()}

    options = mount.volume_options
    if options is not None:
        driver = options.driver_config
        driver = None if driver is None else msgspec.structs.replace(driver, options=expand_values(driver.options))
        options = msgspec.structs.replace(options, labels=expand_values(options.labels), driver_config=driver)
    return msgspec.structs.replace(
        mount,
        source=expanded(mount.source, f"ContainerSpec.Mounts {mount.target}: Source"),
        target=expanded(mount.target, f"ContainerSpec.Mounts {mount.target}: Target"),
        volume_options=options,
    )


def expand(
    text: str,
    known: Record,
    what: str,
    functions: Mapping[str, Lookup] | None = None,
    *,
    hidden: bool = False,
    budget: Budget | None = None,
) -> str:
    """The text with its placeholders filled in.

    Args:
        what: the template's name in errors.
        functions: `env`, `secret`, `config`; they raise KeyError for an unknown name.
        hidden: no part of the text may be in an error.

    Raises: InvalidArgument for an impossible placeholder.
    """
    if OPEN not in text:
        return text
    offered = {name: _make_lookup_function(name, function) for name, function in (functions or {}).items()}
    try:
        return fill(text, known, {"join": _join, **offered}, budget)
    except TemplateError as error:
        shown = error.action[:SHOWN_MAX].encode(errors="replace").decode()  # may have bytes other than text
        why = f"something at character {error.start + 1}" if hidden else f"{{{{{shown}}}}}"
        raise InvalidArgument(f"{what}: {why} cannot be expanded: {error.reason}") from None


def _make_lookup_function(name: str, function: Lookup) -> Lookup:
    def look_up(wanted: str) -> str:
        try:
            return function(wanted)
        except KeyError:
            raise Failed(f"the task has no {name} of that name") from None

    return look_up


def _join(separator: str, *texts: str) -> str:
    if not all(isinstance(text, str) for text in (separator, *texts)):
        raise Failed("join needs strings")
    if len(separator) * (len(texts) - 1) > OUTPUT_MAX:
        raise Failed(f"larger than {OUTPUT_MAX} characters")
    return separator.join(texts)
