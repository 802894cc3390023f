"""What a new revision keeps about the sources of the services that it leaves as they are. Pure."""

from collections.abc import Sequence

from api.types.stacks import StackRevision
from api.types.swarm import IMAGE_ID_LABEL
from manager import operations as ops
from manager.stacks import outcome


def list_builds(
    revision: StackRevision, earlier: Sequence[StackRevision], operation: ops.BeginRevision
) -> dict[str, dict[str, str]]:
    """An image can run for longer than the revision that has built it is kept."""
    known: dict[str, dict[str, str]] = {}
    for stored in earlier:
        known |= stored.builds
    known |= operation.builds
    images = {spec.task_template.container_spec.labels.get(IMAGE_ID_LABEL) for spec in revision.services}
    return outcome.limit_builds({image: arguments for image, arguments in known.items() if image in images})
