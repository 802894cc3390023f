"""The filters of `docker volume ls`. Pure."""

from collections.abc import Callable, Mapping, Sequence

from api.wire.filters import boolean_filter, matches_labels, matches_text, unknown_filter_error
from worker.engine.volumes.model import VolumeRecord

FILTERS = ("name", "dangling", "driver", "label")


def make_matcher(filters: Mapping[str, Sequence[str]]) -> Callable[[VolumeRecord], bool]:
    """A predicate for the filters of `GET /volumes`. Raises InvalidArgument for an impossible name or value."""
    for key in filters:
        if key not in FILTERS:
            raise unknown_filter_error(key)
    dangling = boolean_filter(filters, "dangling")

    def passes(record: VolumeRecord) -> bool:
        tests = (
            matches_text(filters["name"], record.name) if filters.get("name") else True,
            any(value in record.driver for value in filters["driver"]) if filters.get("driver") else True,
            matches_labels(filters.get("label", ()), record.all_labels),
            dangling in (None, not record.holders and not record.has_service_data),
        )
        return all(tests)

    return passes
