"""Spec differences, progress, colour and log lines."""

import io
import os
import pty
import threading
import tracemalloc

import pytest

from api.errors import InvalidArgument
from api.rules.specs.specdiff import describe_differences
from api.types import lenient
from api.types.logs import LogBatchView, LogLineView
from api.types.swarm import ServiceSpec
from cli import output
from cli.progress import Progress, show_steps
from cli.swarm.common.times import since_of
from cli.swarm.forward import ports_of
from cli.swarm.logs import Joiner
from tests.support.waiting import DEADLINE_S

SPEC = """{"Labels": {"shoal.backup.repository": "rest:https://me:%s@host/", "app.token": "%s"},
"TaskTemplate": {"LogDriver": {"Name": "splunk", "Options": {"splunk-token": "%s"}}, "ContainerSpec": {
    "Image": "app", "Env": ["PASSWORD=%s"], "Args": ["-p%s"], "Command": ["%s"], "Healthcheck": {"Test": ["CMD", "%s"]},
    "Mounts": [{"Target": "/a", "VolumeOptions": {"DriverConfig": {"Options": {"o": "password=%s"}}}}]}}}"""


def spec(text):
    return lenient.decode(text.encode(), ServiceSpec)


def test_a_difference_hides_passwords_unless_asked():
    empty, old, new = spec("{}"), spec(SPEC.replace("%s", "hunter1")), spec(SPEC.replace("%s", "hunter2"))
    for before, after in ((empty, old), (old, new), (new, empty)):
        assert "hunter" not in "".join(describe_differences(before, after))
    assert [line.endswith(": changed") for line in describe_differences(old, new)] == [True] * 8
    assert [line.count("hunter") for line in describe_differences(old, new, show_values=True)] == [2] * 8


def test_a_long_value_is_cut_where_it_differs():
    old, new = (spec(f'{{"Labels": {{"a": "{"x" * 500}{end}"}}}}') for end in "12")
    assert list(describe_differences(old, new)) == [f"    Labels.a: ...{'x' * 20}1 -> ...{'x' * 20}2"]


@pytest.fixture
def terminal(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)
    screen, device = pty.openpty()
    with open(device, "w") as stream:
        yield screen, stream
    os.close(screen)


def test_colour_needs_a_terminal_and_no_no_color(terminal, monkeypatch):
    assert output.apply_style("a", output.RED, terminal[1]) == "\x1b[31ma\x1b[0m"
    assert output.apply_style("a", output.RED, io.StringIO()) == "a"
    monkeypatch.setenv("NO_COLOR", "1")
    assert output.apply_style("a", output.RED, terminal[1]) == "a"


def test_progress_prints_each_change_once_to_a_pipe():
    with Progress(stream := io.StringIO()) as progress:
        for key, line in [("a", "a 0/1"), ("b", "b \x1b0/1"), ("a", "a 0/1"), ("a", "a 1/1")]:
            progress.show(line, key)
    assert stream.getvalue() == "a 0/1\nb  0/1\na 1/1\n"


def test_progress_is_redrawn_on_a_terminal(terminal):
    screen, stream = terminal

    def read_until(end):
        seen = b""
        while not seen.endswith(end):
            seen += os.read(screen, 1)
        return seen

    with Progress(stream) as progress:
        progress.show("a 0/1")
        assert b" a 0/1 (" in read_until(b" s)\r\n")
        progress.show("a 1/1")
    read_until(b"\x1b[1A\r\x1b[Ja 1/1\r\n")


def test_a_printed_line_stays_above_the_redrawn_ones(terminal):
    screen, stream = terminal
    with Progress(stream) as progress:
        progress.print("a | migrated")
        progress.show("a 1/1")
    assert b"a | migrated\r\n" in os.read(screen, 4096).partition(b"a 1/1")[0]


def test_each_step_of_a_long_request_is_printed_once(monkeypatch, capsys):
    monkeypatch.setattr("cli.progress.STEP_S", 0.001)
    steps, has_read_all = ["", "fetching", "fetching", "compiling"], threading.Event()

    def read_step():
        if not steps:
            has_read_all.set()
        return steps.pop(0) if steps else ""

    with show_steps(read_step):
        assert has_read_all.wait(DEADLINE_S)
    assert capsys.readouterr().err == "fetching\ncompiling\n"


def test_the_end_of_a_long_hint_is_visible_while_the_command_waits(terminal):
    screen, stream = terminal
    with Progress(stream) as progress:
        progress.show("wait " * 20 + "and run shoal rollback", "hint", done=True)
        progress.show("a 0/1")
        seen = b""
        while not seen.endswith(b" s)\r\n"):
            seen += os.read(screen, 1)
    assert b"and run shoal rollback" in seen


def test_parts_of_a_log_line_are_joined_by_task_and_stream():
    joiner = Joiner()

    def lines(task, data, stderr=False):
        batch = LogBatchView(service_id="s", task_id=task, lines=[LogLineView(time=1, data=data, stderr=stderr)])
        return [line.data for line in joiner.lines(batch, task)]

    assert [lines("a", b"lo"), lines("b", b"x\n"), lines("a", b"e", True), lines("a", b"ng\r\n")] == [
        [],
        [b"x"],
        [],
        [b"long"],
    ]
    assert [line.data for line in joiner.rest()] == [b"e"]


def test_the_parts_of_a_long_log_line_are_not_copied_until_its_end():
    joiner, part = Joiner(), LogLineView(time=1, data=bytes(16_384), stderr=False)
    batch = LogBatchView(service_id="s", task_id="a", lines=[part] * 200)
    tracemalloc.start()
    try:
        assert joiner.lines(batch, "a") == []
        assert tracemalloc.get_traced_memory()[1] < 10 * len(part.data)
    finally:
        tracemalloc.stop()
    assert [len(line.data) for line in joiner.rest()] == [200 * len(part.data)]


def test_since_takes_durations_and_times():
    day = 86400 * 10**9
    texts = (None, "2d", "24h", "1970-01-02T01:00:00+01:00", "9999d")
    assert [since_of(text, 10 * day) for text in texts] == [0, 8 * day, 9 * day, day, 0]
    with pytest.raises(InvalidArgument, match="yesterday"):
        since_of("yesterday", 0)


@pytest.mark.parametrize("text", ["", "0", "80:", "1:2:3", "65536", "http"])
def test_a_bad_port_is_refused(text):
    with pytest.raises(InvalidArgument):
        ports_of(text)


def test_a_changed_mount_is_shown_by_its_path():
    text = '{"TaskTemplate": {"ContainerSpec": {"Mounts": [{"Source": "old", "Target": "/data"}]}}}'
    old, new = spec(text), spec(text.replace("old", "new"))
    assert list(describe_differences(old, new)) == ["    /data: old -> new"]
