"""Searches in the logs of present and removed tasks: how a manager asks a node, and what the API returns."""

from __future__ import annotations

from typing import Final

from api.types.base import Api, Record

LOG_SEARCH_SERVICE: Final = "log-search"
"""On the peer channel: a `LogSearch`, then `LogMatches` until one is `done`."""


class LoggedTask(Record, frozen=True, kw_only=True):
    """Whose log it is. Stored beside a kept log."""

    container_id: str
    task_id: str
    name: str
    """The service's name, and the slot if there is one."""
    service_id: str
    service: str
    stack: str = ""
    ended_ns: int = 0
    failed: bool = False


class LogSearch(Record, frozen=True, kw_only=True):
    services: list[str] = []
    """Names or whole IDs. A task is searched if this field or one of the next two selects it."""
    stack: str = ""
    task_id: str = ""
    removed_only: bool = False
    since_ns: int = 0
    tail: int | None = None
    """Lines from the end of each task's log, before `pattern` applies."""
    pattern: str = ""

    def selects(self, task: LoggedTask) -> bool:
        named = task.service in self.services or task.service_id in self.services
        return named or task.task_id == self.task_id or (bool(self.stack) and task.stack == self.stack)


class MatchedLine(Api, kw_only=True, gc=False):
    time: str
    text: str
    """Without the newline."""
    stderr: bool


class LogMatches(Record, frozen=True, kw_only=True):
    """Each selected task has at least one. Without a task, it shows that the search goes on."""

    task: LoggedTask | None = None
    lines: list[MatchedLine] = []
    error: str = ""
    """Why the rest of the task's log cannot be read."""
    done: bool = False


class LogSearchMessage(Api, kw_only=True, omit_defaults=True):
    """An object in the response of `GET /swarm/logs/search`: lines of a task, or why logs of a node are missing."""

    node_id: str
    node: str
    service_id: str = ""
    task_id: str = ""
    task: str = ""
    lines: list[MatchedLine] = []
    missing: str = ""
