"""The responses of `GET /swarm/status` and `POST /swarm/plan` (api/server/ENDPOINTS.md).

Times are RFC 3339, or empty.
"""

from __future__ import annotations

import msgspec

from api.types.base import Api
from api.types.httpproxy import RouteReport
from api.types.overview import Problem
from api.types.swarm import ServiceSpec
from api.types.waits import WaitCause


class RolloutReport(Api, kw_only=True):
    """The current or last update."""

    state: str
    message: str
    started_at: str
    updated_tasks: int
    """Running tasks with the current spec."""
    last_failure: str = ""
    """After a rollback or a pause: the error of the service's last failed task."""
    extra_watch_s: int = 0
    """How much longer than its `monitor` time the update watches tasks that an early health check has let run."""
    wait: WaitCause | None = None
    is_automatic_rollback: bool = False


class CanaryReport(Api, kw_only=True):
    waiting: bool
    """Whether the current spec waits for its promotion."""
    count: int
    running_tasks: int
    """Of the unpromoted spec."""
    image: str
    promoted_image: str


class RunReport(Api, kw_only=True):
    scheduled_at: str
    """Empty if a user started the run."""
    started_at: str
    finished_at: str
    completed_tasks: int
    failed_tasks: int


class ScheduleReport(Api, kw_only=True):
    times: str
    zone: str
    overlap: str
    next_run: str
    last_run: RunReport | None
    queued: str
    last_skipped: str
    note: str
    """Why the swarm starts no runs."""


class ScalingReport(Api, kw_only=True):
    min: int
    max: int
    targets: dict[str, int]
    """Percent, by resource."""
    paused: bool
    last_change: str
    last_reason: str


class HomeReport(Api, kw_only=True):
    slot: int
    node_id: str
    node: str
    node_state: str
    """`ready`, `down`, `drain`, `pause` or `removed`."""
    scaled_away: bool


class VolumesReport(Api, kw_only=True):
    policy: str
    """The value of `shoal.volumes`; empty: tasks do not return to their home nodes."""
    homes: list[HomeReport]
    min_serving: int = 0
    """Of a replicated service: how many members a planned stop has to leave."""
    serving_nodes: list[str] = []
    """Of a replicated service: the IDs of the nodes whose members serve."""


class WaitReport(Api, kw_only=True):
    """A task that should run and does not, or should leave its node and has not."""

    task_id: str
    slot: int
    node: str
    since: str
    reason: str
    hint: str = ""
    cause: str = ""
    """Why the task has to leave: `drain`, `constraint`, `rebalance` or `node-down`."""
    deadline: str = ""


class ServiceReport(Api, kw_only=True):
    """A section is None if the service does not use the feature."""

    id: str
    name: str
    mode: str
    running_tasks: int
    desired_tasks: int
    rollout: RolloutReport | None
    canary: CanaryReport | None
    schedule: ScheduleReport | None
    scaling: ScalingReport | None
    volumes: VolumesReport | None
    waiting: list[WaitReport]
    leaving: list[WaitReport]
    completed_tasks: int = 0
    """Of a job."""
    problems: list[Problem]
    http: RouteReport | None = None
    has_served: bool = False
    """A task of its present version has run for its update's monitoring period, now or earlier."""
    awaited_nodes: dict[int, str] = {}
    """By slot: the down or drained node without which the slot's task cannot run."""
    listens: bool = False
    """It has running tasks, and each is known to have opened a TCP port."""
    waits: dict[str, WaitCause] | None = None
    """By the ID of a pending task. None from a manager of release 0.6.0."""
    crashed_tasks: list[str] = []
    """The IDs of the tasks whose program has failed, unless their node was lost or an update is judging that."""
    stopped_at: str = ""
    """Empty unless `shoal stop` has stopped it."""
    old_tasks: int = 0
    """How many tasks still run on ready nodes, although they are being stopped or replaced."""
    stack: str = ""
    commits: list[str] = []
    """Those that its tasks run: several during an update. "" is an unknown one, as after `docker service update
    --image`. There is none unless `shoal deploy` has recorded commits for its stack."""


class PlannedChange(Api, kw_only=True):
    """A request that a client intends to make."""

    verb: str
    """`create`, `update` or `remove`."""
    kind: str
    """`services`, `networks`, `secrets` or `configs`."""
    ref: str = ""
    """The object's ID or name. For `create`: an ID by which later changes may refer to the new secret or config."""
    body: dict[str, object] = msgspec.field(default_factory=dict)
    local_image: bool = False
    """The request would have the query parameter `localImage`."""


class PlanRequest(Api, kw_only=True):
    changes: list[PlannedChange] = []


class PlannedResult(Api, kw_only=True):
    name: str = ""
    error: str = ""
    """Why the request would be refused."""
    warnings: list[str] = []
    before: ServiceSpec | None = None
    after: ServiceSpec | None = None
    effect: str = ""
    """What an update of a service would do to its tasks; empty: nothing."""
    is_canary: bool = False
    """After that update, a canary would wait for its promotion."""
    listens: bool = False
    """A task that serves now has a TCP port open."""
    labels_change: bool = False
    """For an update of a secret or config."""
    no_node: str = ""
    """Why no node could run the service's tasks. The request would still be accepted."""
    misspelled_labels: dict[str, str] = {}
    """For each label that is a near miss of one of Shoal's, that one. The request would still be accepted."""
