"""Compares a deployment's specs with the stored ones, which other commands may change at any time. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from api.types.swarm import ServiceSpec
from api.wire.specdiff import differences
from cli.swarm.deploy.model import SCHEDULE


def deviations(stored: ServiceSpec, planned: ServiceSpec, before: ServiceSpec | None) -> list[str]:
    """A line for each difference, apart from those that do not undo the deployment. `before`: the spec that the
    deployment has replaced."""
    # A label that another command has added, such as `shoal.promote`, is not the deployment's concern.
    known = planned.labels.keys() | (before.labels.keys() if before is not None else set())
    labels = {name: value for name, value in stored.labels.items() if name in known}
    # The API does not show the pin in a spec. A label of the containers names the build.
    template = replace(stored.task_template, pinned_image=None)
    if SCHEDULE in planned.labels:  # each run changes this counter
        template = replace(template, force_update=planned.task_template.force_update)
    # Users, the autoscaler and schedules may change the count at any time.
    stored = replace(stored, labels=labels, task_template=template, mode=planned.mode)
    planned = replace(planned, task_template=replace(planned.task_template, pinned_image=None))
    return list(differences(planned, stored))


def with_changes_since(spec: ServiceSpec, planned_from: ServiceSpec, stored: ServiceSpec) -> ServiceSpec:
    """`spec` with the scaling and the scheduled runs that have happened since the plan, which may be minutes old."""
    if SCHEDULE in stored.labels:
        # With an older number, the update would start a run.
        runs = stored.task_template.force_update - planned_from.task_template.force_update
        task = spec.task_template
        spec = replace(spec, task_template=replace(task, force_update=task.force_update + runs))
        if spec.mode != planned_from.mode:  # the file's count is that of each run
            return spec
    if stored.mode.replicated is not None and stored.mode != planned_from.mode:
        return replace(spec, mode=stored.mode)
    return spec
