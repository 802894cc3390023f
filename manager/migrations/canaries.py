"""Release 0.1.0 stored no state for `shoal.canary`. Pure."""

from collections.abc import Sequence

from msgspec.structs import replace

from api.types.labelstate import CanaryStatus
from api.types.objects import Service, Task, TaskState
from manager.labels.canary import PROMOTE, count_of
from manager.spec import updatestatus
from manager.spec.specequal import specs_equal
from manager.updates.canary import add_promotion_token, has_template, initial_status


def migrate_service(service: Service, tasks: Sequence[Task]) -> Service:
    """The service with its state, if a leader of 0.1.0 wrote it last. No task has to restart for this state."""
    status = initial_status(service.spec) if service.canary is None else None
    if status is None:
        return service
    previous, update = service.previous_spec, service.update_status
    token = service.spec.labels.get(PROMOTE)
    if previous is None or token != previous.labels.get(PROMOTE):
        earlier = add_promotion_token([], previous) if previous is not None else []
        return replace(service, canary=CanaryStatus(tokens=add_promotion_token(earlier, service.spec)))
    live = sorted((task for task in tasks if task.desired_state <= TaskState.RUNNING), key=lambda t: t.meta.created_at)
    old = [task for task in live if not has_template(task, service)]
    updating = update is not None and update.state == updatestatus.UPDATING
    intact = not specs_equal(previous.task_template, service.spec.task_template)
    if not (old if update is None else updating and (old or intact)):
        return replace(service, canary=status)
    # 0.1.0 overwrote the previous spec with each change during a canary. Then only the old tasks have the template.
    of_previous = [task for task in old if specs_equal(task.spec, previous.task_template)]
    intact = intact and (len(of_previous) > count_of(service.spec) or len(of_previous) == len(old))
    witness = next(iter(of_previous if intact else old), None)
    promoted = previous if intact or witness is None else replace(previous, task_template=witness.spec)
    unpromoted = {task.slot or task.node_id for task in live if has_template(task, service)}
    status = replace(
        status,
        promoted_spec=promoted,
        promoted_version=witness.spec_version if witness is not None else 0,
        count=max(count_of(service.spec), len(unpromoted)),
        after_version=service.spec_version - 1,
        first_token=token,
    )
    return replace(service, canary=status, previous_spec=promoted)
