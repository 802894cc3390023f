"""An address passes only once the old tasks behind it have exited. Pure.

A front end can keep its connection to the old task of its backend, which responds until it is killed. Until then, a
working address says nothing about the new version.
"""

from collections.abc import Mapping
from typing import Final

from api.rules.rollout.state import DeploymentState, Seen, Stage
from api.types.progress import Phase

OLD_TASKS_S: Final = 60.0
"""A `stop_grace_period` can be hours."""


def list_awaited(state: DeploymentState, services: Mapping[str, Seen], now: float) -> list[str]:
    """Returns the services whose old tasks may still respond behind an address. Nothing calls a worker, and the proxy
    sends no request to a task that has lost its traffic."""
    if not state.terms.tries_addresses or now >= state.old_tasks_deadline:
        return []
    names = []
    for name, seen in services.items():
        facts = state.terms.services[name]
        is_called = facts.is_suspect and seen.has_listened and not facts.has_route
        has_returned = state.stage is Stage.RECHECK and name not in state.restorable
        if is_called and seen.progress.old_tasks and seen.progress.phase is not Phase.FAILED and not has_returned:
            names.append(name)
    return names
