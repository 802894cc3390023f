"""Whether two specs make the same tasks. No task is replaced for a difference that their normal forms lack. Pure."""

from api.rules.specs.specform import normal_task
from api.types.swarm import TaskSpec


def specs_equal(one: TaskSpec, other: TaskSpec) -> bool:
    return one == other or normal_task(one) == normal_task(other)
