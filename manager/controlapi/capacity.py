"""Refuses services that the managers could not hold.

Only growth is refused, so a service that an earlier release has stored beyond a limit can still be changed and scaled
down.
"""

from collections.abc import Sized
from typing import NamedTuple

from api.errors import InvalidArgument
from api.types.labels import SCALE
from api.types.objects import Node, Service
from api.types.swarm import ServiceSpec
from manager.autoscaler.decide import policy_or_none
from manager.cron.schedule import CRONJOB, schedule_or_none
from manager.data.places import replicas_of
from manager.spec.capacity import REPLICAS_MAX, TASKS_BYTES_MAX, TASKS_MAX, task_bytes
from manager.store.store import SPEC_BYTES_MAX
from manager.store.tables import encode
from manager.store.view import View


class _Demand(NamedTuple):
    """The most tasks that a spec can come to without another request."""

    tasks: int = 0
    held_tasks: int = 0
    """What a stored service asks for beyond the limit gets no task, and so takes no memory."""
    bytes: int = 0
    setting: str = ""
    """What has set the number."""


def check_size(spec: ServiceSpec) -> None:
    """Raises InvalidArgument, which names the part that is to blame."""
    if (size := len(encode(spec))) <= SPEC_BYTES_MAX:
        return
    container = spec.task_template.container_spec
    parts: dict[str, Sized] = {
        "published ports": spec.endpoint_spec.ports if spec.endpoint_spec is not None else [],
        "labels": spec.labels,
        "container labels": container.labels,
        "environment variables": container.env,
        "mounts": container.mounts,
    }
    causes = [
        f": its {len(part)} {name} take most of it" for name, part in parts.items() if len(encode(part)) > size / 2
    ]
    raise InvalidArgument(f"the service's spec is too large ({size} bytes, at most {SPEC_BYTES_MAX}){''.join(causes)}")


class Capacity:
    """Measures each stored spec once. Otherwise each service of a large stack would encode all the others again."""

    def __init__(self) -> None:
        self._nodes = 0
        self._measured: dict[str, tuple[ServiceSpec, _Demand]] = {}
        """By service. The store replaces a spec and never changes it, so the same object has the same demand."""

    def check(self, view: View, spec: ServiceSpec, before: Service | None) -> None:
        """Raises InvalidArgument."""
        nodes = len(view.by_id(Node))
        new, old = _demand_of(spec, nodes), _Demand() if before is None else _demand_of(before.spec, nodes)
        if new.tasks > max(old.tasks, REPLICAS_MAX):
            raise InvalidArgument(f"{new.setting} must be at most {REPLICAS_MAX}, not {new.tasks}")
        if new.tasks <= old.tasks and new.bytes <= old.bytes:
            return
        others = self._list_demands(view, nodes, skipped="" if before is None else before.id)
        tasks = new.held_tasks + sum(other.held_tasks for other in others)
        if new.tasks > old.tasks and tasks > TASKS_MAX:
            raise InvalidArgument(
                f"the swarm's services would have {tasks} replicas in total, and can have at most {TASKS_MAX}. "
                "Scale down or remove other services first"
            )
        if new.bytes > old.bytes and (size := new.bytes + sum(other.bytes for other in others)) > TASKS_BYTES_MAX:
            raise InvalidArgument(
                f"each of the service's {new.tasks} replicas has a copy of its spec of {new.bytes // new.tasks} bytes. "
                f"The swarm's tasks would take {size} bytes, and can take at most {TASKS_BYTES_MAX}. Use fewer "
                "replicas, or move large values into configs"
            )

    def _list_demands(self, view: View, nodes: int, *, skipped: str) -> list[_Demand]:
        known = self._measured if nodes == self._nodes else {}
        self._nodes, self._measured = nodes, {}
        for key, service in view.by_id(Service).items():
            entry = known.get(key)
            if entry is None or entry[0] is not service.spec:
                entry = service.spec, _demand_of(service.spec, nodes)
            self._measured[key] = entry
        return [demand for key, (_, demand) in self._measured.items() if key != skipped]


def _demand_of(spec: ServiceSpec, nodes: int) -> _Demand:
    if spec.mode.on_each_node:
        counts = {"Number of nodes": nodes}
    elif spec.mode.replicated_job is not None:
        counts = {"Total completed jobs": spec.mode.replicated_job.total_completions or 0}
    else:
        counts = {"Number of replicas": replicas_of(spec)}
        if (policy := policy_or_none(spec.labels)) is not None:
            counts[f"label {SCALE}: the number of replicas"] = policy.most
        if (schedule := schedule_or_none(spec.labels)) is not None:
            counts[f"label {CRONJOB}replicas"] = schedule.replicas or 0
    setting = max(counts, key=counts.__getitem__)
    held = min(counts[setting], REPLICAS_MAX)
    return _Demand(counts[setting], held, held * task_bytes(spec), setting)
