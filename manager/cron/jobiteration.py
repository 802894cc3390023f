"""When a job starts a new iteration. Pure."""

from api.types.objects import JobStatus, Node, Service
from api.types.swarm import ServiceSpec
from manager.cron import schedule as cron
from manager.store.view import View


def next_iteration(view: View, spec: ServiceSpec, before: Service | None, now: int) -> JobStatus | None:
    """A job's status after its creation or an update, which begin an iteration; None for other services.

    A job with a cron schedule waits for its time, and only a change of `ForceUpdate` begins an iteration.

    A global job is for the nodes present at its begin. So its begin is never earlier than the arrival of any of these
    nodes, whatever the leaders' clocks say.
    """
    if not spec.mode.is_job:
        return None
    if cron.schedule_or_none(spec.labels) is not None and (before is None or not _is_forced_update(spec, before.spec)):
        return (before.job if before is not None else None) or JobStatus()
    started_at = max([now, *(node.meta.created_at for node in view.all(Node))])
    last = before.job if before is not None else None
    return JobStatus(iteration=0 if last is None else last.iteration + 1, started_at=started_at)


def _is_forced_update(spec: ServiceSpec, before: ServiceSpec) -> bool:
    return spec.task_template.force_update != before.task_template.force_update
