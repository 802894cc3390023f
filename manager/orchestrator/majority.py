"""One budget for all planned stops of a replicated service's members. Pure.

Updates, drains and constraints each plan a slot without regard to the others. Their plans all pass through here, so no
combination of them stops a member that the majority needs. Such a stop waits without a time limit.
"""

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from api.rules.wording.taskerrors import WAITING_FOR_MEMBERS
from api.rules.wording.waits import has_code
from api.types import waits
from api.types.objects import Eviction, Task, TaskState, UpdateStatus
from api.types.waits import WaitCause
from base.clock import NS
from manager.labels.definitions import is_replicated
from manager.orchestrator.slots import Context, Slot, SlotPlan, eviction_cause
from manager.replication import members
from manager.spec import updatestatus

POLL_NS: Final = 2 * NS
"""A deployment can lift the budget without changing the service, and nothing announces that."""


class MemberBudget:
    """For one plan of a service. It changes nothing for a service without the label."""

    def __init__(self, context: Context, slots: Mapping[str, Slot]) -> None:
        self._context = context
        self._serving: dict[int, Task] = {}
        self._minimum = 0
        self._holds_update = False
        if is_replicated(context.service.spec.labels) and not context.ignores_majority:
            tasks = [task for slot in slots.values() for task in slot.tasks]
            self._serving = members.find_serving(tasks, context.nodes)
            self._minimum = members.min_serving(context.service.spec)

    def admit(self, slot: Slot, plan: SlotPlan) -> SlotPlan:
        """Returns the plan, or one that keeps the slot's serving task."""
        task = self._serving.get(slot.number)
        if task is None or not any(put.id == task.id and put.desired_state > TaskState.RUNNING for put in plan.puts):
            return plan
        others = [other for other in self._serving.values() if other is not task]
        remaining = sum(members.keeps_serving(other, self._context.nodes, self._context.now) for other in others)
        if remaining >= self._minimum or (not others and self._is_first_member(slot)):
            del self._serving[slot.number]
            return plan
        held = SlotPlan(wake_at=self._context.now + POLL_NS)
        cause = eviction_cause(task, self._context.nodes)
        if cause is None:
            self._holds_update = True
            return held
        since = task.eviction.since if task.eviction is not None else self._context.now
        eviction = Eviction(cause=cause, since=since, reason=self._reason)
        if eviction != task.eviction:
            held.puts.append(replace(task, eviction=eviction))
        return held

    def _is_first_member(self, slot: Slot) -> bool:
        """Whether no other member has started yet. They may be waiting for this one's update (`replication.seeds`)."""
        return not any(other.home for number, other in self._context.service.slots.items() if number != slot.number)

    def status_with_wait_reason(self, status: UpdateStatus | None) -> UpdateStatus | None:
        """Returns the update's status after all slots have been admitted. No pending task could show the reason."""
        if status is None or status.state not in updatestatus.UNDER_WAY:
            return status
        if self._holds_update:
            return replace(status, message=f"{WAITING_FOR_MEMBERS}: {self._reason}", wait=WaitCause(code=waits.MEMBERS))
        if has_code(status.wait, waits.MEMBERS):
            return updatestatus.without_wait(status)
        return status

    @property
    def _reason(self) -> str:
        reason = f"fewer than {self._minimum} members would serve after a further stop"
        for number, task in self._serving.items():
            if task.id in members.list_reserved_tasks(self._context.nodes[task.node_id]):
                return f"{reason}: shoal node reboot is about to stop member {number}"
        return reason
