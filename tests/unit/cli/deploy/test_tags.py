"""Which services follow their tag, and that the look-up never holds a deployment up."""

import threading
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from api.types.swarm import ContainerSpec, Mount, ServiceSpec, TaskSpec
from cli.swarm.deploy.model import IMAGE
from cli.swarm.deploy.translate import images, tags
from tests.unit.data.stacks import stack_of

OLD, NEW = (f"sha256:{digit * 64}" for digit in "01")


def pinned(name="web", mounts=()):
    template = TaskSpec(container_spec=ContainerSpec(image=f"app:latest@{OLD}", mounts=list(mounts)))
    return ServiceSpec(name=name, labels={IMAGE: "app"}, task_template=template)


def test_a_silent_registry_is_named_and_its_late_response_changes_no_service(monkeypatch):
    monkeypatch.setattr(tags, "RESPONSE_S", 0)
    responds = threading.Event()
    silent = SimpleNamespace(resolve_digest=lambda _: responds.wait() and NEW)
    present = tags.PresentTags(SimpleNamespace(for_thread=lambda: nullcontext(silent)))
    before = set(threading.enumerate())
    try:
        present.ask(["app:latest"])
        (thread,) = set(threading.enumerate()) - before
        assert present.find_digest("app:latest") == ""
        assert present.describe([pinned()]) == [
            "could not check app for another image: the registry did not respond in time"
        ]
    finally:
        responds.set()
    thread.join()
    assert present.find_digest("app:latest") == ""
    assert "deploy with --pull" in present.describe([pinned()])[0]


@pytest.mark.parametrize(
    ("worker", "kept"),
    [
        ({}, set()),
        ({"volumes": [{"type": "volume", "source": "data", "target": "/data", "read_only": True}]}, set()),
        ({"volumes": [{"type": "bind", "source": "/etc/localtime", "target": "/etc/localtime"}]}, set()),
        ({"volumes": [{"type": "volume", "source": "data", "target": "/data"}]}, {"app:latest"}),
        ({"volumes": [{"type": "volume", "source": "nfs", "target": "/data"}]}, {"app:latest"}),
        ({"pull_policy": "missing"}, {"app:latest"}),
        ({"pull_policy": "never"}, {"app:latest"}),
        ({"image": "postgres:17"}, {"postgres:17"}),
    ],
)
def test_one_service_keeps_the_digest_for_all_of_its_tag(worker, kept):
    stack = stack_of({"web": {"image": "app:latest"}, "worker": {"image": "app"} | worker})
    assert tags.find_kept(stack, {}) == kept


def test_the_volume_for_an_images_volume_is_data():
    stack = stack_of({"web": {"image": "app"}})
    name = stack.services[0].spec.name
    assert tags.find_kept(stack, {name: pinned(name, [Mount(type="volume", source="v", target="/v")])}) == {
        "app:latest"
    }


def test_a_new_service_gets_the_digest_that_the_others_keep():
    stack = stack_of({"worker": {"image": "app"}})
    lookups = SimpleNamespace(
        prefetch_local_images=list,
        find_local_image=lambda _: None,
        client=SimpleNamespace(target=SimpleNamespace(is_substitute=False)),
    )
    known = images.find_known_digests(lookups, stack, {"web": SimpleNamespace(spec=pinned())}, {})
    images.pin(lookups, stack.services[0], None, {}, images.Digests(known), pull=False)
    assert stack.services[0].spec.task_template.container_spec.image == f"app@{OLD}"
