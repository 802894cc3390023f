"""Services that run by the clock: exactly once at each time, whoever leads."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import msgspec
import pytest

from api.errors import InvalidArgument
from api.types.objects import Meta, Service, Task, TaskState
from api.types.swarm import ReplicatedJob, ReplicatedService, RestartPolicy, ServiceMode, ServiceSpec
from base.clock import NS
from manager.controlapi.validate import service_spec as validated
from manager.cron.schedule import MISSED, OVERLAP, SCHEDULE, ZONE, CronSchedule, cron_schedule, is_due
from manager.store.store import Store
from tests.unit.manager import make
from tests.unit.manager.swarm import Swarm, service_spec

JOB = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1))


def at(text: str, zone: Any = UTC) -> int:
    return int(datetime.fromisoformat(text).replace(tzinfo=zone).timestamp()) * NS


def scheduled(mode: ServiceMode = JOB, **labels: str) -> ServiceSpec:
    named = {name.replace("_", "."): value for name, value in labels.items()}
    policy = RestartPolicy(condition="none")
    template = msgspec.structs.replace(make.template(), restart_policy=policy)
    return ServiceSpec(name="nightly", task_template=template, mode=mode, labels=named)


@pytest.mark.parametrize(
    ("labels", "why"),
    [
        ({SCHEDULE: "61 * * * *"}, "names no time. Bad minute"),
        ({SCHEDULE: "* * *"}, "names no time. Wrong number of fields"),
        ({SCHEDULE: "0 0 30 2 *"}, "names no time"),
        ({SCHEDULE: "@daily", ZONE: "Europe/Nowhere"}, "is no time zone"),
        ({SCHEDULE: "@daily", OVERLAP: "maybe"}, "'maybe' is none of skip, queue, replace"),
        ({MISSED: "run"}, f"label {MISSED} needs {SCHEDULE}"),
    ],
)
def test_a_wrong_label_is_refused_with_what_would_be_right(labels: dict[str, str], why: str) -> None:
    with pytest.raises(InvalidArgument, match="label shoal") as caught:
        validated(scheduled(**labels))
    assert why in caught.value.message


def test_a_service_whose_runs_never_end_has_no_cron_schedule() -> None:
    forever = service_spec("web", replicas=0)
    with pytest.raises(InvalidArgument, match="runs have to end"):
        validated(msgspec.structs.replace(forever, labels={SCHEDULE: "@daily"}))
    assert validated(scheduled(ServiceMode(replicated=ReplicatedService(replicas=0)), shoal_schedule="@daily"))


def test_times_are_those_of_the_zone_also_when_clocks_change() -> None:
    berlin = ZoneInfo("Europe/Berlin")
    table = cron_schedule({SCHEDULE: "30 2 * * *", ZONE: "Europe/Berlin"})
    assert table is not None
    assert table.next(at("2026-07-01T00:00")) == at("2026-07-01T02:30", berlin)
    night = at("2026-03-29T00:00", berlin)  # 2:30 does not exist
    assert night < table.next(night) < at("2026-03-29T04:00", berlin)
    night = at("2026-10-25T00:00", berlin)  # 2:30 comes twice
    assert table.next(table.next(night)) == at("2026-10-26T02:30", berlin)


def test_labels_of_swarm_cronjob_are_understood() -> None:
    labels = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "*/5 * * * *"}
    late = CronSchedule("*/5 * * * *", overlap="replace", delay=10 * NS)
    assert cron_schedule(labels) == late
    more = {"swarm.cronjob.skip-running": "true", "swarm.cronjob.replicas": "3"}
    assert cron_schedule(labels | more) == CronSchedule("*/5 * * * *", overlap="skip", replicas=3, delay=10 * NS)
    assert cron_schedule(labels | {"swarm.cronjob.enable": "false"}) is None


DUE = at("2026-12-20T03:00")


def task(created: int, ended: int | None = None) -> Task:
    state = TaskState.RUNNING if ended is None else TaskState.COMPLETE
    made = make.task(make.service(), state=state, created=(DUE + created * NS) / NS)
    if ended is None:
        return made
    return msgspec.structs.replace(made, status=msgspec.structs.replace(made.status, timestamp=DUE + ended * NS))


@pytest.mark.parametrize(
    ("overlap", "tasks", "due"),
    [
        ("skip", [], True),
        ("skip", [task(-600, -300)], True),
        ("skip", [task(-600)], False),
        ("skip", [task(-600, 5)], False),  # the run was skipped at its time, and does not come later
        ("queue", [task(-600)], False),
        ("queue", [task(-600, 5)], True),
        ("replace", [task(-600)], True),
    ],
)
def test_a_run_that_meets_the_last_one(overlap: str, tasks: list[Task], due: bool) -> None:
    assert is_due(CronSchedule("0 3 * * *", overlap=overlap), make.service(), tasks, DUE + 10 * NS) is due


def test_a_missed_run_comes_once_and_late_or_never() -> None:
    meta = msgspec.structs.replace(make.service().meta, updated_at=DUE - 3 * 24 * 3600 * NS)
    service, later = make.service(meta=meta), DUE + 3600 * NS
    assert is_due(CronSchedule("0 3 * * *"), service, [], later)
    assert not is_due(CronSchedule("0 3 * * *", missed="skip"), service, [], later)
    done = msgspec.structs.replace(service, meta=msgspec.structs.replace(meta, updated_at=later))
    assert not is_due(CronSchedule("0 3 * * *"), done, [], later + 3600 * NS)


def test_a_run_that_swarm_cronjob_has_begun_is_not_begun_again() -> None:
    late = CronSchedule("0 3 * * *", delay=10 * NS)
    service = make.service(meta=Meta(updated_at=DUE - 3600 * NS))
    assert not is_due(late, service, [], DUE + 9 * NS)
    assert (is_due(late, service, [], DUE + 10 * NS), late.wake_at(DUE + NS)) == (True, DUE + 10 * NS)
    begun = make.service(meta=Meta(updated_at=DUE + NS))
    assert not is_due(late, begun, [], DUE + 10 * NS)


async def test_each_time_begins_one_run_of_a_job(tmp_path: Path) -> None:
    """The leader is replaced in the middle: what was begun is in the store."""
    async with Swarm(tmp_path) as swarm:
        second = await swarm.add_manager("m2")
        await swarm.add_manager("m3")
        await swarm.add_worker("w1")
        spec = scheduled(shoal_schedule="* * * * * *", shoal_schedule_overlap="replace")  # each second
        control = swarm.first.control()
        await control.create_service(spec)

        def service(store: Store) -> Service:
            return next(each for each in store.view().all(Service) if each.spec.name == "nightly")

        assert service(swarm.control_store()).job is not None
        await swarm.until(lambda: service(swarm.control_store()).spec.task_template.force_update >= 2)
        assert second.manager is not None
        await swarm.first.stop_manager()
        store = second.manager.store
        begun = service(store).spec.task_template.force_update
        await swarm.until(lambda: service(store).spec.task_template.force_update >= begun + 2)
        found = service(store)
        assert found.job is not None
        assert found.job.iteration == found.spec.task_template.force_update, "no run but by the clock"
