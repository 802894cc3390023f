"""What a new task waits for before it gets traffic, while other tasks of its service serve. Pure.

Without a health check, a task would run from its first moment, and refuse its share of the connections until its
program listens. No setting says whether a program is a server, but the tasks that serve show it. The scheduler stores
the answer in the task, its node applies it (`worker.exec.listening`), and the orchestrator removes it once no other
task serves.
"""

from __future__ import annotations

from api.types.labels import PORT_CHECK, STACK_LABEL
from api.types.objects import Service, Task
from api.types.readiness import ListenWait
from api.types.stacks import StackLock
from manager.spec.specequal import specs_equal
from manager.startup import versions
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
    if not any(other.status.listens for other in examples):
        return None
    open_ports = {port for other in examples for port in other.status.open_ports}
    return ListenWait(ports=sorted(open_ports & task.tcp_targets))
