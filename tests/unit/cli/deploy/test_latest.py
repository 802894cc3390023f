"""The look-up of `latest` never holds a deployment up."""

import threading
from contextlib import nullcontext
from types import SimpleNamespace

from api.types.swarm import ContainerSpec, ServiceSpec, TaskSpec
from cli.swarm.deploy.checks import latest
from cli.swarm.deploy.model import IMAGE


def test_a_registry_that_does_not_respond_is_named(monkeypatch):
    monkeypatch.setattr(latest, "RESPONSE_S", 0)
    responds = threading.Event()
    silent = SimpleNamespace(resolve_digest=lambda _: responds.wait() and "sha256:new")
    template = TaskSpec(container_spec=ContainerSpec(image="app:latest@sha256:old"))
    spec = ServiceSpec(name="web", labels={IMAGE: "app"}, task_template=template)
    try:
        (line,) = latest.LatestImages(SimpleNamespace(for_thread=lambda: nullcontext(silent)), [spec]).describe()
        assert line.startswith("could not check app")
    finally:
        responds.set()
