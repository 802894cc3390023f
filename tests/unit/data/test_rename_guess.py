"""The guess of a rename, if it is ambiguous, or if a manager has pinned the image."""

import pytest
from msgspec.structs import replace

from api.types.swarm import PinnedImage
from tests.unit.data.stacks import Swarm, at, copy, specs_of, stack_of, texts

COPIES = [copy("data", "w1"), copy("cache", "w1")]


def with_two_services():
    swarm = Swarm()
    swarm.deploy({"db": at("data"), "c2": at("cache")})
    return swarm


@pytest.mark.parametrize("target", ["/data", "/new"])
def test_a_refusal_lists_all_services_that_may_have_been_renamed(target):
    stack = stack_of({"pg": at("pgdata", target), "redis": at("rdata", target)})
    refusals = texts(with_two_services().admit(stack, *COPIES).plan)
    assert len(refusals) == 2
    for text in refusals:
        assert "choose which data" in text
        assert "volume cache of s_c2 or volume data of s_db" in text
        assert "give the volume name" not in text


def test_the_choice_of_the_user_ends_the_ambiguity():
    swarm = with_two_services()
    (text,) = texts(swarm.admit(stack_of({"pg": at("data"), "redis": at("rdata")}), *COPIES).plan)
    assert "give the volume name: cache" in text
    plan = swarm.deploy({"pg": at("data"), "redis": at("cache")}, *COPIES)
    assert plan.replaces == {"s_pg": "s_db", "s_redis": "s_c2"}


@pytest.mark.parametrize("filled", ["data", "cache", ""])
def test_a_candidate_with_an_empty_volume_does_not_hide_one_with_data(filled):
    copies = [copy(name, "w1", empty=name != filled) for name in ("data", "cache")]
    plan = with_two_services().admit(stack_of({"pg": at("pgdata")}), *copies).plan
    assert bool(plan.refusals) == bool(filled)


def test_two_new_services_are_not_both_told_to_mount_one_volume():
    swarm = Swarm()
    swarm.deploy({"db": at("data")})
    refusals = texts(swarm.admit(stack_of({"pg": at("pgdata"), "redis": at("rdata")}), *COPIES).plan)
    assert ["choose which of s_pg and s_redis continues s_db" in text for text in refusals] == [True, True]


@pytest.mark.parametrize(("image", "is_refused"), [("app:2", True), ("other", False)])
def test_an_image_that_a_manager_has_pinned_is_still_the_same_image(image, is_refused):
    (spec,) = specs_of({"db": at("data")})
    swarm = Swarm()
    swarm.run(replace(spec, task_template=replace(spec.task_template, pinned_image=PinnedImage(id="sha256:1"))), ["w1"])
    plan = swarm.admit(stack_of({"pg": at("pgdata", image=image)}), *COPIES).plan
    assert bool(plan.refusals) == is_refused
