"""Stops a deployment whose variables have gone missing, or were never set. `variables.py` has the rules."""

import os
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import NamedTuple

from api.types.stacks import SetVariable, StackHistory
from cli.swarm.common.compose import MARKED, Project
from cli.swarm.deploy import origin
from cli.swarm.deploy.checks import unset, variables
from cli.swarm.deploy.checks.variables import ALLOW_UNSET, Comparison, Sources
from cli.swarm.deploy.model import Stack, service_name
from cli.swarm.deploy.refusals import refusal
from cli.swarm.deploy.swarm import Deployed, Json


class Checked(NamedTuple):
    variables: list[SetVariable]
    """This and the next are the records for the new revision."""
    empty: list[str] | None
    notes: list[str]
    values: Mapping[str, str]
    """Of the variables that the Compose file refers to."""


def check_variables(
    project: Project,
    config: Json,
    stack: Stack,
    current: Mapping[str, Deployed],
    history: StackHistory,
    allowed: Collection[str],
) -> Checked:
    """`allowed`: the variables that the user has unset on purpose. Raises InvalidArgument."""
    last = history.variables
    deployed = {service.spec.name for service in stack.services}
    selected = {key for key in config["services"] if service_name(stack.name, key) in deployed}
    sources = _read_sources(project, config)
    if not current:
        comparison = Comparison()  # a removed stack keeps its history for some days, but has no value to lose
    elif last is not None:
        comparison = variables.compare(sources, last, selected)
    else:
        updated = {name: service for name, service in current.items() if name in deployed}
        comparison = Comparison(unset.find_emptied(stack.name, config, project.with_marks(unset.mark), updated))
        dropped = unset.find_dropped(stack.name, config, updated)
        # Beside an env file it is a switch that has been turned off. Without any, that file may be what is missing.
        if any(sources.project_files.values()):
            comparison.notes += [f"the variable {name} is no longer set" for name in dict(dropped)]
        else:
            comparison.refusals += dropped
    refusals = [(name, text) for name, text in comparison.refusals if name not in allowed]
    reason = ", because running services would lose values" if refusals else ""
    accepted = origin.find_empty_variables(history)
    known = {*allowed, *(accepted or ()), *dict(refusals)}
    doubtful = [name for name in project.list_unset() if name not in known]
    if doubtful:
        marked = project.with_marks(unset.mark)
        harmless = set(unset.find_harmless(stack, marked, current, has_record=accepted is not None))
        if current and accepted is None:  # a variable without a mark is a number or a port of a running stack
            harmless |= set(doubtful).difference(*(document[MARKED] for document in marked))
        refusals += [(name, f"{name} is not set, and has no default") for name in doubtful if name not in harmless]
    if refusals:
        flags = " ".join(dict.fromkeys(f"{ALLOW_UNSET}={name}" for name, _ in refusals))
        remedy = "Set each variable, or pass --env-file"
        if history.has_values:
            remedy = "Store each variable with shoal env set NAME"
        texts = dict.fromkeys(text for _, text in refusals)
        raise refusal(reason, texts, f"{remedy}. To go on without them, pass {flags}")
    # One that only a service outside this deployment uses has yet to be accepted.
    used = {reference.name for reference in sources.references if reference.service in ("", *selected)}
    empty = {name for name in project.list_unset() if name in used or name in allowed}
    empty |= {name for name, value in sources.values.items() if not value and name in used}
    empty |= {name for name in accepted or () if not sources.values.get(name)}
    # A first record would lack what the running services outside this deployment have as empty.
    is_partial = accepted is None and not deployed.issuperset(current)
    recorded = variables.record(sources, last or [], selected)
    return Checked(recorded, None if is_partial else sorted(empty), comparison.notes, sources.values)


def _read_sources(project: Project, config: Json) -> Sources:
    documents = project.read_templates()
    references = [reference for document in documents for reference in variables.find_references(document)]
    values = project.variables({reference.name for reference in references})
    service_files: dict[str, dict[str, set[str]]] = {}
    for document in documents:
        for key, service in variables.list_services(document).items():
            # The file of a path with a variable is not known here.
            paths = [project.directory / path for path in variables.list_env_files(service) if "$" not in path]
            service_files.setdefault(key, {}).update(_read_files(project, paths))
    return Sources(
        references=references,
        values=values,
        in_environment={name for name in values if project.is_in_environment(name)},
        project_files=_read_files(project, project.env_files()),
        service_files=service_files,
        environments={key: service.get("environment") or {} for key, service in config["services"].items()},
    )


def _read_files(project: Project, paths: list[Path]) -> dict[str, set[str]]:
    """Each checkout is in another directory, so a file is known by its path from the project."""
    return {os.path.relpath(path, project.directory): project.read_names(path) for path in paths}
