"""A deployment prints each line of a job once, and only so many."""

import contextlib
from types import SimpleNamespace

import pytest

from api.errors import Unavailable
from api.types.progress import Phase
from api.types.swarm import ReplicatedJob, ServiceMode, ServiceSpec
from cli.swarm.deploy.apply import joboutput
from cli.swarm.deploy.apply.joboutput import LINES_MAX, WIDTH_MAX, JobOutput
from cli.swarm.deploy.masking import select_private
from cli.swarm.deploy.plan.plan import Plan

PRIVATE = select_private(
    [
        ("MAIL", "s3cret.(key"),
        ("", b"s3cret.(key-and-more\n"),
        ("", b"first line of a key\r\nsecond line of a key"),
        ("DB_PASSWORD", "qwerty"),
        ("HOOK", "https://chat.example.com/T01/xKq7Lm"),
        ("API_KEY", "shop"),
        ("UNSET", None),
        *(("SETTING", value) for value in ("production", "postgres:5432", "https://shop.example.com", "Europe/Berlin")),
    ]
)
SETTINGS = "production cannot reach postgres:5432 for https://shop.example.com in Europe/Berlin"


class Swarm:
    """A job with an old task and a new one."""

    def __init__(self):
        self.log, self.now, self.is_down = "", 0, False
        self.output = JobOutput(self)

    def timeout(self, seconds):
        return contextlib.nullcontext()

    def request(self, method, path, *, tail, **query):
        assert path == "/tasks/new/logs"
        if self.is_down:
            raise Unavailable("the node is down")
        return "".join(self.log.splitlines(keepends=True)[-tail:]).encode()

    def list_tasks(self, client, service):
        status = SimpleNamespace(container_status=object())
        spec = {"ContainerSpec": {"TTY": True, "Env": ["SESSION=k8Qz=31x", "DEBUG", "MODE=production"]}}
        return [SimpleNamespace(id=name, status=status, spec=spec) for name in ("old", "new")]

    def write(self, text, phase=Phase.WORKING, *, sent=True, has_read_file=True):
        self.log += text
        self.now += 5
        spec = ServiceSpec(mode=ServiceMode(replicated_job=ReplicatedJob()))
        watch = SimpleNamespace(
            id="j", sent=sent, is_awaited=True, planned=spec, change=SimpleNamespace(old_tasks=["old"])
        )
        seen = SimpleNamespace(progress=SimpleNamespace(phase=phase))
        plan = Plan(stack=None, current={}, private_values=frozenset(PRIVATE), has_read_file=has_read_file)
        rollout = SimpleNamespace(seen={"migrate": seen}, watches={"migrate": watch}, plan=plan)
        return [line for _, line in self.output.read(rollout, self.now, is_last=False)]


@pytest.fixture
def swarm(monkeypatch):
    swarm = Swarm()
    monkeypatch.setattr(joboutput, "tasks_of", swarm.list_tasks)
    return swarm


def test_each_line_is_printed_once_when_it_is_complete(swarm):
    assert swarm.write("one\r\n\x1b[31mtw") == ["| one"]
    swarm.is_down = True
    assert swarm.write("o\n") == []
    swarm.is_down = False
    assert swarm.write("three", Phase.DONE) == ["| two", "| three"]
    assert swarm.write("", Phase.DONE) == []


def test_long_output_ends_with_the_command_for_the_rest(swarm):
    *lines, last = swarm.write(("x" * 1000 + "\n") * (LINES_MAX + 1))
    assert lines == [f"| {'x' * WIDTH_MAX}..."] * LINES_MAX
    assert last.endswith("logs migrate has all of it")
    assert swarm.write("more\n", Phase.DONE) == []


def test_without_the_file_any_variable_of_the_task_may_be_private(swarm):
    line = "bad session k8Qz=31x in production"
    assert swarm.write(f"{line}\n", has_read_file=False) == ["| bad session <hidden> in production"]
    assert swarm.write(f"{line}\n") == [f"| {line}"]


def test_a_job_that_does_not_run_again_prints_nothing(swarm):
    assert swarm.write("one\n", Phase.DONE, sent=False) == []


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("login with s3cret.(key, or s3cret.(key-and-more", "login with <hidden>, or <hidden>"),
        ("second line of a key", "<hidden>"),
        ("cannot reach postgres://app:pw@db/shop", "cannot reach postgres://<hidden>@db/shop"),
        ("x" * (WIDTH_MAX - 8) + "s3cret.(key", "x" * (WIDTH_MAX - 8) + "<hidden>"),
        ("migrated 3 tables of shop", "migrated 3 tables of shop"),
        ("qwerty, and https://chat.example.com/T01/xKq7Lm", "<hidden>, and <hidden>"),
        ("GET /?k=s3cret.%28key", "GET /?k=<hidden>"),
        (SETTINGS, SETTINGS),
    ],
    ids=["values", "a line", "a login", "a long line", "a short value", "by name or form", "encoded", "settings"],
)
def test_private_values_are_hidden(swarm, line, shown):
    assert swarm.write(f"{line}\n") == [f"| {shown}"]
