"""How many tasks the managers can hold. Pure.

Every manager keeps all tasks in memory, and each task has its own copy of its service's spec. So both their number and
their total size have a limit.
"""

from typing import Final

import msgspec

from api.types.swarm import ServiceSpec

REPLICAS_MAX: Final = 10_000
"""Of one service. The completions of a job count as replicas, because their tasks stay until its next run."""
TASKS_MAX: Final = 30_000
"""The replicas of all services together."""
TASKS_BYTES_MAX: Final = 32_000_000
"""Their copies of the specs."""


def task_bytes(spec: ServiceSpec) -> int:
    """The size of what each task copies."""
    return len(msgspec.msgpack.encode((spec.task_template, spec.labels, spec.endpoint_spec)))


def replica_limit(spec: ServiceSpec) -> int:
    """The most replicas that get a task. Only a service that an earlier release has stored can ask for more."""
    return min(REPLICAS_MAX, TASKS_BYTES_MAX // task_bytes(spec))
