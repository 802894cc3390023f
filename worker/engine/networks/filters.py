"""The filters of `docker network ls`. Pure."""

from collections.abc import Callable, Mapping, Sequence

from api.errors import InvalidArgument
from api.types.network import Network
from api.wire.filters import matches_labels, matches_text, unknown_filter_error
from worker.engine.networks.model import NetworkRecord

FILTERS = ("driver", "id", "label", "name", "type", "scope", "dangling")


def make_matcher(
    filters: Mapping[str, Sequence[str]], in_use: Callable[[NetworkRecord], bool]
) -> Callable[[NetworkRecord], bool]:
    """A predicate for the filters of `GET /networks`. Raises InvalidArgument for an unknown filter or value."""
    for key in filters:
        if key not in FILTERS:
            raise unknown_filter_error(key)
    if len(filters.get("dangling", ())) > 1:
        raise InvalidArgument('got more than one value for filter key "dangling"')
    for value in filters.get("dangling", ()):
        if value not in ("true", "1", "false", "0"):
            raise InvalidArgument(
                'invalid value for filter \'dangling\', must be "true" (or "1"), or "false" (or "0")',
                legacy_message=f"invalid filter 'dangling=[{value}]'",
            )
    for value in filters.get("type", ()):
        if value not in ("custom", "builtin"):
            raise InvalidArgument(f"invalid filter: 'type'='{value}'")

    def passes(record: NetworkRecord) -> bool:
        checks: dict[str, Callable[[str], bool]] = {
            "driver": lambda value: value == record.driver,
            "id": lambda value: matches_text([value], record.id),
            "name": lambda value: matches_text([value], record.name),
            "scope": lambda value: value == record.scope,
            "type": lambda value: (value == "builtin") == record.predefined,
            "dangling": lambda value: (value in ("true", "1")) == (not record.predefined and not in_use(record)),
        }
        alternatives = all(any(map(check, filters[key])) for key, check in checks.items() if filters.get(key))
        return alternatives and matches_labels(filters.get("label", ()), record.labels)

    return passes


def make_view_matcher(filters: Mapping[str, Sequence[str]]) -> Callable[[Network], bool]:
    """The same filters for the API's view of a network. A network is in use if containers of this host are on it.
    Raises InvalidArgument.
    """

    def passes(network: Network) -> bool:
        record = NetworkRecord(id=network.id, name=network.name, driver=network.driver, labels=network.labels)
        return make_matcher(filters, lambda _: bool(network.containers))(record)

    make_matcher(filters, lambda _: False)
    return passes
