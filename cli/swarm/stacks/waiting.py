"""Waits for the changes of several services, with a line of progress for each."""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from api.rules.rollout.settling import has_found_no_node, has_settled
from api.types.progress import Phase, Progress
from api.types.swarm import MONITOR_NS
from base.clock import NS
from cli.progress import Progress as Display
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries


class Change(NamedTuple):
    read: Callable[[], Progress]
    monitor_s: float = 0.0
    """For how long new tasks must keep running."""


class Outcome(NamedTuple):
    """A line with the reason for each service that is not done."""

    failed: list[str]
    late: list[str]


def monitor_s_of(spec: Mapping[str, Any]) -> float:
    config = spec.get("UpdateConfig") or {}
    return int(config.get("Monitor") or MONITOR_NS) / NS


def wait_for_changes(changes: Mapping[str, Change], poll: Poll, display: Display, width: int = 0) -> Outcome:
    """`changes`: by the names of their services. `width`: the least one of the names' column."""
    width = max(width, *map(len, changes))
    states = dict.fromkeys(changes, Progress(phase=Phase.WORKING, text=""))
    since = dict.fromkeys(changes, poll.elapsed_s)
    while True:
        waiting, failed = [], []
        for name, change in changes.items():
            state = call_with_retries(change.read)
            watch_s = state.extra_watch_s
            now = poll.elapsed_s
            poll.extend(watch_s)
            if (state.phase, state.fresh) != (states[name].phase, states[name].fresh):
                since[name] = now
            states[name] = state
            is_done = has_settled(state, now - since[name], change.monitor_s)
            if state.phase is Phase.FAILED or has_found_no_node(state, now - since[name], watch_s):
                failed.append(name)
            elif not is_done:
                waiting.append(name)
            display.show(f"{name:<{width}}  {state.text}", name, done=is_done)
        if not waiting or poll.expired:
            return Outcome(*([_format_reason(name, states[name]) for name in names] for names in (failed, waiting)))
        poll.pause()


def _format_reason(name: str, state: Progress) -> str:
    error = state.task.status.err if state.task is not None else ""
    reason = f" ({error})" if error and error not in state.text else ""
    return f"  {name}: {state.text}{reason}. See shoal logs {name}"
