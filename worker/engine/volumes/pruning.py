"""The selection of `POST /volumes/prune`. Pure."""

from collections.abc import Mapping, Sequence

import msgspec

from api.errors import InvalidArgument
from api.types.volume import ANONYMOUS
from api.types.volumeidentity import OLD_COPY_LABEL
from api.wire.booleans import parse_bool
from api.wire.pruning import Pruning
from worker.engine.volumes.model import VolumeRecord

FILTERS = ("label", "label!", "all")


class VolumePruning(msgspec.Struct, frozen=True):
    named: bool
    """Also take volumes with a name from a user."""
    labels: Pruning

    @classmethod
    def parse(cls, filters: Mapping[str, Sequence[str]]) -> VolumePruning:
        """Raises InvalidArgument."""
        for name in filters:
            if name not in FILTERS:  # `until` is no such filter: a volume's age says nothing of its use
                raise InvalidArgument(f"invalid filter '{name}'")
        every = filters.get("all", ())
        if len(every) > 1:
            raise InvalidArgument(f"invalid filter 'all=[{' '.join(every)}]': only one value is expected")
        return cls(
            any(parse_bool("invalid filter 'all'", text) for text in every), Pruning.parse(filters, 0, more=FILTERS)
        )

    def may_remove(self, record: VolumeRecord) -> bool:
        """Whether the volume may be removed, if unused."""
        labels = record.all_labels
        if record.has_service_data or OLD_COPY_LABEL in labels:
            return False  # the data of a service, or a copy that may be its last one
        return (
            is_plain_directory(record)
            and (self.named or ANONYMOUS in labels)
            and self.labels.takes(record.created_ns, labels)
        )


def is_plain_directory(record: VolumeRecord) -> bool:
    """Whether all data is in a directory of this engine, not with a plugin or in a mount from options."""
    return record.local and not record.options
