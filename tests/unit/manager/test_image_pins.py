"""Which build a service is pinned to, and which nodes keep it."""

from msgspec.structs import replace

from api.server.convert.swarm import service_view, task_view
from api.types.swarm import PinnedImage
from manager.controlapi.validate import service_spec
from manager.images import pins, placement
from tests.unit.manager import make

OLD = PinnedImage(id="sha256:1", name="app", node_id="m1", named_at=1)
NEW = PinnedImage(id="sha256:2", name="app", node_id="m2", named_at=2)


def test_the_newer_build_wins_between_managers() -> None:
    assert pins.choose(OLD, NEW) == pins.choose(NEW, OLD) == NEW
    assert pins.choose(None, OLD) == pins.choose(OLD, None) == OLD
    assert pins.choose(NEW, replace(OLD, node_id="m2")) == replace(OLD, node_id="m2")
    assert pins.choose(NEW, replace(OLD, exact=True)) == replace(OLD, exact=True)


def test_the_same_build_from_another_manager_replaces_no_task() -> None:
    assert pins.choose(OLD, replace(NEW, id=OLD.id)) == OLD


def test_only_a_change_beside_the_tasks_keeps_the_pin() -> None:
    before = pins.with_pin(service_spec(make.service(1).spec), OLD)
    assert pins.leaves_tasks_alone(before, make.service(3).spec)
    assert not pins.leaves_tasks_alone(before, make.service(1).spec)
    assert not pins.leaves_tasks_alone(before, make.service(3, task=replace(make.template(), force_update=1)).spec)
    assert not pins.leaves_tasks_alone(before, make.service(3, task=make.template("")).spec)


def test_clients_see_the_pin_beside_the_spec_and_not_in_it() -> None:
    service = make.service(task=replace(make.template(), pinned_image=OLD))
    for first in (True, False):
        assert "PinnedImage" not in service_view(service, first=first).spec["TaskTemplate"]
        assert "PinnedImage" not in task_view(make.task(service), first=first).spec
    assert "sha256:1" in str(service_view(service).pinned_image)


def test_two_nodes_keep_an_image_also_after_its_builder_is_gone() -> None:
    managers = [make.node(name, role="manager") for name in ("m1", "m2", "m3")]
    workers = [make.node(name) for name in ("w1", "w2")]
    builder, second = placement.choose_keepers(OLD, [*workers, *managers])
    assert (builder, second[0]) == ("m1", "m")
    assert set(placement.choose_keepers(OLD, [*workers, *managers[1:]])) == {"m2", "m3"}
    assert placement.choose_keepers(OLD, [*workers, managers[0]])[1] in ("w1", "w2")


def test_scaling_keeps_the_pin_of_a_service_with_secrets_as_variables() -> None:
    """The docker CLI does not send back the field that the leader derives from the label."""
    sent = replace(make.service(3).spec, labels={"shoal.env.KEY": "key"})
    container = replace(sent.task_template.container_spec, secret_env={"KEY": "key"})
    stored = replace(
        sent, mode=make.service(1).spec.mode, task_template=replace(sent.task_template, container_spec=container)
    )
    assert pins.leaves_tasks_alone(pins.with_pin(service_spec(stored), OLD), sent)


def test_every_build_up_to_the_newest_counts_as_rolled_back() -> None:
    third = PinnedImage(id="sha256:3", name="app", node_id="m3", named_at=3)
    service = replace(make.service(task=replace(make.template(), pinned_image=OLD)), newest_build=third)
    builds = (OLD, NEW, third, replace(NEW, id="sha256:4", named_at=4))
    assert [pins.was_rolled_back_from(service, build) for build in builds] == [False, True, True, False]
