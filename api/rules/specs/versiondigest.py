"""Recognizes a version of a service in a plan, a revision and the store. Pure."""

import hashlib

import msgspec
from msgspec.structs import replace

from api.rules.specs.specform import normal_task, without_file_ids
from api.types.base import fields_of
from api.types.swarm import ServiceSpec


def version_digest(spec: ServiceSpec) -> str:
    """Of the task template, labels and ports of a spec in the form of a revision. It leaves out what the swarm changes
    by itself, such as the count, and what a plan cannot know yet, such as the IDs of new secrets."""
    template = without_file_ids(normal_task(spec.task_template))
    container = replace(template.container_spec, secret_env={})
    template = replace(template, container_spec=container, force_update=0, pinned_image=None)
    ports = sorted(
        (port.published_port, port.target_port, port.protocol or "tcp", port.on_host)
        for port in (spec.endpoint_spec.ports if spec.endpoint_spec is not None else [])
    )
    encoded = msgspec.json.encode([_without_defaults(template), spec.labels, ports], order="deterministic")
    return hashlib.sha256(encoded).hexdigest()[:32]


def _without_defaults(value: object) -> object:
    """msgspec leaves out a default text only if it is the same object, so equal specs can have different encodings."""
    if isinstance(value, list):
        return [_without_defaults(item) for item in value]
    if not isinstance(value, msgspec.Struct):
        return value
    fields = [(field, getattr(value, field.name)) for field in fields_of(type(value))]
    return {field.name: _without_defaults(part) for field, part in fields if part not in (field.default, [], {})}
