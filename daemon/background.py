"""Reports the daemon's background tasks, and fails one for a test."""

from pathlib import Path

from api.errors import Forbidden, NotFound
from api.server.routers.background import BackgroundTasks, SupervisedTask, TaskProblem
from base import taskhealth

ALLOW_FAULTS = "allow-task-faults"
"""A file in the exec root. Only a host's root user can create it, so API clients alone cannot fail tasks."""


class Background:
    """Satisfies `api.server.routers.background.BackgroundBackend`."""

    def __init__(self, exec_root: Path) -> None:
        self._allow_faults = exec_root / ALLOW_FAULTS

    def tasks(self) -> BackgroundTasks:
        return BackgroundTasks(
            supervised=[
                SupervisedTask(
                    name=task.name,
                    on_failure=task.on_failure.value,
                    starts=task.starts,
                    running=task.attempt is not None,
                )
                for task in taskhealth.supervised
            ],
            short=sorted(task.get_name() for task in taskhealth.short),
            problems=[
                TaskProblem(
                    name=problem.task,
                    state=problem.state.value,
                    failures=problem.failures,
                    object_id=problem.object_id,
                    message=problem.message,
                )
                for problem in taskhealth.list_problems()
            ],
        )

    def fail(self, name: str) -> None:
        """Raises Forbidden, NotFound."""
        if not self._allow_faults.exists():
            raise Forbidden(f"failing a task is for tests, and needs the file {self._allow_faults}")
        if not taskhealth.interrupt(name, RuntimeError("injected failure")):
            raise NotFound(f"no running background task is named {name!r}")
