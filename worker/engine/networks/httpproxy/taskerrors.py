"""Counts the responses with a 5xx that each task has given to visitors. Pure.

HAProxy's counters of a server include Shoal's own checks, and vanish with the server. So a stick table counts instead.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from api.types.readiness import USER_AGENT

TABLE: Final = "task-errors"
BACKEND: Final = f"""
backend {TABLE}
  stick-table type string len 32 size 1k expire 1h store http_req_cnt
"""
FRONTEND_RULE: Final = (
    f"  http-response track-sc1 srv_name table {TABLE} if {{ status ge 500 }} to_task"
    f" !{{ var(txn.agent) -m str {USER_AGENT} }}"
)


class TaskErrors:
    def __init__(self) -> None:
        self.by_task: dict[str, int] = {}
        self._present: Mapping[str, str] = {}
        self._task_ids: dict[str, str] = {}

    def learn_tasks(self, task_ids: Mapping[str, str]) -> None:
        """By server name. A task may be gone by the time of the next reading."""
        self._present = task_ids
        self._task_ids |= task_ids

    def read(self, by_server: Mapping[str, int]) -> None:
        with_errors = {server: self._task_ids[server] for server in by_server if server in self._task_ids}
        counts = Counter[str]()
        for server, task_id in with_errors.items():
            counts[task_id] += by_server[server]
        self.by_task, self._task_ids = dict(counts), {**self._present, **with_errors}
