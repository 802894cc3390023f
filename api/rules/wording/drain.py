"""What a drain does to a service. `shoal node` and the web UI both show it. Pure."""

from collections.abc import Collection, Iterator, Sequence

from api.types.servicestatus import ServiceReport
from api.types.swarm_views import TaskView


def describe_outage(service: ServiceReport, tasks: Sequence[TaskView], start_first: Collection[str]) -> Iterator[str]:
    """For a service that has all its running `tasks` on the node. `start_first`: the IDs of the services with that
    update order."""
    if service.mode != "replicated" or service.volumes is not None:
        return
    if any((task.spec.get("Placement") or {}).get("Constraints") for task in tasks):
        yield f"{service.name} will be down unless another node meets its constraints"
    elif service.id not in start_first:
        yield f"{service.name} will be down while it moves, because its update order is not start-first"


def has_data(task: TaskView) -> bool:
    """Whether it can write to a volume or a host directory, also one that the managers do not track."""
    return any(
        mount.get("Type", "volume") in ("volume", "bind")
        and not mount.get("Source", "").endswith(".sock")
        and not mount.get("ReadOnly")
        for mount in task.spec.get("ContainerSpec", {}).get("Mounts") or []
    )
