"""Reads and replaces the texts of a spec that stored values can go into. Pure."""

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.labels.references import files_of, find_in_labels
from api.rules.specs.specparts import with_container
from api.types.swarm import ServiceSpec
from api.types.values import Field, Use
from cli.swarm.deploy.model import SOURCE, Stack

FieldKey = tuple[Field, str]

POSITIONAL: Final = (Field.COMMAND, Field.ARGS, Field.HEALTHCHECK)
FILES: Final = (Field.SECRET, Field.CONFIG)


def read_fields(spec: ServiceSpec) -> dict[FieldKey, str]:
    container = spec.task_template.container_spec
    texts = {(Field.ENV, entry.partition("=")[0]): entry.partition("=")[2] for entry in container.env}
    texts |= {(Field.LABEL, name): value for name, value in spec.labels.items()}
    texts |= {(Field.CONTAINER_LABEL, name): value for name, value in container.labels.items()}
    check = container.healthcheck.test if container.healthcheck is not None else []
    for field, words in zip(POSITIONAL, (container.command, container.args, check), strict=True):
        texts |= {(field, str(position)): word for position, word in enumerate(words)}
    return texts


def with_fields(spec: ServiceSpec, texts: Mapping[FieldKey, str | None]) -> ServiceSpec:
    """Only variables are added, and None removes one."""
    container = spec.task_template.container_spec
    container = replace(
        container,
        env=_with_variables(container.env, {key: text for (field, key), text in texts.items() if field is Field.ENV}),
        labels=_with_labels(container.labels, Field.CONTAINER_LABEL, texts),
        command=_with_words(container.command, Field.COMMAND, texts),
        args=_with_words(container.args, Field.ARGS, texts),
    )
    if (check := container.healthcheck) is not None:
        container = replace(
            container, healthcheck=replace(check, test=_with_words(check.test, Field.HEALTHCHECK, texts))
        )
    return replace(with_container(spec, container), labels=_with_labels(spec.labels, Field.LABEL, texts))


def _with_variables(env: Sequence[str], changes: Mapping[str, str | None]) -> list[str]:
    """Sorted by name, as a deployment has them, so that the next one finds no difference."""
    entries = {entry.partition("=")[0]: entry for entry in env}
    changed = {name: entry for name, entry in entries.items() if name not in changes}
    changed |= {name: f"{name}={text}" for name, text in changes.items() if text is not None}
    return list(env) if changed == entries else [changed[name] for name in sorted(changed)]


def _with_labels(labels: Mapping[str, str], field: Field, texts: Mapping[FieldKey, str | None]) -> dict[str, str]:
    return {name: texts.get((field, name), value) or "" for name, value in labels.items()}


def _with_words(words: Sequence[str], field: Field, texts: Mapping[FieldKey, str | None]) -> list[str]:
    return [texts.get((field, str(position)), word) or "" for position, word in enumerate(words)]


def with_file(spec: ServiceSpec, kind: str, old: str, new: str, new_id: str) -> ServiceSpec:
    """The spec with another secret or config in place of `old`, in its mounts and its labels."""
    container = spec.task_template.container_spec
    if kind == "secret":
        secrets = [
            replace(secret, secret_name=new, secret_id=new_id) if secret.secret_name == old else secret
            for secret in container.secrets
        ]
        container = replace(container, secrets=secrets)
    else:
        configs = [
            replace(config, config_name=new, config_id=new_id) if config.config_name == old else config
            for config in container.configs
        ]
        container = replace(container, configs=configs)
    labels = dict(spec.labels)
    for reference in find_in_labels(spec.labels):
        if (reference.kind, reference.name) == (kind, old):
            labels[reference.label] = reference.value_with(new)
    return replace(with_container(spec, container), labels=labels)


def has_same_content(use: Use, stack: Stack, spec: ServiceSpec, live: ServiceSpec) -> bool:
    """Whether a running service has the field as `spec`, one of the services of `stack`, has it."""
    if use.field not in FILES:
        return read_fields(spec).get((use.field, use.key)) == read_fields(live).get((use.field, use.key))
    versions = {(file.kind, file.spec.name) for file in stack.files if file.spec.labels.get(SOURCE) == use.key}
    return versions & files_of(spec) <= files_of(live)
