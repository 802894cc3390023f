"""Reads the cause of a wait. Pure.

A leader of release 0.6.0 stores only the text. This module is the only place that derives a cause from it.
"""

from __future__ import annotations

from api.rules.taskerrors import INSUFFICIENT_RESOURCES, NO_SUITABLE_NODE, WAITING_FOR_MEMBERS, WAITING_FOR_SERVICE
from api.types import waits
from api.types.objects import Task, TaskState, UpdateStatus
from api.types.waits import WaitCause


def cause_of_task(task: Task) -> WaitCause | None:
    if task.status.state is not TaskState.PENDING:
        return None
    return task.status.wait or parse_earlier_text(task.status.err)


def cause_of_update(status: UpdateStatus) -> WaitCause | None:
    return status.wait or parse_earlier_text(status.message)


def has_code(cause: WaitCause | None, code: str) -> bool:
    return cause is not None and cause.code == code


def parse_earlier_text(text: str) -> WaitCause | None:
    awaited = waits.RESOURCES if INSUFFICIENT_RESOURCES in text else ""
    if text.startswith(NO_SUITABLE_NODE):
        return WaitCause(code=waits.NO_NODE, awaited=awaited)
    if text.startswith(INSUFFICIENT_RESOURCES):
        return WaitCause(code=waits.UNFIT_NODE, awaited=awaited)
    if text.startswith(WAITING_FOR_SERVICE):
        return WaitCause(code=waits.SERVICE, awaited=text.removeprefix(WAITING_FOR_SERVICE).partition(",")[0])
    if text.startswith(WAITING_FOR_MEMBERS):
        return WaitCause(code=waits.MEMBERS)
    return None
