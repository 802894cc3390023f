"""Finds the fields of each service that stored values go into, so that they can change without the project.

The project is translated a second time, with marks in place of the values. A field counts only if filling its marks
with the real values gives the real field. A value that fails this, or that goes anywhere else, waits for a deployment.

A variable that goes anywhere else keeps its real value in the second run, because a mark is no valid port or path.
"""

import contextlib
from collections.abc import Collection, Iterable, Mapping
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.labels.references import files_of
from api.types.swarm import ServiceSpec
from api.types.values import UNKNOWN_USES, EnvFileUse, Field, Part, ServiceUses, Use
from cli.swarm.deploy.model import SOURCE, File, Stack, Workstation, service_name
from cli.swarm.deploy.translate.stack import translate
from cli.swarm.deploy.values import copies, renames, templates
from cli.swarm.deploy.values.checkout import TRACKED_ENV_FILE, Checkout, list_secret_files
from cli.swarm.deploy.values.fields import FILES, POSITIONAL, FieldKey, read_fields
from cli.swarm.deploy.values.project import StoredProject
from cli.swarm.deploy.values.references import Place, Reference
from cli.swarm.deploy.values.stored import is_compose_setting

_COMMANDS: Final[set[Place]] = {("services", "command"), ("services", "entrypoint")}
_PLACES: Final[dict[Field, set[Place]]] = {
    Field.ENV: {("services", "environment"), TRACKED_ENV_FILE},
    Field.LABEL: {("services", "labels"), ("services", "deploy", "labels")},
    Field.CONTAINER_LABEL: {("services", "labels")},
    Field.COMMAND: _COMMANDS,
    Field.ARGS: _COMMANDS,
    Field.HEALTHCHECK: {("services", "healthcheck", "test")},
    Field.SECRET: {("secrets", "content")},
    Field.CONFIG: {("configs", "content")},
}
"""The keys of a Compose file that make up each field."""
_TEXT_PLACES: Final = set().union(*_PLACES.values())


def find_uses(
    checkout: Checkout, project: StoredProject, config: Mapping[str, Any], stack: Stack, workstation: Workstation
) -> dict[str, ServiceUses]:
    """Returns them for the services of `stack`, which is the translation of `config`, with no image pinned yet."""
    found = _find_values(checkout, project, config, stack, workstation)
    keys = {service_name(stack.name, key): key for key in config["services"]}
    for service in stack.services:
        name = service.spec.name
        copied = copies.list_copies(config["services"][keys[name]], service, workstation)
        found[name] = replace(
            found[name],
            copies=copies.describe_copies(checkout, service.spec, copied),
            unstored=renames.list_unstored(checkout, keys[name]),
        )
    return found


def _find_values(
    checkout: Checkout, project: StoredProject, config: Mapping[str, Any], stack: Stack, workstation: Workstation
) -> dict[str, ServiceUses]:
    finder = _Finder(checkout, project, config)
    try:
        marked_project, marked_config = checkout.load_marked(list(config["services"]), finder.marked)
        marked_workstation = replace(workstation, read=marked_project.read, variable=marked_project.get_variable)
        marked_stack, _ = translate(stack.name, marked_config, marked_workstation)
    except InvalidArgument:
        return {service.spec.name: UNKNOWN_USES for service in stack.services}
    marked_specs = {service.spec.name: service.spec for service in marked_stack.services}
    found = {}
    for service in stack.services:
        name = service.spec.name
        real, marked = _read_contents(service.spec, stack.files), _read_contents(marked_specs[name], marked_stack.files)
        found[name] = finder.compare(name, real, marked)
    return found


def _read_contents(spec: ServiceSpec, files: Iterable[File]) -> dict[FieldKey, bytes]:
    """The labels that name a secret or config are left out, because they follow from its data."""
    named = files_of(spec)
    own = [file for file in files if not file.external and (file.kind, file.spec.name) in named]
    contents = {}
    for key, text in read_fields(spec).items():
        if key[0] is not Field.LABEL or not any(file.spec.name in text for file in own):
            contents[key] = text.encode(errors="surrogateescape")
    return contents | {(Field(file.kind), file.spec.labels[SOURCE]): file.spec.data for file in own}


