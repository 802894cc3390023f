"""Findings about `shoal.*` labels on this host's containers and volumes. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from api.types.container import TASK_ID_LABEL
from cli.host.doctor.findings import Finding, warning
from manager.labels.names import object_warnings


def diagnose(containers: Sequence[Mapping[str, Any]], volumes: Sequence[Mapping[str, Any]]) -> Iterator[Finding]:
    """Both as the API lists them. The managers judge the containers of tasks, by their services."""
    objects = [("container", container["Names"][0].lstrip("/"), container["Labels"] or {}) for container in containers]
    objects += [("volume", volume["Name"], volume["Labels"] or {}) for volume in volumes]
    for kind, name, labels in objects:
        if TASK_ID_LABEL not in labels and (warnings := object_warnings(kind, labels)):
            hint = f"set it on the service; a {kind} keeps its labels until it is created again"
            yield warning("labels", f"{kind} {name}: {'; '.join(warnings)}", hint)
