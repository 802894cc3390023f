"""Compares a deployment's specs with the stored ones, which other commands may change at any time. Pure."""

from typing import Final

from msgspec.structs import replace

from api.rules.labels import httplabels
from api.rules.specs.specdiff import describe_differences
from api.rules.stacks import rollbacks
from api.types.labels import SCHEDULE
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.swarm import Deployed

_CRONJOB: Final = "swarm.cronjob.schedule"


def describe_deviations(stored: ServiceSpec, planned: ServiceSpec, before: ServiceSpec | None) -> list[str]:
    """A line for each difference, apart from those that do not undo the deployment. `before`: the spec that the
    deployment has replaced."""
    # A label that another command has added, such as `shoal.promote`, is not the deployment's concern.
    known = planned.labels.keys() | (before.labels.keys() if before is not None else set())
    labels = {name: value for name, value in stored.labels.items() if name in known}
    # The API does not show the pin in a spec. A label of the containers names the build.
    template = replace(stored.task_template, pinned_image=None)
    if _has_schedule(planned):  # each run changes this counter
        template = replace(template, force_update=planned.task_template.force_update)
    # Users, the autoscaler and schedules may change the count at any time.
    stored = replace(stored, labels=labels, task_template=template, mode=planned.mode)
    planned = replace(planned, task_template=replace(planned.task_template, pinned_image=None))
    return list(describe_differences(planned, stored))


def changes_by_others(stored: Deployed, planned_from: Deployed | None, submitted: ServiceSpec | None) -> list[str]:
    """A line for each change that another command has made since the plan, and that an update would overwrite.

    `planned_from`: None for a service that the deployment creates. `submitted`: the deployment's own spec, as the
    managers store it. A request without a response may have stored it.
    """
    known = [planned_from.spec] if planned_from is not None else []
    if submitted is not None:
        known.append(submitted)
    if stored.was_rolled_back_by_swarm and planned_from is not None and planned_from.previous_spec is not None:
        known += _list_rollback_results(planned_from.previous_spec, planned_from.spec, stored.spec)
    if stored.was_rolled_back_by_swarm and planned_from is not None and submitted is not None:
        known += _list_rollback_results(planned_from.spec, submitted, stored.spec)
    # The other command has started from the spec that is closest to the stored one.
    return min((_describe_changes(spec, stored.spec) for spec in known), key=len, default=[])


def _list_rollback_results(earlier: ServiceSpec, failed: ServiceSpec, stored: ServiceSpec) -> list[ServiceSpec]:
    """What the managers may have restored."""
    # Only the managers know which of the names that the update has given up were taken since.
    taken = httplabels.hosts_of(earlier) - httplabels.hosts_of(failed) - httplabels.hosts_of(stored)
    restored = rollbacks.with_safeguards(rollbacks.without_hosts(earlier, taken, failed), failed)
    return [earlier, restored]


def _describe_changes(known: ServiceSpec, stored: ServiceSpec) -> list[str]:
    """Without those that `with_changes_since` keeps."""
    template = replace(stored.task_template, pinned_image=known.task_template.pinned_image)
    if _has_schedule(stored):
        template = replace(template, force_update=known.task_template.force_update)
    mode = known.mode if stored.mode.replicated is not None else stored.mode
    return list(describe_differences(known, replace(stored, task_template=template, mode=mode)))


def _has_schedule(spec: ServiceSpec) -> bool:
    return SCHEDULE in spec.labels or _CRONJOB in spec.labels


def with_changes_since(spec: ServiceSpec, planned_from: ServiceSpec, stored: ServiceSpec) -> ServiceSpec:
    """`spec` with the scaling and the scheduled runs that have happened since the plan, which may be minutes old."""
    if _has_schedule(stored):
        # With an older number, the update would start a run.
        runs = stored.task_template.force_update - planned_from.task_template.force_update
        task = spec.task_template
        spec = replace(spec, task_template=replace(task, force_update=task.force_update + runs))
        if spec.mode != planned_from.mode:  # the file's count is that of each run
            return spec
    if stored.mode.replicated is not None and stored.mode != planned_from.mode:
        return replace(spec, mode=stored.mode)
    return spec
