"""The lines that show how far a deployment is."""

from collections.abc import Iterable
from typing import Final

from api.rules.rollout import oldtasks
from api.rules.rollout.crashes import WORKER_S
from api.rules.rollout.state import DeploymentState, Stage
from api.types.progress import Phase
from cli.progress import Progress
from cli.swarm.deploy.apply.rollout import Rollout
from cli.swarm.deploy.progress import describe_task_reason

HAS_ENDED: Final = 'exited with 0, and is restarted. If it should run only once, set restart: "no"'
QUIET_S: Final = 5.0
WAY_OUT_S: Final = 30.0
"""Most programs have started by then, so they get no advice to give up."""


class Display:
    def __init__(self, progress: Progress, rollout: Rollout) -> None:
        self._progress, self._rollout, self._stack = progress, rollout, rollout.plan.stack
        self._width = max((len(service.spec.name) for service in self._stack.services), default=0)
        self._watch_s = 0.0
        # Only the user can tell a broken version from one that starts slowly. A second rollback would bring the
        # rejected version back.
        command = f"shoal rollback {self._stack.name}"
        self._way_out = (
            "" if self._stack.is_rollback else f"if it is not starting or migrating, press Ctrl-C, and run {command}"
        )

    def show(self, state: DeploymentState, now: float) -> None:
        if not state.reports_at:  # a restoration has shown its own lines
            for name, writer in self._rollout.writers.items():
                if writer:
                    self._progress.show(f"{name:<{self._width}}  waiting for {writer} to end", name)
            for name in self._rollout.seen:
                self._show_service(state, name, now)
            self._progress.show(self._describe_watch(state))
        if names := oldtasks.list_awaited(state, self._rollout.seen, now):
            self._progress.show(f"waiting for the old tasks of {', '.join(names)} to exit", "old tasks")
        self._progress.show(self._describe_addresses(state, now), "addresses")

    def show_output(self, lines: Iterable[tuple[str, str]]) -> None:
        """`lines`: each with its service."""
        for name, line in lines:
            self._progress.print(f"{name:<{self._width}}  {line}")

    def _show_service(self, state: DeploymentState, name: str, now: float) -> None:
        show, label = self._progress.show, f"{name:<{self._width}} "
        watch, service, progress = self._rollout.watches[name], state.services[name], self._rollout.seen[name].progress
        is_done = service.is_finished and service.phase is Phase.DONE
        if is_done and progress.phase is not Phase.DONE and watch.is_awaited:
            return  # the verdict says whether its crash counts
        text = service.fault.value.removeprefix("{service}: ") if service.fault else progress.text
        is_slow = watch.is_awaited and service.phase is Phase.WORKING
        is_slow = is_slow and any(task.status.err for task in progress.starting)
        limit = f" (waiting up to {state.terms.timeout_s:g} s)" if is_slow else ""
        # A log keeps every line, so it does not get the first steps of a start that goes well.
        is_early = service.phase is Phase.WORKING and not is_slow and now - service.sent_at < QUIET_S
        if self._progress.is_redrawn or not is_early:
            show(f"{label} {text}{'' if watch.sent else ' (unchanged)'}{limit}", name, done=is_done)
        may_give_up = is_slow and watch.sent and not state.terms.services[name].is_new
        is_due = may_give_up and self._way_out and now - service.sent_at > WAY_OUT_S
        show(f"{label} {self._way_out}" if is_due else "", f"{name} is slow", done=True)
        task = progress.task if watch.is_awaited else None
        if service.phase is Phase.ROLLING_BACK and task is not None:  # the rollback may take minutes
            show(f"{label} {describe_task_reason(task)}", f"{name} has failed")
        # Only a report: a server may exit with 0 too, for example until its database accepts connections.
        if watch.restarts_by_default and task is not None and task.status.state == "complete":
            show(f"warning: {name}: {HAS_ENDED}", f"{name} has ended", done=True)

    def _describe_watch(self, state: DeploymentState) -> str:
        """Explains the wait after all tasks run."""
        watched = [
            state.terms.services[name].monitor_s + service.extra_watch_s
            for name, service in state.services.items()
            if service.running and not service.is_finished
        ]
        is_live = not self._rollout.waiting and all(service.is_live for service in state.services.values())
        if state.stage is Stage.WORKERS:
            self._watch_s = WORKER_S
        elif state.stage is Stage.ROLLOUT and is_live and watched:
            self._watch_s = max(self._watch_s, *watched, 1)
        else:
            return ""
        version = "earlier" if self._stack.is_rollback else "new"
        return f"the {version} version is live; watching it for about {self._watch_s:.0f} s"

    def _describe_addresses(self, state: DeploymentState, now: float) -> str:
        broken = state.broken
        if not broken or state.live_at is None or state.stage is Stage.RESTORATION:
            return ""
        line = "waiting for " + ", ".join(f"{address.name} ({address.state})" for address in broken)
        if state.writers:
            line += f", because {', '.join(sorted(state.writers))} has no health check and is changing its data"
        is_long = bool(state.writers) or now - state.live_at > WAY_OUT_S
        return f"{line}; {self._way_out}" if is_long and self._way_out and state.terms.worked else line
