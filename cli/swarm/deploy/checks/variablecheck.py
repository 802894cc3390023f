"""Stops a deployment whose missing variables would replace live values. `variables.py` has the rules."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping
from pathlib import Path

from api.types.stacks import SetVariable
from cli.swarm.common.compose import Project
from cli.swarm.deploy.checks import unset, variables
from cli.swarm.deploy.checks.variables import ALLOW_UNSET, Comparison, Sources
from cli.swarm.deploy.model import Stack, service_name
from cli.swarm.deploy.refusals import refusal
from cli.swarm.deploy.swarm import Deployed, Json


def check_variables(
    project: Project,
    config: Json,
    stack: Stack,
    current: Mapping[str, Deployed],
    last: list[SetVariable] | None,
    allowed: Collection[str],
    *,
    is_stored: bool = False,
) -> tuple[list[SetVariable], list[str]]:
    """Returns the record for the new revision, and warnings. Raises InvalidArgument.

    Args:
        last: the record of the last deployment, if it has one.
        allowed: the variables that the user has unset on purpose.
        is_stored: the swarm stores the stack's values.
    """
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
    if refusals:
        flags = " ".join(dict.fromkeys(f"{ALLOW_UNSET}={name}" for name, _ in refusals))
        remedy = "Store each variable with shoal env set" if is_stored else "Set each variable, or pass --env-file"
        advice = f"{remedy}. To go on without them, pass {flags}"
        texts = dict.fromkeys(text for _, text in refusals)
        raise refusal(", because running services would lose values", texts, advice)
    return variables.record(sources, last or [], selected), comparison.notes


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
