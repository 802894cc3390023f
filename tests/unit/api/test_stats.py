"""What older clients see of a container's use."""

from typing import Any

from api.wire.stats import adapt_to_version

CPU: dict[str, Any] = {"cpu_usage": {"total_usage": 5}, "throttling_data": {}}
DOCUMENT: dict[str, Any] = {
    "read": "now",
    "preread": "before",
    "num_procs": 0,
    "storage_stats": {},
    "cpu_stats": CPU,
    "precpu_stats": CPU,
    "memory_stats": {},
    "blkio_stats": {"io_service_bytes_recursive": [1], "io_serviced_recursive": None, "io_time_recursive": []},
}


def test_stats_are_unchanged_from_api_1_25() -> None:
    assert adapt_to_version(DOCUMENT, (1, 25)) is DOCUMENT


def test_stats_at_the_oldest_api_version() -> None:
    old = adapt_to_version(DOCUMENT, (1, 24))
    assert not {"preread", "num_procs", "storage_stats"} & old.keys()
    assert old["blkio_stats"] == {"io_service_bytes_recursive": [1]}
    assert (old["networks"], old["memory_stats"]) == ({}, {})
    assert old["cpu_stats"]["cpu_usage"] == {"percpu_usage": [], "total_usage": 5}
    busy = adapt_to_version({**DOCUMENT, "memory_stats": {"usage": 7}}, (1, 24))
    assert busy["memory_stats"] == {"failcnt": 0, "usage": 7}
