"""Earlier specs of a stack as a stack to deploy, for `shoal rollback` and `--atomic`. Pure.

A rollback restores programs and settings, and leaves data alone: it runs no job, and a service keeps its node and its
volumes.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from api.errors import NotFound
from api.rules.labels import accesscontrol, httplabels, secretenv
from api.rules.labels.origin import inherit_origin
from api.rules.specs.specform import normal_task, without_file_ids
from api.rules.stacks.rollbackdata import with_location_of, with_present_data
from api.types.labels import AFTER, BACKUP, SCALE, SCHEDULE
from api.types.stacks import Result, RevisionView, StackHistory
from api.types.swarm import PinnedImage, ServiceSpec
from api.types.volumelocations import LOCATION_LABEL
from cli.swarm.deploy.model import IMAGE_ID, File, written_sources_by_path
from cli.swarm.deploy.notes import Loss
from cli.swarm.deploy.plan.replacement import is_periodic_or_job, shares_data, shares_entrance, shares_route
from cli.swarm.deploy.plan.specstack import build_stack, dependencies_of
from cli.swarm.deploy.selection import select_services

_COUNTED_BY_THE_SWARM: Final = {SCALE, SCHEDULE}


def target_of(stack: str, revisions: Sequence[RevisionView], number: int | None) -> RevisionView:
    """By default the good revision before the present one. After a rollback that is the one before its target, so a
    second rollback does not return to the bad release. Raises NotFound."""
    numbered = {revision.number: revision for revision in revisions}
    if not revisions:
        raise NotFound(f"the stack {stack} has no history: shoal deploy records it")
    if number is not None:
        if number not in numbered:
            raise NotFound(f"{stack} has no revision {number}: shoal history {stack} lists those that are kept")
        return numbered[number]
    present = revisions[-1].number
    while (
        (present_revision := numbered.get(present))
        and present_revision.result.is_good
        and 0 < present_revision.rollback_to < present
    ):
        present = present_revision.rollback_to
    earlier = [revision for revision in revisions if revision.number < present and revision.result.is_good]
    # After a failure, the last good revision is the target even if the stack is back at it.
    if present_revision is not None and present_revision.result.is_good:
        while earlier and _is_same_release(earlier[-1], present_revision):
            skipped = earlier.pop()
            if skipped.rollback_to:  # what that rollback has undone is no target either
                earlier = [revision for revision in earlier if revision.number <= skipped.rollback_to]
    if not earlier and present != revisions[-1].number:
        raise NotFound(
            f"{stack} is back at revision {present}, and has no earlier release: choose a revision of shoal history "
            f"{stack}"
        )
    if not earlier:
        raise NotFound(f"{stack} has no earlier revision that succeeded: choose one of shoal history {stack}")
    return earlier[-1]


def _is_same_release(earlier: RevisionView, later: RevisionView) -> bool:
    """Whether they differ only by restarts, by scaling outside a deployment, or by the location and the labels
    that the first deployment after an upgrade has added. A rollback undoes none of these. Nor is it a release
    if another manager has built the same commit again, as after the failure of the first one."""
    specs = {spec.name: spec for spec in earlier.services}
    if specs.keys() != {spec.name for spec in later.services}:
        return False
    for now in later.services:
        spec = inherit_origin(specs[now.name], now)
        # A revision that a deployment has found has the counts that a user has set, and a rollback keeps them.
        keeps_count = later.result == Result.FOUND or _COUNTED_BY_THE_SWARM & spec.labels.keys()
        if keeps_count and spec.mode.name == now.mode.name:
            spec = replace(spec, mode=now.mode)
        if (LOCATION_LABEL in spec.labels) != (LOCATION_LABEL in now.labels):
            spec = with_present_data(spec, now)
        commit = earlier.commit_of(spec.name)
        if commit and not commit.endswith("+") and commit == later.commit_of(spec.name):
            spec = _with_build_of_other_manager(spec, now)
        if (
            _normalize_template(spec) != _normalize_template(now)
            or replace(spec, task_template=now.task_template) != now
        ):
            return False
    return True


def _with_build_of_other_manager(spec: ServiceSpec, now: ServiceSpec) -> ServiceSpec:
    """Managers share no build cache. A new build on the same one was asked for, as with `--pull`."""
    old, new = spec.task_template.pinned_image, now.task_template.pinned_image
    if old is None or new is None or old.node_id == new.node_id:
        return spec
    container, present = spec.task_template.container_spec, now.task_template.container_spec
    labels = container.labels | {key: value for key, value in present.labels.items() if key == IMAGE_ID}
    task = replace(spec.task_template, container_spec=replace(container, labels=labels), pinned_image=new)
    return replace(spec, task_template=task)


def specs_before_deployment(
    before: StackHistory, present: Sequence[ServiceSpec]
) -> tuple[list[ServiceSpec], list[str]]:
    """The specs that undo a failed deployment, and the services whose waiting canary does not return. A restored spec
    gets all tasks, so a canary that the deployment has replaced gives way to the promoted version."""
    versions = {spec.name: _task_version(spec) for spec in present}
    promoted = {spec.name: spec for spec in before.promoted}
    specs, ended = [], []
    for spec in before.present:
        if spec.name in promoted and versions.get(spec.name) != _task_version(spec):
            specs.append(promoted[spec.name])
            ended.append(spec.name)
        else:
            specs.append(spec)
    return specs, ended


def without_canaries(stack: str, history: StackHistory, target: RevisionView) -> tuple[list[ServiceSpec], list[str]]:
    """The specs of a revision that the user has not named, and notes. A rollback gives a spec all tasks, so one that
    has run only as a canary is replaced by the one that the other tasks had. Raises NotFound."""
    specs, notes = [], []
    for spec in target.services:
        if spec.name not in target.unpromoted or spec in history.present:
            specs.append(spec)
            continue
        number, promoted = _last_promoted(stack, history, target, spec.name)
        specs.append(promoted)
        notes.append(
            f"{spec.name}: is rolled back to revision {number}, because its version of revision {target.number} was "
            "never promoted"
        )
    return specs, notes


def _last_promoted(stack: str, history: StackHistory, target: RevisionView, name: str) -> tuple[int, ServiceSpec]:
    for revision in reversed(history.revisions):
        if revision.number < target.number and revision.result.is_good and name not in revision.unpromoted:
            for spec in revision.services:
                if spec.name == name:
                    return revision.number, spec
    raise NotFound(
        f"the history has no promoted version of {name} before revision {target.number}. End its canary with docker "
        f"service rollback {name}, or choose a revision of shoal history {stack}"
    )


def stopped_by_hand(history: StackHistory, target: RevisionView) -> set[str]:
    """The services that have no replicas in `target` because a user had scaled them to 0, as for maintenance."""
    stopped: set[str] = set()
    before: set[str] = set()
    for revision in history.revisions:
        if revision.number > target.number or not revision.result.is_good:
            continue
        without_replicas = {spec.name for spec in revision.services if _has_no_replicas(spec)}
        stopped &= without_replicas
        if revision.result == Result.FOUND:
            stopped |= without_replicas - before
        before = without_replicas
    return stopped


def _is_second_writer(spec: ServiceSpec, wanted: Sequence[ServiceSpec], present: Present) -> bool:
    """Whether it would begin to write beside another service. Some may share their data, as a web service and its
    worker do: they do so now, if under another name on its route, or a deployment has run them together."""
    wanted_names = {other.name for other in wanted}
    for data in written_sources_by_path(spec).values():
        writers = _writers_of(data, present.specs.values())
        added = (present.specs[name] for name in writers - wanted_names)
        has_successor = spec.name not in present.specs and any(shares_route(spec, other) for other in added)
        partners = writers if spec.name in writers or has_successor else set()
        for specs in present.deployed:
            if spec.name in (earlier_writers := _writers_of(data, specs)):
                partners = partners | earlier_writers
        if _writers_of(data, wanted) - partners - {spec.name}:
            return True
    return False


def _writers_of(data: str, specs: Iterable[ServiceSpec]) -> set[str]:
    return {
        spec.name for spec in specs if not _has_no_replicas(spec) and data in written_sources_by_path(spec).values()
    }


def _has_no_replicas(spec: ServiceSpec) -> bool:
    return spec.mode.replicated is not None and spec.mode.replicated.replicas == 0


def scaled_since(history: StackHistory, target: RevisionView) -> set[str]:
    """The services whose replica count a user has set: since the last deployment, or since `target` if no deployment
    has changed it afterwards."""
    recent = [*history.revisions[-1:], *[revision for revision in history.revisions if revision.result.is_good][-1:]]
    known = [(spec.name, spec.mode) for revision in recent for spec in revision.services]
    scaled: set[str] = set()
    modes = {spec.name: spec.mode for spec in target.services}
    for revision in history.revisions:
        if revision.number <= target.number or not revision.result.is_good:
            continue
        changed = {spec.name for spec in revision.services if modes.get(spec.name) != spec.mode}
        scaled = scaled | changed if revision.result == Result.FOUND else scaled - changed
        modes = {spec.name: spec.mode for spec in revision.services}
    return scaled | {spec.name for spec in history.present if (spec.name, spec.mode) not in known}


def updated_by_hand(stack: str, history: StackHistory, target: RevisionView, failed: Collection[str] = ()) -> list[str]:
    """Notes for a rollback that goes back further than a manual update, which has no revision of its own yet.
    `failed`: the services that the swarm has rolled back. For them, the advice would restore the failed version."""
    last = history.revisions[-1]
    if not last.result.is_good or last.number == target.number:
        return []
    recorded = {spec.name: _normalize_template(spec) for spec in last.services}
    return [
        f"{spec.name}: was updated by another command after revision {last.number}, and the rollback undoes both. "
        f"To undo only that update, run shoal rollback {stack} {last.number}"
        for spec in history.present
        if spec.name in recorded.keys() - set(failed) and recorded[spec.name] != _normalize_template(spec)
    ]


class Present(msgspec.Struct, frozen=True, kw_only=True):
    """The stack's services now, all by name."""

    specs: Mapping[str, ServiceSpec]
    """As a revision has them: with pinned images, and networks by name."""
    running: Collection[str] = ()
    """Those with a running task."""
    down: Collection[str] = ()
    """Those that have a task that should run, and none that does."""
    completed: Collection[str] = ()
    """Those whose newest task has exited with 0."""
    scaled: Collection[str] = ()
    """Those whose replica count a user has set."""
    changing: Collection[str] = ()
    """Those whose tasks are still being replaced."""
    deployed: Sequence[Sequence[ServiceSpec]] = ()
    """The services of each kept deployment that has succeeded."""


