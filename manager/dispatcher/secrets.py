"""The secrets and configs for a node: those needed at its tasks' starts, for as long as these may start. Pure.

A payload never changes, so a node gets each once.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from api.types.objects import Task, TaskState
from api.types.secret import Payload, PayloadSpec
from manager.store.view import View


def needed(tasks: Iterable[Task], view: View) -> dict[str, Payload]:
    """By id, without payloads removed from the swarm: a task with such a payload fails."""
    found: dict[str, Payload] = {}
    for task in tasks:
        container = task.spec.container_spec
        if not (container.secrets or container.configs):
            continue
        if task.desired_state > TaskState.RUNNING or task.status.state.terminal:
            continue
        for secret in container.secrets:
            _add(found, view.payload("secret", secret.secret_id))
        for config in container.configs:
            _add(found, view.payload("config", config.config_id))
    return found


def _add(found: dict[str, Payload], payload: Payload | None) -> None:
    if payload is not None:
        found[payload.id] = payload


def difference(sent: Iterable[str], now: Mapping[str, Payload]) -> tuple[list[Payload], list[str]]:
    """(payloads to send, ids to remove). Nodes have no use for labels."""
    update = [
        Payload(id=key, spec=PayloadSpec(name=each.spec.name, data=each.spec.data, templating=each.spec.templating))
        for key, each in now.items()
        if key not in sent
    ]
    return update, [key for key in sent if key not in now]
