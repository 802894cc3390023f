"""The filters of `docker plugin ls`. Pure."""

from collections.abc import Callable, Mapping, Sequence

from api.errors import InvalidArgument
from worker.engine.plugins.config import PluginConfig
from worker.engine.plugins.model import PluginRecord

_ENABLED = {"true": True, "1": True, "false": False, "0": False}


def make_matcher(filters: Mapping[str, Sequence[str]]) -> Callable[[PluginRecord, PluginConfig], bool]:
    """A predicate for the filters of `GET /plugins`. Raises InvalidArgument for an impossible name or value."""
    for key in filters:
        if key not in ("capability", "enabled"):
            raise InvalidArgument(f"invalid filter '{key}'")
    for value in filters.get("enabled", ()):
        if value not in _ENABLED:
            raise InvalidArgument(f"invalid filter 'enabled=[{value}]'")
    enabled = {_ENABLED[value] for value in filters.get("enabled", ())}
    wanted = set(filters.get("capability", ()))

    def passes(record: PluginRecord, config: PluginConfig) -> bool:
        has = {_capability_of(interface) for interface in config.interface.types}
        return (not enabled or record.enabled in enabled) and (not wanted or bool(wanted & has))

    return passes


def _capability_of(interface: str) -> str:
    """`volumedriver` of `docker.volumedriver/1.0`."""
    return interface.partition("/")[0].partition(".")[2]
