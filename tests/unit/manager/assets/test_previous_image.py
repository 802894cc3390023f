"""`shoal.assets` on the managers: its values, the image that a new task gets, and who may fetch and keeps it."""

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.labels.staticfiles import directories_of
from api.types.assets import AssetImage
from api.types.imagetransfer import NeededImagesRequest, WantedImage
from api.types.labels import STACK_LABEL
from api.types.labelstate import CanaryStatus
from api.types.objects import Service, Task
from api.types.stacks import StackLock, StackRevision
from api.types.swarm import PinnedImage, UpdateConfig
from base.clock import NS
from manager.assets.images import IMAGES_MAX
from manager.images import placement
from manager.labels.validate import check_labels
from manager.updates import revisions
from tests.support.controlapi import spec
from tests.support.manager_store import new_store
from tests.support.orchestrator import S, plan
from tests.unit.manager import make

LABEL = {"shoal.assets": "/www/assets"}


def test_the_label_takes_several_directories() -> None:
    assert directories_of({"shoal.assets": "/a/, /b/c d,/a"}) == ["/a", "/b/c d"]


@pytest.mark.parametrize(
    "value", ["", "/", "//", "/.", "assets", "/a,", "/a/../b", "/a\0", "/a\nb", "/" + "a" * 255, ",".join(["/a"] * 11)]
)
def test_an_invalid_value_is_refused(value: str) -> None:
    with pytest.raises(InvalidArgument, match=r"invalid label shoal\.assets"):
        check_labels(replace(spec(), labels={"shoal.assets": value}))
    assert directories_of({"shoal.assets": value}) == []


class Site:
    """A service with two replicas, which updates both at once."""

    def __init__(self, image: str) -> None:
        self.service = make.service(2, task=make.template(image), update=UpdateConfig(parallelism=0))
        self.tasks: list[Task] = [make.task(self.service, slot) for slot in (1, 2)]

    def deploy(self, image: str, *, replaced: int = 2, labels=LABEL, force: int = 0, canary=None) -> str | None:
        """Returns the previous image of the new tasks. `replaced`: how many of them come to run."""
        template = replace(make.template(image), force_update=force)
        service = replace(self.service, spec=replace(self.service.spec, task_template=template, labels=labels))
        service = replace(service, spec_version=service.spec_version + 1, update_status=None, canary=canary)
        found = plan(service, self.tasks)
        self.service = found.service or service
        new = [task for group in found.groups for task in group if task.id.startswith("new")]
        for task in new[:replaced]:
            self.tasks[task.slot - 1] = make.task(service, task.slot)
        (previous,) = {task.previous_image and task.previous_image.reference for task in new}
        return previous


def test_new_tasks_get_the_previous_image_until_the_next_one() -> None:
    site = Site("v1")
    assert site.deploy("v2") == "v1"
    assert site.deploy("v2", force=1) == "v1"
    assert plan(site.service, site.tasks).groups == []
    assert site.deploy("v3") == "v2"
    assert site.deploy("v4", labels={}) is None
    assert site.service.asset_images == []


def test_the_label_alone_restarts_nothing() -> None:
    site = Site("v1")
    found = plan(replace(site.service, spec=replace(site.service.spec, labels=LABEL), spec_version=2), site.tasks)
    assert (found.groups, found.service) == ([], None)


def test_a_version_that_was_rolled_back_is_not_the_previous_one() -> None:
    site = Site("v1")
    assert [site.deploy(image) for image in ("v2", "v3", "v4")] == ["v1", "v2", "v3"]
    assert site.deploy("v2") == "v1"
    assert site.deploy("v5") == "v2"
    assert site.deploy("v1") is None


