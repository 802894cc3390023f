"""Recognizes a version of a service in a plan, a revision and the store. Pure."""

from __future__ import annotations

import hashlib

import msgspec
from msgspec.structs import replace

from api.rules.specform import normal_task
from api.types.swarm import ServiceSpec


def version_digest(spec: ServiceSpec) -> str:
    """Of the task template, labels and ports of a spec in the form of a revision. It leaves out what the swarm changes
    by itself, such as the count, and what a plan cannot know yet, such as the IDs of new secrets."""
    template = normal_task(spec.task_template)
    container = replace(
        template.container_spec,
        secrets=[replace(secret, secret_id="") for secret in template.container_spec.secrets],
        configs=[replace(config, config_id="") for config in template.container_spec.configs],
        secret_env={},
    )
    template = replace(template, container_spec=container, force_update=0, pinned_image=None)
    ports = sorted(
        (port.published_port, port.target_port, port.protocol or "tcp", port.on_host)
        for port in (spec.endpoint_spec.ports if spec.endpoint_spec is not None else [])
    )
    encoded = msgspec.json.encode([template, spec.labels, ports], order="deterministic")
    return hashlib.sha256(encoded).hexdigest()[:32]