class Revert:
    def __init__(
        self, name: str, specs: Sequence[ServiceSpec], present: Present, new_files: Sequence[File] = ()
    ) -> None:
        """`new_files`: as for `build_stack`."""
        self._name, self._present = name, present
        self.notes: list[str] = []
        self._earlier = earlier = {spec.name: spec for spec in specs}
        self._jobs = {name for name, spec in earlier.items() if self._runs_once(spec)}
        for job in sorted(self._jobs):
            if job not in present.specs or _normalize_template(present.specs[job]) != _normalize_template(earlier[job]):
                self.notes.append(f"{job}: is not rolled back, because that would run it again")
        wanted = [self._adapt_to_present(spec) for spec in specs if spec.name not in self._jobs]
        for index, spec in enumerate(wanted):
            # A service may have had no replicas because another one used its data. Then it cannot keep its count.
            if _has_no_replicas(earlier[spec.name]) and _is_second_writer(spec, wanted, present):
                wanted[index] = replace(spec, mode=earlier[spec.name].mode)
        for spec in wanted:
            now = present.specs.get(spec.name) or _with_same_route(spec, present.specs.values())
            self.notes += _describe_lost_access_control(now, spec)
            if spec.name in present.running and _has_no_replicas(spec) and not _has_no_replicas(now):
                self.notes.append(f"{spec.name}: is stopped, because that revision has no replicas of it")
            if spec.name not in present.specs and _has_no_replicas(spec):
                self.notes.append(f"{spec.name}: returns without replicas, as in that revision")
            elif spec.name not in present.specs and _has_no_replicas(earlier[spec.name]):
                self.notes.append(f"{spec.name}: had no replicas then, and gets those of the service that it replaces")
            if BACKUP in now.labels and BACKUP not in spec.labels:
                self.notes.append(f"{spec.name}: loses its own backups, because that revision lacks {BACKUP}")
        whole = build_stack(name, [*wanted, *(earlier[job] for job in sorted(self._jobs))], specs, new_files)
        whole = replace(whole, is_rollback=True, running=set(present.running))
        differing = [spec.name for spec in wanted if spec != present.specs.get(spec.name)]
        self.stack = select_services(
            whole, [*differing, *(spec.name for spec in wanted if spec.name in present.changing)]
        )
        """Only the services that differ, and those whose tasks do not have their spec yet."""
        # The others do not wait for an update that was under way, which may be slow or fail.
        dependencies = {service.spec.name: service.after for service in select_services(whole, differing).services}
        for service in self.stack.services:
            service.after = dependencies.get(service.spec.name, [])
        for spec in wanted:
            # A rollback does not wait for the other services, because their faults must not block it.
            if spec == present.specs.get(spec.name) and spec.name in present.down:
                self.notes.append(f"{spec.name}: has no running task, and the rollback does not change it")
        self.new_builds = {spec.name: build for spec in wanted if (build := self._new_build(spec)) is not None}
        """By service, the build to which it returns."""
        added = [spec for name, spec in sorted(present.specs.items()) if name not in earlier]
        added = [spec for spec in added if not (is_migration(spec) and spec.name in present.running)]
        self.removed_first = [spec.name for spec in added if self._may_conflict(spec)]
        self.removed_last = [spec.name for spec in added if not self._may_conflict(spec)]
        """The newer version of another service may need them until it is replaced."""

    def _new_build(self, spec: ServiceSpec) -> PinnedImage | None:
        build, now = spec.task_template.pinned_image, self._present.specs.get(spec.name)
        present = now.task_template.pinned_image if now is not None else None
        return None if build is None or (present is not None and present.id == build.id) else build

    def _runs_once(self, spec: ServiceSpec) -> bool:
        """A job, or a service that takes no requests, is not restarted, and has ended."""
        if spec.mode.is_job or SCHEDULE in spec.labels:
            return is_migration(spec)
        policy = spec.task_template.restart_policy
        condition = policy.condition if policy is not None else "any"
        # With the condition `any`, only `Task.has_completed` leaves a complete task without a successor.
        now = self._present.specs.get(spec.name)
        may_end = condition == "on-failure" or (now is not None and now.task_template.restart_policy == policy)
        ended = condition == "none" or (may_end and spec.name in self._present.completed)
        return ended and spec.name not in self._present.running and not _ports_and_routes_of(spec)

    def _may_conflict(self, added: ServiceSpec) -> bool:
        """Whether a service that returns may need its ports or host names. The plan adds those whose data it needs."""
        return any(_ports_and_routes_of(added) & _ports_and_routes_of(service.spec) for service in self.stack.services)

    def _adapt_to_present(self, spec: ServiceSpec) -> ServiceSpec:
        spec, now = self._without_waiting_for_jobs(spec), self._present.specs.get(spec.name)
        if now is None:  # it may have been renamed since
            successor = self._find_successor(spec)
            is_stopped_by_hand = spec.name in self._present.scaled and _has_no_replicas(spec)
            if is_stopped_by_hand and successor is not None and successor.mode.name == spec.mode.name:
                spec = replace(spec, mode=successor.mode)
            heir = _with_same_data(spec, self._present.specs.values())
            return spec if heir is None else with_location_of(spec, heir)
        spec = inherit_origin(spec, now)
        keeps_count = spec.name in self._present.scaled or _COUNTED_BY_THE_SWARM & spec.labels.keys()
        mode = now.mode if keeps_count and now.mode.name == spec.mode.name else spec.mode
        task = replace(spec.task_template, force_update=now.task_template.force_update)
        return with_present_data(replace(spec, mode=mode, task_template=task), now)

    def _find_successor(self, spec: ServiceSpec) -> ServiceSpec | None:
        """For a service that returns: the one that does its work now, and that the rollback removes."""
        added = [other for name, other in self._present.specs.items() if name not in self._earlier]
        added = [other for other in added if not is_periodic_or_job(other) and not _has_no_replicas(other)]
        for other in added:
            if shares_entrance(spec, other):
                return other
        if written_sources_by_path(spec):
            return _with_same_data(spec, added) or _with_same_data(spec, self._present.specs.values())
        # Without data, any other new service may be its successor. To run it is safer than to leave its work undone.
        returning = [other for name, other in self._earlier.items() if name not in self._present.specs]
        return next((other for other in added if _is_unclaimed(other, returning)), None)

    def _without_waiting_for_jobs(self, spec: ServiceSpec) -> ServiceSpec:
        """Tasks would wait forever for a job that has failed or is gone."""
        unfinished = self._jobs - {*self._present.completed}
        entries = dependencies_of(spec)
        remaining = [entry for entry in entries if self._service_in(entry) not in unfinished]
        if remaining == entries:
            return spec
        labels = {key: value for key, value in spec.labels.items() if key != AFTER}
        return replace(spec, labels=labels | ({AFTER: ",".join(remaining)} if remaining else {}))

    def _service_in(self, entry: str) -> str:
        name = entry.partition(":")[0].strip()
        return name if name in self._jobs or name in self._present.specs else f"{self._name}_{name}"


