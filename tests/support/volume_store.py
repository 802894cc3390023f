"""Shared by the tests of volume store."""

from collections.abc import Mapping


class EventRecorder:
    """Keeps what was published."""

    def __init__(self) -> None:
        self.all: list[tuple[str, str, str, dict[str, str]]] = []

    def publish(self, kind: str, action: str, actor_id: str, attributes: Mapping[str, str]) -> None:
        self.all.append((kind, action, actor_id, dict(attributes)))