class _Finder:
    def __init__(self, checkout: Checkout, project: StoredProject, config: Mapping[str, Any]) -> None:
        self._checkout = checkout
        self._stored = checkout.stored
        self._config = config
        self._in_mounts = project.inputs.mounted
        self._references: dict[str, list[Reference]] = {}
        for reference in checkout.sources.references:
            self._references.setdefault(reference.name, []).append(reference)
        included = {
            name
            for path in checkout.sources.include_files
            if path not in checkout.variable_files
            for name in project.read_names(path)
        }
        self.marked = {name for name in self._references if name not in included and self._can_mark(name)}
        """The variables of the Compose files that only go into texts."""
        self._local_values = project.variables(self.marked - self._stored.project_variables().keys())
        self._shadowed = {name for path in checkout.variable_files for name in checkout.local_names(path)}

    def _can_mark(self, name: str) -> bool:
        if is_compose_setting(name) or name == "PWD":
            return False
        return all(ref.place in _TEXT_PLACES and not ref.is_conditional for ref in self._references[name])

    def compare(self, service: str, real: Mapping[FieldKey, bytes], marked: Mapping[FieldKey, bytes]) -> ServiceUses:
        env_files = []
        candidates = []
        for (field, key), content in marked.items():
            in_key = self._checkout.marks.split(key)
            parts = self._checkout.marks.split(content.decode(errors="replace"))
            if field is Field.ENV and in_key and in_key[0].is_value:
                env_files.append(in_key[0].file)
            elif any(part.is_value for part in parts):
                candidates.append(Use(field=field, key=key, parts=parts))
        fields = []
        deferred = self._find_unmarked(service)
        for candidate in candidates:
            use = replace(candidate, parts=[self._complete(part, candidate, service) for part in candidate.parts])
            if self._gives(use, real) and _has_same_length(use.field, real, marked):
                fields.append(use)
            else:
                deferred.update(part.name or part.file for part in use.parts if part.is_value)
        variables = {key for field, key in marked if field is Field.ENV and not self._checkout.marks.split(key)[0].file}
        return ServiceUses(
            fields=fields,
            env_files=[self._describe_env_file(file, variables) for file in sorted(env_files)],
            deferred=sorted(deferred),
        )

    def _gives(self, use: Use, real: Mapping[FieldKey, bytes]) -> bool:
        with contextlib.suppress(templates.NeedsProject):
            return templates.fill_as_translation(use, self._stored) == real.get((use.field, use.key))
        return False

    def _describe_env_file(self, file: str, variables: set[str]) -> EnvFileUse:
        listed = set(self._stored.variables_of(file))
        return EnvFileUse(file=file, listed=sorted(listed), taken=sorted(variables - listed))

    def _find_unmarked(self, service: str) -> set[str]:
        """Returns the variables and files that reach the service in a way that no mark shows."""
        names = {service_name(self._checkout.stack, key): key for key in self._config["services"]}
        unmarked = set()
        for name in self._references.keys() - self.marked:
            # The service of a reference may be one that others extend.
            owners = {reference.service for reference in self._references[name]}
            if names[service] in owners or not owners <= set(names.values()):
                unmarked.add(name)
        entry = self._config["services"][names[service]]
        mounted = {Path(mount["source"]) for mount in entry.get("volumes") or () if mount.get("type") == "bind"}
        for secret in (entry.get("build") or {}).get("secrets") or ():
            declared = self._config["secrets"][secret["source"]]
            mounted.update(list_secret_files({"secrets": {"": declared}}))
            unmarked.add(declared.get("environment", ""))
        for kind in ("secrets", "configs"):
            for reference in entry.get(kind) or ():
                path = Path(self._config[kind][reference["source"]].get("file", ""))
                if path in self._checkout.env_files():  # its content is made from all of its variables
                    mounted.add(path)
        unmarked.update(self._checkout.find_private(mounted).values())
        for file in filter(self._stored.overrides, self._stored.secret_files()):
            path = self._checkout.root / file
            if path in mounted or (path in self._in_mounts and not mounted.isdisjoint(path.parents)):
                unmarked.add(file)
        return unmarked - {""}

    def _complete(self, part: Part, use: Use, service: str) -> Part:
        """Adds what the file says for a value that is unset or empty."""
        if not part.name:
            return part
        if part.file:
            is_whole = len(use.parts) == 1 and use.key == part.name
            return replace(part, if_empty="", is_optional=is_whole and not self._is_in_other_file(part))
        references = self._find_references(part.name, use, service)
        is_word = any(reference.place in _COMMANDS and not reference.is_in_list for reference in references)
        part = replace(part, is_word=is_word)
        forms = {(reference.operator, reference.default, reference.is_passed_on) for reference in references}
        if len(forms) == 1:
            part = _with_fallbacks(part, *forms.pop())
        if part.name in self._local_values:  # from the shell, or from a file that git tracks
            return replace(part, if_unset=self._local_values[part.name] or part.if_empty, is_optional=False)
        return replace(part, if_unset=None, is_optional=False) if part.name in self._shadowed else part

    def _is_in_other_file(self, part: Part) -> bool:
        """Whether the service might get another value of that name if this one were unset."""
        return any(
            part.name in local or (file != part.file and part.name in stored)
            for file, local, stored in self._service_files
        )

    @cached_property
    def _service_files(self) -> list[tuple[str | None, Collection[str], Collection[str]]]:
        """Each with its local and its stored names. Read once, and not for each of their variables."""
        checkout = self._checkout
        return [
            (checkout.name_of(path), checkout.local_names(path), checkout.stored_variables(path))
            for path in checkout.sources.service_files
        ]

    def _find_references(self, name: str, use: Use, service: str) -> list[Reference]:
        """Returns those that may have made the field. Compose does not say which one it was."""
        references = [reference for reference in self._references[name] if reference.place in _PLACES[use.field]]
        if use.field not in (*POSITIONAL, *FILES):
            references = [reference for reference in references if reference.entry == use.key] or references
        own = [
            reference for reference in references if service_name(self._checkout.stack, reference.service) == service
        ]
        return own or references


def _with_fallbacks(part: Part, operator: str, default: str, is_passed_on: bool) -> Part:
    if is_passed_on:
        return replace(part, if_empty="", is_optional=True)
    if_unset = {"": "", "-": default, ":-": default}.get(operator)
    if_empty = {"": "", "-": "", "?": "", ":-": default}.get(operator)
    return replace(part, if_unset=if_unset, if_empty=if_empty)


def _has_same_length(field: Field, real: Mapping[FieldKey, bytes], marked: Mapping[FieldKey, bytes]) -> bool:
    """A value with spaces may have become several words of a command."""
    if field not in POSITIONAL:
        return True
    return sum(key[0] is field for key in real) == sum(key[0] is field for key in marked)
