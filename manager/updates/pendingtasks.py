"""A task that has no node yet follows its service as it is now. Pure."""

from msgspec.structs import replace

from api.rules.labels import httplabels, runoptions
from api.types.objects import Service, Task
from manager.data import homes
from manager.spec.logins import earlier_login_for, login_for
from manager.updates import canary


def sync_with_service(task: Task, service: Service) -> Task:
    """The task with the service's current labels, login and home node.

    It gets the current template too, once the orchestrator has started the update: its turn in a rolling update may be
    far off. A task whose networks or ports would change has to be replaced, which is the orchestrator's work.
    """
    if httplabels.replaces_task(task.labels, service.spec):
        return task
    if canary.promoted_spec(service) is not None:
        if not canary.has_template(task, service):
            service = canary.as_promoted(service)
    elif service.update_status is not None and not canary.has_template(task, service):
        template = service.spec.task_template
        if task.spec.networks == template.networks and set(task.host_ports) == set(service.spec.host_ports):
            task = replace(task, spec=template, spec_version=service.spec_version)
    labels = service.spec.labels
    # Container options give privileges, which are meant for the present template's program.
    if runoptions.options_in(task.labels) != runoptions.options_in(labels) and not canary.has_template(task, service):
        labels = {name: value for name, value in labels.items() if not name.startswith(runoptions.PREFIX)}
        labels |= {name: value for name, value in task.labels.items() if name.startswith(runoptions.PREFIX)}
    home = task.home if task.must_return and service.returns_since else homes.home_of(service, task.slot, task.home)
    login, earlier = login_for(service, task.spec), earlier_login_for(service, task.spec)
    if (task.labels, task.registry_auth, task.earlier_auth, task.home) == (labels, login, earlier, home):
        return task
    return replace(task, labels=labels, registry_auth=login, earlier_auth=earlier, home=home)
