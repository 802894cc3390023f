"""Limits a deployment, rollback or removal to the plan that a user of the web UI has confirmed. Pure."""

import hashlib
from typing import Final

import msgspec

from api.errors import Conflict

VARIABLE: Final = "SHOAL_CONFIRMED_PLAN"
"""If it is set, a dry run ends with the digest of its plan, and a real run requires the plan with this digest. The
plan of a removal is the sorted list of the stack's services."""
BEGUN_VARIABLE: Final = "SHOAL_BEGUN_FILE"
"""If it is set, the command creates this file when it begins its revision, or to wait for a backup. From then on it has
its own time limits."""


def digest_plan(plan: object) -> str:
    return hashlib.sha256(msgspec.json.encode(plan, order="deterministic")).hexdigest()


def require(confirmed: str, plan: object, stack: str) -> None:
    """Raises Conflict."""
    if confirmed != digest_plan(plan):
        raise Conflict(f"nothing was changed: the plan for {stack} is no longer the one that you confirmed. Try again")
