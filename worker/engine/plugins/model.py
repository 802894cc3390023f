"""The record of an installed plugin."""

from api.types.base import Record
from worker.engine.database.records import Damaged

TABLE = "plugins"


class Overrides(Record, kw_only=True, frozen=True):
    """A user's settings over the plugin's configuration, by the names in the configuration."""

    env: dict[str, str] = {}
    sources: dict[str, str] = {}
    """Of mounts."""
    paths: dict[str, str] = {}
    """Of devices."""
    args: tuple[str, ...] | None = None


class PluginRecord(Record, kw_only=True, frozen=True):
    id: str
    name: str
    """The repository in users' words: `vendor/plugin`."""
    tag: str
    artifact: str
    """Digest of the plugin's configuration: its id in the artifact store."""
    enabled: bool = False
    """The plugin shall run: now, and after every restart of the daemon."""
    overrides: Overrides = Overrides()
    reference: str = ""
    """The plugin's name in its registry; empty if both names are the same."""
    upgraded: bool = False
    """Upgraded since the last run: the next start first removes the old version's files from the root."""

    @property
    def full_name(self) -> str:
        """`vendor/plugin:latest`, also the name of the plugin's drivers."""
        return f"{self.name}:{self.tag}"


def placeholder_record(plugin_id: str, damaged: Damaged) -> PluginRecord:
    """A disabled plugin in place of an unreadable record: listed, with all its files, and removable."""
    fields = {key: value for key, value in damaged.fields.items() if isinstance(value, str)}
    return PluginRecord(
        id=plugin_id,
        name=fields.get("name") or plugin_id,
        tag=fields.get("tag") or "latest",
        artifact=fields.get("artifact", ""),
    )
