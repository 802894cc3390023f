"""What a host uses, from the kernel's texts."""

from pathlib import Path

import pytest

from worker.agent import hoststats
from worker.agent.hoststats import HostStats, busy_permille, memory_used, parse_cpu_ticks

STAT = "cpu  100 0 50 800 50 0 0 0 40 0\ncpu0 1 1 1 1 1 1 1 1 0 0\nintr 5 0\n"


def test_cpu_time_is_counted_once_and_iowait_is_idle() -> None:
    assert parse_cpu_ticks(STAT) == (150, 1000)


def test_cpu_usage_in_permille() -> None:
    assert busy_permille((150, 1000), (200, 1200)) == 250
    assert busy_permille((150, 1000), (300, 1140)) == 1000  # time at rest went back
    assert busy_permille((150, 1000), (150, 1000)) == 0


def test_available_memory_does_not_count_as_used() -> None:
    assert memory_used("MemTotal: 100 kB\nMemFree: 10 kB\nMemAvailable: 60 kB\n") == 40 * 1024


def test_each_sample_covers_the_time_since_the_last(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    stat = tmp_path / "stat"
    monkeypatch.setattr(hoststats, "STAT", stat)
    stat.write_text(STAT)
    host = HostStats(tmp_path)
    assert host() is None
    stat.write_text(STAT.replace("cpu  100", "cpu  200"))
    first = host()
    assert first is not None
    assert first.cpu == 1000
    assert 0 < first.disk_bytes < first.disk_size
    assert first.memory_bytes > 0
    assert host() is first  # too soon to say anything else
    stat.write_text(STAT.replace("cpu  100", "cpu  200").replace("800", "1100"))
    second = host()
    assert second is not None
    assert second.cpu == 0


def test_a_disk_that_is_gone_is_no_reason_to_stop(tmp_path: Path) -> None:
    assert hoststats.read_disk_usage(tmp_path / "gone") == (0, 0)
