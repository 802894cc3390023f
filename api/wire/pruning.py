"""The filters of all prunes: `until` and labels, with or without (`label!`). Pure."""

from collections.abc import Mapping, Sequence

import msgspec

from api.errors import InvalidArgument
from api.wire.filters import matches_labels
from base.clock import parse_moment

NAMES = ("until", "label", "label!")


def parse_cutoff_time(text: str, now_ns: int) -> int:
    """A time, or a duration before now. Raises InvalidArgument."""
    try:
        return parse_moment(text, now_ns)
    except ValueError:
        raise InvalidArgument(f'failed to parse value as time or duration: "{text}"') from None


class Pruning(msgspec.Struct, frozen=True):
    """The selection of a prune."""

    until_ns: int | None = None
    """Only objects made before this time."""
    labels: tuple[str, ...] = ()
    spared: tuple[str, ...] = ()
    """Objects with any of these labels stay."""

    @classmethod
    def parse(cls, filters: Mapping[str, Sequence[str]], now_ns: int, more: Sequence[str] = ()) -> Pruning:
        """`more`: filters read by the caller. Raises InvalidArgument."""
        for name in filters:
            if name not in (*NAMES, *more):
                raise InvalidArgument(f"invalid filter '{name}'")
        until = filters.get("until", ())
        if len(until) > 1:
            raise InvalidArgument("more than one until filter specified")
        until_ns = parse_cutoff_time(until[0], now_ns) if until else None
        return cls(until_ns, tuple(filters.get("label", ())), tuple(filters.get("label!", ())))

    def takes(self, made_ns: int, labels: Mapping[str, str]) -> bool:
        if self.until_ns is not None and made_ns >= self.until_ns:
            return False
        if self.labels and not matches_labels(self.labels, labels):
            return False
        return not any(matches_labels([label], labels) for label in self.spared)
