"""The lock and the history of stacks, on real managers."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument
from api.types.dataplan import DataRequest, DataService
from api.types.imagetransfer import NeededImagesRequest
from api.types.labels import STACK_LABEL
from api.types.objects import UpdateStatus
from api.types.stacks import (
    LOCK_S,
    Failure,
    LockBody,
    Result,
    ResultBody,
    SetVariable,
    StackLock,
    StackRevision,
)
from api.types.swarm import PinnedImage, ServiceSpec
from api.types.takeover import VerdictOptions
from base.clock import NS
from manager.images import pins, placement
from manager.problems.interrupted import deployment_problems
from manager.problems.rules import check_service
from manager.stacks import history, locks, outcome, takeover
from manager.stacks.api import StackApi
from manager.store.store import Batch
from manager.store.transitions import Component
from tests.unit.manager.revisionbodies import revision_body
from tests.unit.manager.swarm import Host, Swarm, service_spec

pytestmark = pytest.mark.virtual_time


@pytest_asyncio.fixture
async def swarm(tmp_path: Path) -> AsyncIterator[Swarm]:
    async with Swarm(tmp_path) as found:
        yield found


def stacks(host: Host) -> StackApi:
    assert host.manager is not None
    return host.manager.stacks


def web(version: int) -> ServiceSpec:
    spec = replace(service_spec("shop_web", 0), labels={STACK_LABEL: "shop"})
    return pins.with_pin(spec, PinnedImage(id=f"sha256:{version}", name="shop-web"))


async def submit(swarm: Swarm, spec: ServiceSpec) -> None:
    control = swarm.first.control()
    if found := await control.list_services({}):
        await control.update_service(spec.name, spec, found[0].meta.version)
    else:
        await control.create_service(spec)


async def deploy(swarm: Swarm, version: int, result: str = "succeeded") -> int:
    api = stacks(swarm.first)
    await api.lock("shop", LockBody(token="t", holder="ann"))
    body = revision_body(token="t", commit="abc", services=[web(version)])
    assert await api.begin_revision("shop", body) == await api.begin_revision("shop", body), (
        "a repeated request adds nothing"
    )
    if result == "succeeded":
        await submit(swarm, web(version))
    number = await api.finish("shop", ResultBody(token="t", result=result)) if result else 0
    await api.unlock("shop", "t")
    return number


async def results(swarm: Swarm) -> dict[int, str]:
    return {
        revision.number: revision.result
        for revision in (await stacks(swarm.first).history("shop", specs=False)).revisions
    }


async def expire(swarm: Swarm) -> None:
    def change(batch: Batch) -> None:
        batch.put(replace(batch.view.all(StackLock)[0], expires_at=batch.now))

    await swarm.control_store().update(Component.CONTROL_API, change)


async def test_a_lock_names_its_holder_on_every_manager_and_expires(swarm: Swarm) -> None:
    first, second = stacks(swarm.first), stacks(await swarm.add_manager("m2"))
    await first.lock("shop", LockBody(token="a", holder="ann"))
    await second.lock("shop", LockBody(token="a", holder="ann"))
    await second.unlock("shop", "b")
    with pytest.raises(Conflict, match="ann has been deploying shop since 20"):
        await second.lock("shop", LockBody(token="b", holder="bob"))
    with pytest.raises(Conflict, match="ann has been deploying"):
        await second.clear("shop")
    await expire(swarm)
    await first.lock("shop", LockBody(token="a", renew=True))
    await expire(swarm)
    await second.lock("shop", LockBody(token="b", holder="bob"))
    with pytest.raises(Conflict, match="bob has taken over"):
        await first.begin_revision("shop", revision_body(token="a"))
    await second.unlock("shop", "b")
    with pytest.raises(Conflict, match="another deployment has taken over"):
        await first.lock("shop", LockBody(token="a", renew=True))


async def test_a_lock_from_a_wrong_clock_does_not_block_the_stack(swarm: Swarm) -> None:
    await stacks(swarm.first).lock("shop", LockBody(token="a", holder="ann"))
    view, now = swarm.control_store().view(), swarm.control_store().clock.now_ns()
    assert [bool(locks.find_live_lock(view, "shop", now + s * NS)) for s in (-86400, 0, LOCK_S + 1)] == [
        False,
        True,
        False,
    ]


async def test_a_restart_or_a_scheduled_run_makes_no_revision_of_an_unchanged_deployment(swarm: Swarm) -> None:
    assert await deploy(swarm, 1) == 1
    restarted = replace(web(1), task_template=replace(web(1).task_template, force_update=1))
    await submit(swarm, restarted)
    api = stacks(swarm.first)
    await api.lock("shop", LockBody(token="t", holder="ann"))
    await api.begin_revision("shop", revision_body(token="t", services=[restarted]))
    assert await api.finish("shop", ResultBody(token="t", result="succeeded")) == 0
    assert await results(swarm) == {1: "succeeded"}


async def test_revisions_record_results_and_changes_by_other_commands(swarm: Swarm) -> None:
    await submit(swarm, web(1))
    assert await deploy(swarm, 2) == 2
    assert await deploy(swarm, 2) == 0
    await submit(swarm, replace(web(2), task_template=replace(web(2).task_template, force_update=1)))
    await deploy(swarm, 3, "failed")
    await deploy(swarm, 4, "")
    await deploy(swarm, 5)
    await submit(swarm, web(6))
    await deploy(swarm, 7)
    revisions = (await stacks(swarm.first).history("shop", specs=True)).revisions
    expected = ["found", "succeeded", "failed", "interrupted", "succeeded", "found", "succeeded"]
    assert [revision.result for revision in revisions] == expected
    assert [revision.services[0].task_template.pinned_image.id for revision in revisions] == [
        f"sha256:{n}" for n in range(1, 8)
    ]
    assert (revisions[1].user, revisions[1].commit, revisions[1].changed) == ("ann", "abc", ["shop_web"])


async def test_ten_revisions_and_their_images_are_kept_with_the_last_good_one(swarm: Swarm) -> None:
    def needed() -> list[int]:
        request = NeededImagesRequest(ids=[f"sha256:{n}" for n in range(30)])
        found = placement.find_needed_images(swarm.control_store().view(), swarm.first.identity.node_id, request)
        return sorted(int(image_id.partition(":")[2]) for image_id in found.ids)

    for version in range(1, 13):
        await deploy(swarm, version)
    await deploy(swarm, 12)
    assert list(await results(swarm)) == needed() == list(range(3, 13))
    for version in range(13, 25):
        await deploy(swarm, version, "failed")
    assert list(await results(swarm)) == [12, *range(16, 25)]
    await swarm.first.control().remove_service("shop_web")
    assert needed() == []
    await stacks(swarm.first).clear("shop")
    assert not await results(swarm)


def test_the_size_of_all_histories_is_bounded() -> None:
    def revisions(stack: str, time: int) -> list[StackRevision]:
        return [replace(history.new_revision(stack, n, time + n, Result.SUCCEEDED), size=500_000) for n in range(1, 11)]

    now, existing = history.REMOVED_STACK_NS + 100, {f"s{n}" for n in range(5)}
    assert len(history.find_expired(revisions("old", 0) + revisions("recent", now), set(), now)) == 10
    stored = [revision for stack in (*existing, "removed") for revision in revisions(stack, now)]
    removed = history.find_expired(stored, existing, now)
    kept = [item for item in stored if item not in removed]
    assert sum(revision.size for revision in kept) == history.TOTAL_BYTES_MAX
    assert {revision.stack for revision in kept if revision.number == 10} == existing


async def test_bad_requests_and_old_managers_are_refused(swarm: Swarm) -> None:
    api = stacks(swarm.first)
    for stack, holder in (("a/b", "ann"), ("shop", ""), ("shop", "\x1b[2J"), ("shop", "x" * 201)):
        with pytest.raises(InvalidArgument):
            await api.lock(stack, LockBody(token="t", holder=holder))
    with pytest.raises(InvalidArgument, match="too large for its history"):
        await api.begin_revision("shop", revision_body(token="t", services=[service_spec(env=["A=" + "a" * 600_000])]))


async def test_the_version_key_comes_back_if_dropped_and_outlives_the_root(swarm: Swarm) -> None:
    api, store = stacks(swarm.first), swarm.first.manager.store

    async def change(**fields) -> None:
        await store.update(Component.CONTROL_API, lambda batch: batch.put(replace(batch.view.cluster(), **fields)))

    key = (await api.version_key("", is_admin=True)).key
    await change(version_key=b"")
    assert (len(key), (await api.version_key("", is_admin=True)).key) == (32, key)
    await change(root_ca=replace(store.view().cluster().root_ca, key_pem=b""))
    assert (await api.version_key("", is_admin=True)).key == key


async def finish_with(swarm: Swarm, version: int, **result: object) -> None:
    api = stacks(swarm.first)
    await api.lock("shop", LockBody(token="t", holder="ann"))
    await api.begin_revision("shop", revision_body(token="t", services=[web(version)]))
    await api.finish("shop", ResultBody(token="t", **result))
    await api.unlock("shop", "t")


async def test_a_failed_revision_keeps_its_reason_and_the_end_of_its_log(swarm: Swarm) -> None:
    await deploy(swarm, 1)
    log = [f"line {number} {'é' * 1000}" for number in range(100)]
    failure = Failure(reason=["shop_web: failed"], log=log, not_deployed=["shop_web"])
    await finish_with(swarm, 2, result="failed", failure=failure)
    failed = (await stacks(swarm.first).history("shop", specs=False)).revisions[-1]
    assert failed.failure.reason == ["shop_web: failed"]
    assert failed.failure.log[-1].startswith("line 99 ")
    assert len("".join(failed.failure.log).encode()) <= outcome.LINES_MAX * outcome.LINE_BYTES_MAX
    assert failed.planned == ["shop_web"]
    assert failed.changed == [], "a service that was not deployed has not changed"


async def test_the_variables_of_the_last_file_outlast_a_rollback_and_a_failure(swarm: Swarm) -> None:
    await deploy(swarm, 1)
    assert (await stacks(swarm.first).history("shop", specs=False)).variables is None
    variables = [SetVariable(name="PASSWORD", file=".env")]
    await finish_with(swarm, 1, result="succeeded", variables=variables)  # it changes nothing
    await deploy(swarm, 2)
    await finish_with(swarm, 3, result="failed", variables=[])
    assert (await stacks(swarm.first).history("shop", specs=False)).variables == variables


async def test_a_revision_with_an_invalid_spec_is_refused_for_every_client(swarm: Swarm) -> None:
    api = stacks(swarm.first)
    await api.lock("shop", LockBody(token="t", holder="ann"))
    invalid = replace(web(1), labels=web(1).labels | {"shoal.volumes": "sometimes"})
    with pytest.raises(InvalidArgument, match="sometimes"):
        await api.begin_revision("shop", revision_body(token="t", services=[invalid]))
    assert (await api.begin_revision("shop", revision_body(token="t", services=[web(1)]))).number == 1


@pytest.mark.parametrize(
    ("body", "is_reported"),
    [
        ({"data": DataRequest(services=[DataService(spec=web(1))])}, False),
        ({"data": DataRequest(rollback_to=1), "rollback_to": 1}, False),
        ({"data": DataRequest(unselected=[web(1)])}, True),
    ],
    ids=["the edit is undone", "a rollback", "another service is deployed"],
)
async def test_a_deployment_without_a_change_ends_the_report_of_a_failed_update(swarm: Swarm, body, is_reported):
    store = swarm.control_store()

    def fail(batch: Batch) -> None:
        status = UpdateStatus(state="rollback_completed", started_at=batch.now, failure="task: non-zero exit (1)")
        batch.put(replace(batch.view.service_named("shop_web"), update_status=status))

    def problems() -> list[str]:
        service = store.view().service_named("shop_web")
        return [problem.what for problem in check_service(store.view(), service, store.clock.now_ns())]

    await deploy(swarm, 1)
    await store.update(Component.CONTROL_API, fail)
    assert problems() == ["The update of shop_web failed, and was rolled back"]
    await stacks(swarm.first).lock("shop", LockBody(token="t", holder="ann"))
    await stacks(swarm.first).begin_revision("shop", revision_body(token="t", **body))
    assert bool(problems()) == is_reported


async def abandon(swarm: Swarm, version: int, **fields) -> bool:
    """Returns whether the leader would take over."""
    api = stacks(swarm.first)
    await api.lock("shop", LockBody(token="t", holder="ann"))
    begun = await api.begin_revision("shop", revision_body(token="t", services=[web(version)], **fields))
    await api.unlock("shop", "t")
    return begun.has_takeover


async def test_the_leader_judges_only_a_recent_deployment_that_has_asked_for_it(swarm: Swarm) -> None:
    store, options = swarm.first.manager.store, VerdictOptions(timeout_s=100)
    await deploy(swarm, 1)
    assert not await abandon(swarm, 2)
    assert not await abandon(swarm, 2, verdict=options, rollback_to=1)
    assert not takeover.find_abandoned(store.view(), store.clock.now_ns())
    assert await abandon(swarm, 2, verdict=options)
    (revision,) = takeover.find_abandoned(store.view(), store.clock.now_ns())
    assert revision.pending.before == history.present_specs(store.view(), "shop")
    late_ns = store.clock.now_ns() + 601 * NS
    assert not takeover.find_abandoned(store.view(), late_ns)
    assert [problem.key for problem in deployment_problems(store.view(), late_ns)] == ["deployment-unchecked/shop"]


async def test_a_client_takes_the_lock_from_the_leader_and_cannot_pose_as_it(swarm: Swarm) -> None:
    api, store = stacks(swarm.first), swarm.first.manager.store
    await deploy(swarm, 1)
    await abandon(swarm, 2, verdict=VerdictOptions(timeout_s=100))
    (revision,) = takeover.find_abandoned(store.view(), store.clock.now_ns())
    await store.update(
        Component.CONTROL_API, lambda batch: batch.put(takeover.lock_for_leader(batch.view, revision, "l", batch.now))
    )
    await api.lock("shop", LockBody(token="t", holder=takeover.HOLDER))
    with pytest.raises(Conflict):
        await api.finish("shop", ResultBody(token="l", result="failed"))
    assert not takeover.find_abandoned(store.view(), store.clock.now_ns())
    await api.begin_revision("shop", revision_body(token="t", services=[web(3)]))
    await api.finish("shop", ResultBody(token="t", result="interrupted"))
    assert not (await api.history("shop", specs=False)).revisions[-1].judged_by_leader
