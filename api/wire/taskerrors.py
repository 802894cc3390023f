"""Texts in a task's `Status.Err` that are part of Docker's API: clients have no other field to go by. Pure."""

from __future__ import annotations

from typing import Final

NO_SUITABLE_NODE: Final = "no suitable node"


def non_zero_exit(code: int | None) -> str:
    return f"task: non-zero exit ({code})"
