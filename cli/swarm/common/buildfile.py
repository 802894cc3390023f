"""The Compose file that a build gets. Pure."""

from typing import Final

lazy import yaml

_SWARM_KEYS: Final = {
    "services": ("deploy", "ports", "secrets", "configs", "credential_spec"),
    "secrets": ("labels", "driver_opts"),
    "configs": ("labels",),
}
"""For each section, the keys of its entries that can have settings for a swarm only. No build reads them."""


def without_swarm_keys(merged: str) -> str:
    """The output of `docker compose config`, without the keys of which Compose 5.6 and later would warn in a build.

    The YAML is edited as nodes. As values, some scalars would change, because PyYAML reads YAML 1.1 and Compose 1.2.
    """
    document = yaml.compose(merged, yaml.SafeLoader)
    assert document is not None, "Compose prints at least the project's name"
    for section, entries in document.value:
        if section.value in _SWARM_KEYS and isinstance(entries, yaml.MappingNode):
            for _, entry in entries.value:
                if isinstance(entry, yaml.MappingNode):
                    entry.value = [pair for pair in entry.value if pair[0].value not in _SWARM_KEYS[section.value]]
    return yaml.serialize(document, Dumper=yaml.SafeDumper, allow_unicode=True)
