"""Container stats (`GET /containers/{id}/stats`) in each API version. Pure."""

from collections.abc import Mapping
from typing import Any

from api.types.since import Version

_LATER = ("preread", "num_procs", "storage_stats")
_BLKIO = ("io_service_bytes_recursive", "io_serviced_recursive")


def adapt_to_version(document: Mapping[str, Any], version: Version) -> Mapping[str, Any]:
    """1.24 has fewer fields, and writes out empty ones."""
    if version >= (1, 25):
        return document
    converted = {name: value for name, value in document.items() if name not in _LATER}
    converted["networks"] = document.get("networks", {})
    converted["blkio_stats"] = {name: rows for name in _BLKIO if (rows := document["blkio_stats"][name]) is not None}
    for part in ("cpu_stats", "precpu_stats"):
        converted[part] = document[part] | {"cpu_usage": {"percpu_usage": [], **document[part]["cpu_usage"]}}
    if document["memory_stats"]:
        converted["memory_stats"] = {"failcnt": 0, **document["memory_stats"]}
    return converted
