"""Which slots have the unpromoted spec while a canary waits. All others follow the promoted spec. Pure."""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from api.types.objects import Task, TaskState
from manager.orchestrator.slots import Context, Slot, may_stay_on_node, takes_each
from manager.updates import canary


class Targets(msgspec.Struct, frozen=True):
    """The spec that each slot of a service shall run."""

    current: Context
    promoted: Context | None = None
    """None unless a canary waits."""
    canaries: frozenset[str] = frozenset()

    def is_held(self, key: str) -> bool:
        """Whether the slot keeps the promoted spec."""
        return self.promoted is not None and key not in self.canaries

    def of(self, key: str) -> Context:
        return self.promoted if self.promoted is not None and self.is_held(key) else self.current


def targets_of(context: Context, slots: Mapping[str, Slot]) -> Targets:
    """A slot that has an unpromoted task stays a canary, so the choice needs no record and never exceeds the count."""
    status = context.service.canary
    if status is None or status.promoted_spec is None:
        return Targets(context)
    promoted = replace(context, service=canary.as_promoted(context.service))
    ranks = {key: rank for key, slot in slots.items() if (rank := _rank_slot(context, promoted, slot)) is not None}
    return Targets(context, promoted, frozenset(sorted(ranks, key=ranks.__getitem__)[: status.count]))


def holds_canary(context: Context, slot: Slot) -> bool:
    service = context.service
    return canary.promoted_spec(service) is not None and any(
        canary.has_template(t, service) for t in _present_tasks(slot)
    )


def _present_tasks(slot: Slot) -> list[Task]:
    """The slot's wanted tasks. A numbered slot that has none is about to get one like its last."""
    return slot.live or list(slot.tasks[-1:] if slot.number else ())


def _rank_slot(context: Context, promoted: Context, slot: Slot) -> tuple[int, int] | None:
    """Lower is better; None for a node that can get no canary."""
    if holds_canary(context, slot):
        return 0, 0
    others = [task.spec_version for task in slot.live if not canary.has_template(task, promoted.service)]
    if others:
        return 1, -max(others)
    if slot.node_id and not takes_each(context.service, context.nodes.get(slot.node_id)):
        return None
    serves = any(task.status.state is TaskState.RUNNING and may_stay_on_node(task, context.nodes) for task in slot.live)
    return (2, 0) if serves else (3, 0)
