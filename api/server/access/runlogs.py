"""Readers get no output of `shoal run`, which has whole dumps and what an administrator types. Pure.

Such a log reads as empty, because an error would end a reader's stream of a whole stack.
"""

import re
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from api.types.stacks import ONE_OFF_LABEL
from api.types.stream import LogOptions

_TASK_NAME: Final = re.compile(r"-run-[0-9a-f]{6}\.1\b")


def options_for_reader(options: LogOptions, labels: Mapping[str, str] | None) -> LogOptions:
    """`labels`: those of the container."""
    if (labels or {}).get(ONE_OFF_LABEL) == "True":
        return replace(options, stdout=False, stderr=False)
    return options


def is_run(task_name: str) -> bool:
    """For the log of a removed task, which has a name but no labels."""
    return _TASK_NAME.search(task_name) is not None
