"""What a task or an update waits for. Decisions use this, and never the text beside it."""

from __future__ import annotations

from typing import Final

from api.types.base import Spec

NO_NODE: Final = "no-node"
"""The scheduler has found no node for a task."""
UNFIT_NODE: Final = "unfit-node"
"""A task that belongs to one node, as that of a global service does, cannot run there."""
SERVICE: Final = "service"
"""A service of the label `shoal.after` is not ready."""
MEMBERS: Final = "members"
"""Too few members of a replicated service would serve after a further stop."""

RESOURCES: Final = "resources"


class WaitCause(Spec, frozen=True, kw_only=True):
    code: str
    """One of the four above. It is no enum, because a release cannot decode the values that a later one adds."""
    awaited: str = ""
    """The name of the service, or `RESOURCES` if a node lacks those that the task reserves."""
