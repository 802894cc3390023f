"""The bodies of `POST /services/{id}/progress`: how far a command's change of a service has come."""

from __future__ import annotations

import enum
from typing import Any

from api.types.base import Api
from api.types.swarm_views import Iteration, TaskView
from api.types.waits import WaitCause


class Phase(enum.StrEnum):
    WORKING = "working"
    UNSCHEDULABLE = "unschedulable"
    """No node fits a task. This may pass, as when an old task frees its resources."""
    READY = "ready"
    """Dependent services may start. The swarm may still be monitoring the update."""
    DONE = "done"
    ROLLING_BACK = "rolling-back"
    FAILED = "failed"


class Baseline(Api, kw_only=True):
    """A service as a deployment has found it. The default stands for a new one, which has no excuse."""

    exists: bool = False
    keeps_tasks: bool = False
    """The deployment replaces none of its tasks, and their version has served."""
    missing_slots: list[int] = []
    """Those without a running task."""


class ProgressRequest(Api, kw_only=True):
    """The change that a command has made."""

    template: dict[str, Any] = {}
    """The task template, as the API shows it."""
    iteration: Iteration | None = None
    """Of a job."""
    old_tasks: list[str] = []
    """The IDs of the tasks from before the change."""
    sent: bool = False
    """Whether the command has changed the service. If not, earlier rollbacks are not its concern."""
    baseline: Baseline | None = None
    """None: every replica has to run."""
    is_patient: bool = False
    """Tasks that keep exiting are no failure yet, unless the swarm gives them up."""


class Progress(Api, kw_only=True):
    phase: Phase
    text: str
    task: TaskView | None = None
    """The task that explains a failure or a wait."""
    wait: WaitCause | None = None
    """What the update waits for, or else that task."""
    fresh: list[str] = []
    """The IDs of the running tasks that the change has started, sorted. A restart in place adds its number to
    the ID, so that a client begins its watch again."""
    starting: list[TaskView] = []
    """The tasks of this version that have a container, and do not run yet."""
    crashed: dict[str, TaskView] = {}
    """The tasks of this version that are among `ServiceReport.crashed_tasks`, named as in `fresh`."""
    old_tasks: int = 0
    """As in `ServiceReport`."""
    excused: dict[int, str] = {}
    """The slots that need not run, each with the reason."""
    missing: str = ""
    """A warning about the replicas that do not run, in case they do not fail the command."""
    extra_watch_s: int = 0
    """As in `RolloutReport`. That time belongs to no wait of a command: the new version already serves, and an old task
    that is kept for so long may have the room of a new one."""
