"""An engine's services and tasks, listed once for all sequences that wait for theirs."""

import threading
import time
from collections.abc import Callable
from typing import Any

Rows = list[dict[str, Any]]


class Poller:
    """The lists are never older than a reader's question. Readers of the same moment share them."""

    def __init__(self, get: Callable[[str], Any]) -> None:
        """`get`: the value of a path of the engine's API."""
        self._get = get
        self._lock = threading.Lock()
        self._began = 0.0
        self._services: Rows = []
        self._tasks: Rows = []

    def read(self, prefix: str) -> tuple[Rows, Rows]:
        """The services whose names begin with `prefix`, and their tasks."""
        asked = time.monotonic()
        with self._lock:
            if self._began < asked:
                self._began = time.monotonic()
                self._services, self._tasks = self._get("/services"), self._get("/tasks")
            services, tasks = self._services, self._tasks
        own = [service for service in services if service["Spec"]["Name"].startswith(prefix)]
        known = {task["ID"] for task in own}
        return own, [task for task in tasks if task.get("ServiceID") in known]


def pause(period: float) -> None:
    """Sleep until the next full period: all readers then ask in the same moment."""
    time.sleep(period - time.monotonic() % period)
