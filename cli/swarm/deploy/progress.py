"""Asks the managers how far the change of a service has come."""

from functools import partial

from api.client.client import Client
from api.errors import NotFound, ShoalError
from api.rules.wording.taskerrors import describe_error
from api.types.progress import Phase, Progress, ProgressRequest
from api.types.servicestatus import ServiceReport
from api.types.swarm_views import Iteration, ServiceView, TaskView
from cli.swarm.common.connection import service_path
from cli.swarm.common.retry import call_with_retries
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.swarm import to_deployed


def read_progress(client: Client, service_id: str, change: ProgressRequest) -> Progress:
    """Raises NotFound for a service that has been removed."""
    return client.post(f"{service_path(service_id)}/progress", Progress, change)


def is_rolled_back(view: ServiceView) -> bool:
    return to_deployed(view).update_state.startswith("rollback")


def job_iteration_of(view: ServiceView) -> Iteration | None:
    return view.job_status.job_iteration if view.job_status else None


def is_stuck(client: Client, view: ServiceView) -> bool:
    """Whether the swarm has given up on the service, so that deploying the same spec should try again."""
    is_paused = to_deployed(view).update_state in ("paused", "rollback_paused")
    unchanged = ProgressRequest(template=view.spec["TaskTemplate"], iteration=job_iteration_of(view))
    phase = read_progress(client, view.id, unchanged).phase
    return phase is Phase.FAILED or (is_paused and phase is not Phase.DONE)


def is_changing_data(client: Client, service: str) -> bool:
    """Whether a task of the service's present version has never been healthy, and is still changing its data."""
    try:
        return bool(call_with_retries(lambda: client.post(f"{service_path(service)}/data-changes", list[str], None)))
    except NotFound:  # another command has removed it
        return False


def is_data_untouched(client: Client, service: str) -> bool:
    """Whether the nodes confirm that nothing in the service's data has changed since its new tasks started."""
    try:
        return call_with_retries(lambda: client.post(f"{service_path(service)}/untouched-data", bool, None))
    except ShoalError:  # also from a manager of release 0.10.0, which lacks the endpoint
        return False


def is_listening(client: Client, service: str) -> bool:
    """Whether the service has tasks that serve, and each has opened a port."""
    return read_report(client, service).listens


def read_report(client: Client, service: str) -> ServiceReport:
    return call_with_retries(lambda: client.get("/swarm/status", list[ServiceReport], service=service))[0]


def read_state(client: Client, service_id: str) -> tuple[ServiceReport, list[TaskView]]:
    read_reports = partial(client.get, "/swarm/status", list[ServiceReport], service=service_id)
    read_tasks = partial(tasks_of, client, service_id)
    with client.read_ahead([read_reports, read_tasks]):
        (report,), tasks = read_reports(), read_tasks()
    return report, tasks


def describe_task_reason(task: TaskView) -> str:
    """Why a task ended or waits, with the manager's hint."""
    if task.status.state == "complete":
        return 'it exited with 0. If the service should run only once, set restart: "no"'
    return ". Hint: ".join(
        filter(None, (describe_error(task.status.err or "") or f"it is {task.status.state}", task.hint or ""))
    )
