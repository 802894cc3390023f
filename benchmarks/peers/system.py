"""The interface of an orchestrator in this benchmark, and the workload that all of them run."""

from dataclasses import dataclass
from typing import Protocol

from lab.lab import Lab
from lab.network import REGISTRY
from lab.state import Engine

MANAGER = "m1"
"""Runs the control plane and the command-line client, and no tasks."""
WORKERS = ("w1", "w2")
NODES = (MANAGER, *WORKERS)

IMAGE = f"{REGISTRY}:5000/library/busybox:1.35"
SCRIPT = (
    "trap 'exit 0' TERM; read id </proc/sys/kernel/random/uuid; echo $RELEASE $id >/tmp/index.html; "
    "httpd -f -p 80 -h /tmp & wait"
)
"""Serves its release and an ID that is new at each start, and exits at once on SIGTERM."""
PORT = 80
PUBLISHED_PORT = 30080
UPDATE_BATCH = 5
"""Tasks that an update replaces at a time. The old ones stop first, and there is no pause between batches."""
TIMEOUT_S = 300.0


@dataclass(frozen=True)
class App:
    """A service, Deployment or job. Its tasks are registered for service discovery and reachable from other nodes."""

    name: str
    replicas: int
    version: int = 1
    published: bool = False
    """Clients outside the cluster reach it on `PUBLISHED_PORT` of at least one worker."""

    @property
    def release(self) -> str:
        """The value of the variable RELEASE."""
        return f"{self.name}-v{self.version}"


class System(Protocol):
    """An orchestrator. The constructor gets its programs, or raises LabError if they are not available."""

    engine: Engine
    """What `Lab.start` starts on a node."""

    def versions(self) -> dict[str, str]:
        """The version of each program."""

    def start(self, lab: Lab) -> None:
        """Form a cluster on hosts that have no state and run nothing. Returns when the workers are ready."""

    def create(self, lab: Lab, app: App) -> None:
        """Submit an app, without waiting for its tasks."""

    def update(self, lab: Lab, app: App) -> None:
        """Submit a new version of an app, without waiting for its tasks."""

    def converged(self, lab: Lab, app: App) -> bool:
        """Whether the system itself reports the rollout as complete. This separates the steps and is never timed."""

    def remove(self, lab: Lab, app: App) -> None:
        """Delete an app, without waiting for its tasks."""
