"""Services wait for the jobs that `shoal env set` runs again. Pure."""

from collections.abc import Sequence

from msgspec.structs import replace

from api.types.labels import AFTER, DEPENDS_ON
from api.types.stacks import Result, RevisionView, StackHistory
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.revert import is_migration
from cli.swarm.deploy.plan.specstack import dependencies_of


def with_waits_for_jobs(stack: str, specs: Sequence[ServiceSpec], history: StackHistory) -> list[ServiceSpec]:
    """A rollback removes a failed job from what a service waits for. When the job runs again, so does the wait."""
    jobs = {spec.name for spec in specs if is_migration(spec) and spec not in history.present}
    jobs |= {name.removeprefix(f"{stack}_") for name in jobs}
    result = []
    for spec in specs:
        present = dependencies_of(spec)
        missing = [
            entry
            for entry in _list_declared(spec, history.revisions)
            if entry not in present and entry.partition(":")[0].strip() in jobs
        ]
        result.append(replace(spec, labels=spec.labels | {AFTER: ",".join([*present, *missing])}) if missing else spec)
    return result


def find_awaited_jobs(plan: Plan) -> dict[str, str]:
    """Returns the jobs that new tasks wait for and that the plan does not run, each with a service that waits."""
    planned = {service.spec.name: service.spec for service in plan.stack.services}
    jobs = {name for name, service in plan.current.items() if is_migration(service.spec)} - planned.keys()
    return {
        job: waiting
        for waiting in sorted(plan.replaced - plan.stopped)
        for name in (entry.partition(":")[0].strip() for entry in dependencies_of(planned[waiting]))
        for job in jobs & {name, f"{plan.stack.name}_{name}"}
    }


def _list_declared(spec: ServiceSpec, revisions: Sequence[RevisionView]) -> list[str]:
    """Returns the dependencies in the Compose file. A label that the file itself sets is only in the history."""
    if DEPENDS_ON in spec.labels:
        return spec.labels[DEPENDS_ON].split(",")
    for revision in reversed(revisions):
        is_from_file = not revision.rollback_to and not revision.origin.changed_values
        if is_from_file and revision.result in (Result.SUCCEEDED, Result.SUBMITTED):
            return [entry for other in revision.services if other.name == spec.name for entry in dependencies_of(other)]
    return []