class Stack:
    """A service with one replica, which gets its specs as from the control API."""

    NOW = 10_000 * NS

    def __init__(self, image: str) -> None:
        service = make.service(task=make.template(image), update=UpdateConfig(failure_action="rollback"))
        self.service = replace(service, spec=replace(service.spec, labels=LABEL | {STACK_LABEL: "shop"}))
        self.task = make.task(self.service)
        self.store, _ = new_store()

    def deploy(self, image: str, *, rollback_to: int = 0, force: int = 0) -> str | None:
        """Begins a revision. Returns the previous image of the new task."""
        wanted = replace(self.service.spec, task_template=replace(make.template(image), force_update=force))
        revision = StackRevision(
            id="shop/9", stack="shop", number=9, rollback_to=rollback_to, services=[wanted], planned=["web"]
        )
        rows = self.store._memory.rows
        rows["stack_revisions"].put(revision)
        rows["stack_locks"].put(StackLock(id="shop", token="t", expires_at=self.NOW + NS, revision=9))
        return self.run(revisions.apply_update(self.store.view(), self.service, wanted, self.NOW))

    def restore(self) -> str | None:
        """As `--atomic` does, within the failed revision."""
        return self.run(revisions.apply_update(self.store.view(), self.service, self.service.previous_spec, self.NOW))

    def roll_back(self) -> str | None:
        return self.run(revisions.rolled_back(self.store.view(), self.service, self.NOW))

    def fail(self) -> str | None:
        """The new task ends, and the orchestrator rolls back. Its successor of the same version runs."""
        failed = make.task(self.service, state=S.FAILED, desired=S.SHUTDOWN, created=10_000)
        return self.run(plan(self.service, [failed, self.task]).service)

    def run(self, service: Service) -> str | None:
        service = replace(service, spec_version=service.spec_version + 1)
        found = plan(service, [self.task])
        self.service, self.task = found.service or service, make.task(service)
        (new,) = [task for group in found.groups for task in group if task.id.startswith("new")]
        return new.previous_image and new.previous_image.reference


@pytest.mark.parametrize(
    "go_back", [Stack.roll_back, Stack.restore, Stack.fail, lambda stack: stack.deploy("v1", rollback_to=1)]
)
def test_a_rollback_to_an_image_that_was_not_running_gets_no_later_files(go_back) -> None:
    stack = Stack("v1")
    stack.task = make.task(stack.service, state=S.STARTING)
    stack.deploy("v2")
    assert go_back(stack) is None
    assert stack.deploy("v3") == "v1"


def test_a_rollback_to_an_image_that_an_earlier_rollback_has_left_gets_no_later_files() -> None:
    stack = Stack("v1")
    assert [stack.deploy(image) for image in ("v2", "v3")] == ["v1", "v2"]
    assert stack.deploy("v1", rollback_to=1) is None
    assert stack.deploy("v4") == "v1"
    assert stack.deploy("v3", rollback_to=3) is None
    assert stack.deploy("v4") == "v3"


def test_a_rollback_keeps_the_files_of_the_same_or_a_listed_image() -> None:
    stack = Stack("v1")
    assert [stack.deploy("v2"), stack.deploy("v2", force=1), stack.roll_back()] == ["v1"] * 3
    assert [stack.deploy("v3"), stack.roll_back()] == ["v2", "v1"]


def test_a_version_that_has_not_replaced_all_tasks_is_not_the_previous_one() -> None:
    site = Site("v1")
    assert site.deploy("v2", replaced=1) == "v1"
    assert site.deploy("v3", replaced=0) == "v1"
    assert site.deploy("v4") == "v1"


def test_a_task_that_is_starting_shows_that_an_update_has_not_replaced_all_tasks() -> None:
    site = Site("v1")
    site.deploy("v2", replaced=1)
    site.tasks[1] = replace(site.tasks[1], status=replace(site.tasks[1].status, state=S.STARTING))
    assert site.deploy("v3") == "v1"


def test_a_canary_gets_the_promoted_image_and_the_other_tasks_keep_theirs() -> None:
    site = Site("v1")
    site.deploy("v2")
    promoted, version = site.service.spec, site.service.spec_version
    waiting = CanaryStatus(promoted_spec=promoted, promoted_version=version, after_version=version, count=1)
    assert site.deploy("v3", canary=waiting) == "v2"
    canary = next(task for task in site.tasks if task.spec != promoted.task_template)
    ((restarted,),) = plan(site.service, [canary]).groups
    assert (restarted.spec, restarted.previous_image.reference) == (promoted.task_template, "v1")


def test_the_list_of_images_is_bounded() -> None:
    site = Site("v0")
    assert [site.deploy(f"v{number + 1}") for number in range(30)][-1] == "v29"
    assert len(site.service.asset_images) == IMAGES_MAX


def test_a_node_may_fetch_the_previous_image_only_for_its_task_and_all_keep_it() -> None:
    old = AssetImage(reference="app", pin=PinnedImage(id="sha256:old"))
    service: Service = make.service(asset_images=[old])
    service = replace(service, spec=replace(service.spec, labels=LABEL))
    store, _ = new_store()
    store._memory.rows["services"].put(service)
    for node, state in (("n1", S.PREPARING), ("n2", S.SHUTDOWN)):
        store._memory.rows["tasks"].put(replace(make.task(service, state=state, on=node), previous_image=old))
    view, request = store.view(), NeededImagesRequest(ids=["sha256:old", "sha256:older"])
    assert [placement.may_fetch(view, node, WantedImage(id="sha256:old")) for node in ("n1", "n2")] == [True, False]
    assert placement.find_needed_images(view, "n2", request).ids == ["sha256:old"]
