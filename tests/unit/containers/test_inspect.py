"""What users see of a container's processes: lists, measurements and words. Pure but for /proc."""

import os
from pathlib import Path

import pytest

from api.errors import InvalidArgument
from worker.engine.containers.inspect import stats, status
from worker.engine.containers.inspect.top import from_proc, is_starting, parse_ps


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0.5, "Less than a second"),
        (1, "1 second"),
        (59, "59 seconds"),
        (60, "About a minute"),
        (150, "2 minutes"),
        (3600, "About an hour"),
        (7200, "2 hours"),
        (3 * 86400, "3 days"),
        (21 * 86400, "3 weeks"),
        (100 * 86400, "3 months"),
        (900 * 86400, "2 years"),
    ],
)
def test_durations_are_formatted(seconds: float, text: str) -> None:
    assert status.format_duration(seconds) == text


@pytest.mark.promise("containers.top.b7", "containers.top.b6")
def test_ps_output_is_narrowed_to_the_containers_pids() -> None:
    output = "USER PID %CPU COMMAND\nroot 7 0.0 sleep 10  now\nroot 8 0.0 other\n"
    answer = parse_ps(output, [7])
    assert answer.titles == ["USER", "PID", "%CPU", "COMMAND"]
    assert answer.processes == [["root", "7", "0.0", "sleep 10  now"]]
    with pytest.raises(InvalidArgument, match="PID"):
        parse_ps("A B\n", [7])


@pytest.mark.promise("containers.top.b5")
def test_the_default_columns_come_from_proc() -> None:
    answer = from_proc([os.getpid(), 2**22 - 1])
    assert answer.titles == ["UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"]
    assert [row[1:3] for row in answer.processes] == [[str(os.getpid()), str(os.getppid())]]


def test_cgroups_are_found_for_both_versions(tmp_path: Path) -> None:
    (tmp_path / "memory").mkdir()
    mixed = stats.find_groups("/shoal/x", tmp_path)
    assert (mixed.version, mixed.directory("memory")) == (1, tmp_path / "memory/shoal/x")
    (tmp_path / "cgroup.controllers").touch()
    unified = stats.find_groups("/shoal/x", tmp_path)
    assert (unified.version, unified.directory("memory")) == (2, tmp_path / "shoal/x")


def test_interface_counters_are_parsed() -> None:
    text = "head\nhead\n    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n  eth0: 10 2 3 4 0 0 0 0 50 6 7 8 0 0 0 0\n"
    assert stats.parse_net_dev(text) == {
        "eth0": {
            "rx_bytes": 10,
            "rx_packets": 2,
            "rx_errors": 3,
            "rx_dropped": 4,
            "tx_bytes": 50,
            "tx_packets": 6,
            "tx_errors": 7,
            "tx_dropped": 8,
        }
    }


@pytest.mark.parametrize(
    ("line", "state", "arguments_at", "yet"),
    [
        (b"crun\0--root\0/run\0start\0abc\0", "S", 5, True),
        (b"crun\0--root\0/run\0start\0other\0", "S", 5, False),
        (b"", "R", 0, True),
        (b"", "Z", 0, False),
        (b"", "S", 5, False),
        (b"sleep\0", "S", 5, False),
    ],
)
def test_when_a_process_is_the_users_program(
    tmp_path: Path, line: bytes, state: str, arguments_at: int, yet: bool
) -> None:
    (tmp_path / "7").mkdir()
    (tmp_path / "7/cmdline").write_bytes(line)
    (tmp_path / "7/stat").write_text(f"7 (a) b) {state} {'1 ' * 44}{arguments_at} 1 1\n")
    assert is_starting(7, "abc", tmp_path) is yet
    assert is_starting(8, "abc", tmp_path) is False
