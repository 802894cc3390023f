"""Compares task templates in the form in which the API shows them. Pure."""

import json
from functools import lru_cache
from typing import Any

from api.rules.specs.specform import normal_task
from api.types import lenient
from api.types.swarm import TaskSpec
from api.types.swarm_views import TaskView

Json = dict[str, Any]


def has_template(task: TaskView, template: Json) -> bool:
    """A task with another placement stays if its node still fits."""
    ignored = {"Runtime": "", "Placement": None}
    return is_same_template(task.spec | ignored, template | ignored)


def is_same_template(one: Json, other: Json) -> bool:
    """Whether the managers take two task templates for the same."""
    return one == other or decode_template(one) == decode_template(other)


def decode_template(template: Json) -> TaskSpec:
    """Returns the normal form. Raises InvalidArgument."""
    return _decode_text(json.dumps(template))


@lru_cache(maxsize=32)
def _decode_text(template: str) -> TaskSpec:
    return normal_task(lenient.decode(template.encode(), TaskSpec))
