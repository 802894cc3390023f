"""Updates that try the new version on a few tasks first. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from api.errors import InvalidArgument
from api.types.objects import Service
from api.types.swarm import ServiceSpec, UpdateConfig
from base.text import whole
from manager.spec import updatestatus

CANARY: Final = "shoal.canary"
"""On a service: an update stops after so many tasks, until the label `shoal.promote` gets another value."""
PROMOTE: Final = "shoal.promote"
_FOR_EVER_NS: Final = 1 << 62


def check_canary(labels: Mapping[str, str]) -> None:
    """Raises InvalidArgument for anything but a whole number from 1."""
    text = labels.get(CANARY)
    if text is not None and not whole(text):
        raise InvalidArgument(f"label {CANARY}: {text!r} is no number of tasks: 1")


def limit(service: Service) -> int | None:
    """The number of tasks that may have the new version; None: all."""
    status, before = service.update_status, service.previous_spec
    count = whole(service.spec.labels.get(CANARY, ""))
    if not count or before is None or (status is not None and status.state != updatestatus.UPDATING):
        return None
    promoted = service.spec.labels.get(PROMOTE) != before.labels.get(PROMOTE)
    return None if promoted else count


def rules(config: UpdateConfig) -> UpdateConfig:
    """While the new version is on trial, any failure of its tasks brings the old one back, however late."""
    return msgspec.structs.replace(config, failure_action="rollback", max_failure_ratio=0, monitor=_FOR_EVER_NS)


def waiting(done: int, of: int) -> str:
    """The words of `UpdateStatus` while the update waits."""
    return f"canary: {done} of {of} tasks are new; another value of the label {PROMOTE} updates the others"


def is_promotion(before: ServiceSpec, after: ServiceSpec) -> bool:
    """Whether an update only lets the new version go on. Then the old version stays the one to go back to."""
    return _rest(before) == _rest(after) and before != after


def _rest(spec: ServiceSpec) -> ServiceSpec:
    labels = {name: value for name, value in spec.labels.items() if name != PROMOTE}
    return msgspec.structs.replace(spec, labels=labels)
