"""Fails a deployment if a task of its new version crashes before the command ends.

The managers watch a new task only for `monitor`, but the imports of a large program can take longer than that.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

import msgspec

from api.client.client import Client
from api.errors import NotFound, ShoalError
from api.rules import httplabels
from api.types.mountsharing import has_writable_data
from api.types.progress import Phase, Progress
from api.types.swarm import ServiceSpec
from api.types.swarm_views import TaskView
from cli.output import make_printable
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.apply.explain import explain_task
from cli.swarm.deploy.apply.failures import TaskCrashed
from cli.swarm.deploy.apply.progress import is_changing_data, is_listening, read_progress
from cli.swarm.deploy.apply.returning import failure_action_of, why_staying
from cli.swarm.deploy.apply.watch import FIRST_START_S, Watch
from cli.swarm.deploy.model import mounts_of
from cli.swarm.deploy.plan.changes import Changes
from cli.swarm.deploy.plan.replacement import is_periodic_or_job

WORKER_S: Final = 15.0
"""How long a worker is watched. Only its exit can show that it is broken."""
READ_S: Final = 0.5


class _Version(msgspec.Struct, kw_only=True):
    """The new version of an existing service."""

    spec: ServiceSpec
    progress: Progress
    watched_since: float | None = None
    """None while it does not run."""
    needs_watch: bool = False
    """For `WORKER_S`."""
    replicas: int = 0
    seen: set[str] = set()
    """The keys of `Progress.crashed` so far."""
    counted: dict[object, TaskView] = {}
    """By slot, the crashes that nothing excuses."""


class CrashWatch:
    def __init__(self, client: Client, changes: Changes, earlier: Sequence[ServiceSpec]) -> None:
        """`earlier`: as for `choose_returning`."""
        self._client = client
        self._changes = changes
        self._earlier = earlier
        self._watches: Mapping[str, Watch] = {}
        self._versions: dict[str, _Version] = {}
        self._live_at: dict[str, float] = {}
        """When each service was first live. Those that keep exiting must not excuse each other."""
        self._read_at = 0.0
        self._is_all_sent = False

    def observe(self, watches: Mapping[str, Watch], *, is_all_sent: bool) -> None:
        """After each look of the rollout at its unfinished services. Raises TaskCrashed."""
        self._watches, self._is_all_sent = watches, is_all_sent
        for service in self._changes.stack.services:
            name = service.spec.name
            if name in watches and name not in self._versions and self._is_new_version(service.spec):
                progress = watches[name].progress
                self._versions[name] = _Version(
                    spec=service.spec, progress=progress, needs_watch=_may_be_worker(service.spec)
                )
            if name in self._versions and not watches[name].finished:
                self._versions[name].progress = watches[name].progress
        self.check()

    def check(self, *, is_last: bool = False) -> None:
        """Raises TaskCrashed."""
        if is_last or time.monotonic() - self._read_at >= READ_S:
            self._read_finished()
        for name, version in self._versions.items():
            self._count_crashes(name, version)
        # Only now, because a crash that is new in this look has happened before it.
        for name, watch in self._watches.items():
            if watch.progress.phase is Phase.DONE or (watch.is_live and not watch.planned.mode.is_job):
                self._live_at.setdefault(name, time.monotonic())
        if failed := [name for name, version in self._versions.items() if _has_too_many_crashes(version)]:
            raise self._describe_failure(failed)

    def find_remaining_s(self) -> float:
        """Returns for how much longer the command has to watch."""
        remaining_s = 0.0
        for name, version in self._versions.items():
            if not version.needs_watch:
                continue
            if not version.seen and self._is_no_worker(name, version):
                version.needs_watch = False
            elif version.watched_since is None:
                remaining_s = WORKER_S
            else:
                remaining_s = max(remaining_s, version.watched_since + WORKER_S - time.monotonic())
        return remaining_s

    def spare_migrations(self, crash: TaskCrashed) -> None:
        """Before all services are restored. One without a health check is live while it may still migrate its data."""
        for spec in self._changes.changed_specs():
            has_crashed = spec.name in crash.returning or spec.name in crash.staying
            has_data = not has_crashed and spec.name in self._changes.replaced and has_writable_data(mounts_of(spec))
            if has_data and self._may_be_migrating(spec.name):
                self._changes.left_starting.add(spec.name)

    def _may_be_migrating(self, name: str) -> bool:
        """An error here must not prevent the restoration of the other services."""
        try:
            return is_changing_data(self._client, name)
        except ShoalError:
            return True

    def _is_no_worker(self, name: str, version: _Version) -> bool:
        """The spec shows neither the health check of an image, nor a port that only other services use."""
        runs_no_task = version.progress.phase is Phase.DONE and not version.progress.fresh
        with contextlib.suppress(NotFound):
            return runs_no_task or bool(self._watches[name].extra_watch_s) or is_listening(self._client, name)
        return True

    def _is_new_version(self, spec: ServiceSpec) -> bool:
        """A rollback returns to a version that is known to work, and must not bring the rejected one back. After
        `shoal env set`, a program may exit until the user has given the database its new password."""
        changes = self._changes
        if changes.stack.is_rollback or changes.stack.is_patch:
            return False
        if is_periodic_or_job(spec) or failure_action_of(spec) == "continue":
            return False
        return spec.name in changes.replaced and spec.name in changes.current

    def _read_finished(self) -> None:
        """The rollout no longer looks at these."""
        watches = {name: self._watches[name] for name in self._versions if self._watches[name].finished}
        reads = {name: partial(read_progress, self._client, watch.id, watch.change) for name, watch in watches.items()}
        with self._client.read_ahead(reads.values()):
            for name, read in reads.items():
                with contextlib.suppress(NotFound):  # another command has removed it
                    self._versions[name].progress = call_with_retries(read)
        self._read_at = time.monotonic()

    def _count_crashes(self, name: str, version: _Version) -> None:
        progress = version.progress
        version.replicas = max(version.replicas, len(progress.fresh))
        crashed = [task for run, task in progress.crashed.items() if run not in version.seen]
        version.seen.update(progress.crashed)
        if crashed and self._is_another_starting(name):
            # Many programs exit until their database is back. This one still has to show that it works then.
            version.needs_watch, version.watched_since = True, None
        else:
            version.counted.update({task.slot or task.node_id: task for task in crashed})
        if version.watched_since is None and progress.phase in (Phase.READY, Phase.DONE):
            version.watched_since = time.monotonic()

    def _is_another_starting(self, name: str) -> bool:
        others = [other for other in self._watches if other != name and self._watches[other].is_awaited]
        return not self._is_all_sent or any(map(self._is_starting, others))

    def _is_starting(self, name: str) -> bool:
        if name not in self._live_at:
            return True
        if name in self._versions and self._versions[name].progress.crashed:
            return False
        # Without a health check, a database counts as running before it accepts connections.
        watch = self._watches[name]
        is_young = watch.is_new_server and time.monotonic() - self._live_at[name] < FIRST_START_S
        will_listen = (is_young or watch.has_listened) and bool(watch.progress.fresh)
        return will_listen and not is_listening(self._client, name)

    def _describe_failure(self, names: Sequence[str]) -> TaskCrashed:
        lines = [f"the deployment of {self._changes.stack.name} failed"]
        for name in names:
            *_, task = self._versions[name].counted.values()
            lines += [f"{name}: a task of the new version has crashed"]
            lines += [f"  {line}" for line in explain_task(self._client, task)]
        self._changes.ready.difference_update(names)
        self._changes.steady.difference_update(names)
        reasons = {name: why_staying(self._versions[name].spec, self._earlier) for name in names}
        staying = {name: reason for name, reason in reasons.items() if reason}
        return TaskCrashed("\n".join(map(make_printable, lines)), reasons.keys() - staying.keys(), staying)


def _may_be_worker(spec: ServiceSpec) -> bool:
    """Whether its file has no port, route, health check or `monitor`."""
    check = spec.task_template.container_spec.healthcheck
    has_check = check is not None and check.test[:1] != ["NONE"]
    has_port = spec.endpoint_spec is not None and bool(spec.endpoint_spec.ports)
    has_monitor = spec.update_config is not None and bool(spec.update_config.monitor)
    return not (has_check or has_port or has_monitor or httplabels.routes(spec.labels))


def _has_too_many_crashes(version: _Version) -> bool:
    config, replicated = version.spec.update_config, version.spec.mode.replicated
    replicas = max(version.replicas, (replicated.replicas or 0) if replicated is not None else 0, len(version.counted))
    return len(version.counted) > (config.max_failure_ratio if config is not None else 0) * replicas
