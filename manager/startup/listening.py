"""What a new task waits for before it gets traffic, while other tasks of its service serve. Pure.

Without a health check, a task would run from its first moment, and refuse its share of the connections until its
program listens. No setting says whether a program is a server, but the tasks that serve show it. The scheduler stores
the answer in the task, its node applies it (`worker.exec.listening`), and the orchestrator removes it once no other
task serves.
"""

from api.rules.labels import httplabels
from api.types.labels import PORT_CHECK, STACK_LABEL
from api.types.objects import Service, Task, TaskState
from api.types.readiness import ListenWait
from api.types.stacks import StackLock
from manager.spec import updatestatus
from manager.spec.specequal import specs_equal
from manager.startup import exemptions, versions
from manager.startup.serving import is_serving
from manager.store.view import View


def choose_listen_wait(view: View, service: Service, task: Task, now: int) -> ListenWait | None:
    if not versions.is_from_compose(service) or versions.has_runs(service):
        return None
    if service.spec.labels.get(PORT_CHECK) == "false":
        return None
    lock = view.get(StackLock, service.spec.labels.get(STACK_LABEL, ""))
    if lock is not None and lock.is_live(now) and lock.allows_closed_ports:
        return None
    serving = [other for other in view.tasks_of_service(service.id) if is_serving(other)]
    templates = {other.spec_version: other.spec for other in serving}
    same_versions = {version for version, template in templates.items() if specs_equal(template, task.spec)}
    # Tasks of its own version say more. So a version that closes a port on purpose delays only its first replica.
    examples = [other for other in serving if other.spec_version in same_versions] or serving
    # Only what all of them do is expected. A standby may listen only once it is elected.
    if not examples or not all(other.status.listens for other in examples):
        return None
    ports = task.tcp_targets.intersection(*(other.status.open_ports for other in examples))
    # The version to which a service returns may never have had the port, and a rollback must end.
    is_limited = updatestatus.has_turned_back(service, 0) or exemptions.is_exempt(service)
    return ListenWait(ports=sorted(ports), is_limited=is_limited)


def is_held_until_listening(task: Task) -> bool:
    """Whether only this wait keeps the task from running."""
    if task.listen_wait is None or task.status.state is not TaskState.STARTING or not task.wanted:
        return False
    return bool(task.status.port_check) and not httplabels.backend_ports(task.labels)