def _with_same_data(spec: ServiceSpec, others: Iterable[ServiceSpec]) -> ServiceSpec | None:
    return next((other for other in others if shares_data(spec, other)), None)


def _is_unclaimed(added: ServiceSpec, returning: Collection[ServiceSpec]) -> bool:
    """Whether it has no data, and is the successor of none of these on a route."""
    return not written_sources_by_path(added) and not any(shares_route(added, spec) for spec in returning)


def _with_same_route(spec: ServiceSpec, present: Collection[ServiceSpec]) -> ServiceSpec:
    """The service that has taken the place of a renamed one; else one without labels."""
    heirs = (other for other in present if next(accesscontrol.find_losses(other.labels, spec.labels), None))
    return next(heirs, ServiceSpec())


def is_migration(spec: ServiceSpec) -> bool:
    """A job that runs when it is deployed."""
    return spec.mode.is_job and SCHEDULE not in spec.labels


def _normalize_template(spec: ServiceSpec) -> object:
    """In the normal form, because the docker CLI sends an unchanged template back in another one."""
    return replace(normal_task(spec.task_template), force_update=0)


def has_same_tasks(one: ServiceSpec, other: ServiceSpec) -> bool:
    """A pin also has the time at which it was made. A label of the containers names the build."""
    unpinned = [
        replace(spec, task_template=replace(without_file_ids(spec.task_template), pinned_image=None))
        for spec in (one, other)
    ]
    return _task_version(unpinned[0]) == _task_version(unpinned[1])


def _task_version(spec: ServiceSpec) -> object:
    """The history keeps the secret variables of the tasks only as labels."""
    return _normalize_template(spec), {
        name: value for name, value in spec.labels.items() if name.startswith(secretenv.PREFIX)
    }


def _ports_and_routes_of(spec: ServiceSpec) -> set[object]:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else []
    return {*(port.published_port for port in ports), *([httplabels.HOST] if httplabels.HOST in spec.labels else [])}


def _describe_lost_access_control(present: ServiceSpec, restored: ServiceSpec) -> list[str]:
    """A lost access rule has its own question. Earlier passwords are no loss for a service that has none now."""
    rules, has_passwords = accesscontrol.lost_protections(present, restored), accesscontrol.password_files(present)
    return [
        (Loss if has_passwords and note not in rules else str)(f"{restored.name}: {note}")
        for note in accesscontrol.describe_rollback_losses(present, restored)
    ]
