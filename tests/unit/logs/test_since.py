"""`docker logs --since` finds its first line without reading the log from the start."""

import json

import pytest

from base.clock import NS, rfc3339nano
from worker.engine.logs import reader
from worker.engine.logs.reader import LogReader

START, PER_FILE = 1_700_000_000, 1000


@pytest.fixture
def log(tmp_path, monkeypatch):
    """Three files, with two lines for each second, and damage in the middle of each file."""
    monkeypatch.setattr(reader, "CHUNK", 1024)
    for position, suffix in enumerate((".2", ".1", "")):
        numbers = range(position * PER_FILE, (position + 1) * PER_FILE)
        entries = ({"log": f"{n}\n", "stream": "stdout", "time": rfc3339nano((START + n // 2) * NS)} for n in numbers)
        lines = [json.dumps(entry) for entry in entries]
        lines.insert(PER_FILE // 2, "\0" * 1500)
        (tmp_path / f"log{suffix}").write_text("\n".join(lines) + "\n")
    return tmp_path / "log"


def read_from(path, second, end=None):
    opened, seconds = LogReader(path, end), []
    opened.to_time((START + second) * NS)
    while lines := opened.read():
        seconds += [line.time_ns // NS - START for line in lines]
    opened.close()
    return seconds


@pytest.mark.parametrize("second", [-5, 0, 1, 249, 250, 251, 499, 500, 501, 1000, 1300, 1499, 2000])
def test_no_line_after_the_since_time_is_skipped(log, second):
    wanted = [n // 2 for n in range(3 * PER_FILE) if n // 2 >= second]
    assert [line_time for line_time in read_from(log, second) if line_time >= second] == wanted


def test_little_of_the_log_before_the_since_time_is_read(log):
    assert sum(line_time < 1100 for line_time in read_from(log, 1100)) < 20


def test_a_reader_with_an_end_stays_in_its_last_file(log):
    older = log.with_name("log.1").stat()
    assert max(read_from(log, 1200, (older.st_ino, older.st_size))) == 999
