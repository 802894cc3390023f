"""Shared by the tests of log drivers."""

from base.clock import rfc3339nano
from worker.engine.logs.drivers.info import ContainerInfo
from worker.engine.logs.entries import LogLine

ABOUT = ContainerInfo(
    id="0123456789abcdef" * 4,
    name="web",
    image="busybox",
    image_id="sha256:4003b238407484f88235ae9d09c24cb0fe675481b85dd2e3c4abed052f595784",
    command=["sh", "-c", "true"],
    created="2026-11-23T17:43:18.136044825Z",
    hostname="m1",
    pid=3,
    tag="0123456789ab",
    extra={"x": "1", "my.label": "a\nb"},
    labels={"tier": "db"},
)
AT_NS = 1_795_455_798_695_123_456


def entry(text: str, stream: str = "stdout") -> LogLine:
    return LogLine(log=text, stream=stream, time=rfc3339nano(AT_NS))
