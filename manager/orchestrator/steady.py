"""The slots that need no plan, so that a change of one slot does not plan all others again. Pure.

A slot is steady if it has one task that runs the service's present spec on a suitable node, and all its other tasks are
over. That depends on no clock: it holds until a task of the slot, a node, or more than the number of replicas changes.
Stored objects are immutable, so an unchanged task is recognized by its identity.
"""

from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from api.types.objects import Service, Task, TaskState
from api.types.swarm import ServiceMode
from manager.data import homes
from manager.labels import availability
from manager.orchestrator.slots import Context, is_dirty, may_stay_on_node
from manager.spec.specequal import specs_equal
from manager.spec.updatestatus import is_under_way
from manager.updates import canary


class SteadySlots(msgspec.Struct, frozen=True):
    """Valid for as long as no node changes."""

    basis: object = None
    """The parts of the service that the tasks were compared with."""
    running: Mapping[int, Task] = {}
    """The running task of each steady slot, by the slot's number."""


def steady_slots(context: Context, tasks: Sequence[Task], before: SteadySlots) -> SteadySlots:
    """Only the running tasks that are not in `before` are examined."""
    service = context.service
    if not _has_independent_slots(service):
        return SteadySlots()
    # The mode is left out, because scaling does not change whether a task is steady.
    basis = replace(service.spec, mode=ServiceMode()), service.endpoint
    known = before.running if before.basis == basis else {}
    running = {task.slot: task for task in tasks if known.get(task.slot) is task or _is_steady(context, task)}
    # A second task that is wanted, or has not ended, needs a decision for its slot.
    for task in [task for task in tasks if running.get(task.slot) is not task]:
        if task.desired_state <= TaskState.RUNNING or not task.status.state.terminal:
            running.pop(task.slot, None)
    return SteadySlots(basis, running)


def _has_independent_slots(service: Service) -> bool:
    """Updates, canaries, runs, homes and `shoal.min-available` are decided from the tasks of all slots."""
    spec = service.spec
    if spec.mode.replicated is None or service.job is not None or service.schedule is not None:
        return False
    if service.stopped_at or is_under_way(service) or canary.promoted_spec(service) is not None:
        return False
    return not homes.is_tracked(service) and not availability.min_available(spec.labels)


def _is_steady(context: Context, task: Task) -> bool:
    runs = task.status.state is TaskState.RUNNING and task.desired_state is TaskState.RUNNING
    if not runs or task.eviction is not None:
        return False
    service = context.service
    present = specs_equal(task.spec, service.spec.task_template) and not is_dirty(task, service)
    return present and may_stay_on_node(task, context.nodes)
