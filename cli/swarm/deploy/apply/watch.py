"""A service whose rollout a deployment follows. Pure."""

from __future__ import annotations

import msgspec

from api.types.mountsharing import has_writable_data
from api.types.progress import Phase, Progress, ProgressRequest
from api.types.swarm import MONITOR_NS, ServiceSpec
from api.types.swarm_views import Iteration, ServiceView
from base.clock import NS
from cli.swarm.deploy.model import mounts_of
from cli.swarm.deploy.plan.replacement import is_periodic_or_job
from cli.swarm.deploy.swarm import to_deployed


class Watch(msgspec.Struct, kw_only=True):
    id: str
    change: ProgressRequest
    planned: ServiceSpec
    """As the managers store it."""
    sent: bool
    submitted_at: float
    is_new: bool = False
    restarts_by_default: bool = False
    """As in `StackService`. Set only for a new service."""
    is_awaited: bool = True
    """False for a service that the deployment leaves as it is. It holds nothing back, and cannot fail."""
    progress: Progress = msgspec.field(default_factory=lambda: Progress(phase=Phase.WORKING, text=""))
    since: float = 0.0
    """When the phase or the running tasks last changed."""
    finished: bool = False
    extra_watch_s: int = 0
    """The longest that the managers have reported."""

    @property
    def monitor_s(self) -> float:
        config = self.planned.update_config
        return ((config.monitor if config is not None else 0) or MONITOR_NS) / NS

    @property
    def is_under_way(self) -> bool:
        return self.is_awaited and self.progress.phase in (Phase.WORKING, Phase.UNSCHEDULABLE)

    @property
    def is_new_server(self) -> bool:
        return self.is_new and not is_periodic_or_job(self.planned)

    @property
    def is_starting_on_data(self) -> bool:
        return self.is_awaited and bool(self.progress.starting) and has_writable_data(mounts_of(self.planned))

    @property
    def listens_elsewhere(self) -> bool:
        """Whether all starting tasks listen, but on another port than their route names."""
        return all(task.status.port_check and task.status.listens for task in self.progress.starting)

    @property
    def warning(self) -> str:
        """About the replicas that the deployment has not waited for."""
        is_excused = bool(self.progress.excused) or not self.is_awaited
        return f"{self.planned.name}: {self.progress.missing}" if is_excused and self.progress.missing else ""


def is_rolled_back(view: ServiceView) -> bool:
    return to_deployed(view).update_state.startswith("rollback")


def job_iteration_of(view: ServiceView) -> Iteration | None:
    return view.job_status.job_iteration if view.job_status else None
