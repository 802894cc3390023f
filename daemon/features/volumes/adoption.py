"""Which volumes of a node `shoal volume adopt` makes the data of a service. Pure."""

from collections.abc import Sequence

from api.errors import InvalidArgument, NotFound
from api.types.volumeidentity import OLD_COPY_LABEL
from api.types.volumepeers import VolumeInfo


def choose_replacements(
    wanted: Sequence[str], copies: Sequence[str], present: Sequence[VolumeInfo], node: str
) -> dict[str, str]:
    """By the name of a service's volume, the copy that takes its place. Each other one must be on the node already."""
    if not wanted:
        raise InvalidArgument("the service has no named local volume")
    originals = {volume.name: volume.labels.get(OLD_COPY_LABEL) or volume.name.rpartition(".")[0] for volume in present}
    replacements: dict[str, str] = {}
    for text in copies:
        name, _, copy = text.rpartition("=")
        if copy not in originals:
            raise NotFound(f"node {node} has no volume {copy}")
        name = name or (copy if copy in wanted else wanted[0] if len(wanted) == 1 else originals[copy])
        if (
            name not in wanted
            or name in replacements
            or copy in replacements.values()
            or (copy in wanted and copy != name)
        ):
            raise InvalidArgument(
                f"use --copy VOLUME=COPY with a copy of its own for each volume; the service has {', '.join(wanted)}"
            )
        replacements[name] = copy
    for name in wanted:
        if name not in replacements and name not in originals:
            others = sorted(copy for copy, original in originals.items() if original == name)
            hint = f"Choose one of {', '.join(others)} with --copy" if others else "To start it empty, create it there"
            raise NotFound(f"node {node} has no volume {name}. {hint}")
    return {name: copy for name, copy in replacements.items() if name != copy}
