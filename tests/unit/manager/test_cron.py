"""Services that run by the clock: exactly once at each time, whoever leads."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import msgspec
import pytest

from api.errors import InvalidArgument
from api.types.labels import SCHEDULE
from api.types.objects import Service
from api.types.swarm import ReplicatedJob, ReplicatedService, RestartPolicy, ServiceMode, ServiceSpec
from base.clock import NS
from manager.controlapi.validate import service_spec as validated
from manager.cron.schedule import MISSED, OVERLAP, ZONE, CronSchedule, cron_schedule, error_of
from manager.store.store import Store
from tests.unit.manager import make
from tests.unit.manager.swarm import Swarm, service_spec

pytestmark = pytest.mark.virtual_time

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
        ({SCHEDULE: "61 * * * *"}, "is not a valid cron schedule. Bad minute"),
        ({SCHEDULE: "* * *"}, "is not a valid cron schedule. Wrong number of fields"),
        ({SCHEDULE: "0 0 30 2 *"}, "is not a valid cron schedule"),
        ({SCHEDULE: "@daily", ZONE: "Europe/Nowhere"}, "is not a time zone"),
        ({SCHEDULE: "@daily", OVERLAP: "maybe"}, "'maybe' is not one of skip, queue, replace"),
        ({MISSED: "run"}, f"label {MISSED} needs {SCHEDULE}"),
    ],
)
def test_a_wrong_label_is_refused_with_the_valid_form(labels: dict[str, str], why: str) -> None:
    with pytest.raises(InvalidArgument, match="label shoal") as caught:
        validated(scheduled(**labels))
    assert why in caught.value.message


def test_a_service_whose_runs_never_end_has_no_cron_schedule() -> None:
    forever = service_spec("web", replicas=0)
    with pytest.raises(InvalidArgument, match="scheduled tasks must exit"):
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


@pytest.mark.parametrize(
    ("times", "day", "expected"),
    [
        ("15 30 2 * * *", "2026-03-29", ["01:00:15"]),
        ("15 30 2 * * *", "2026-10-25", ["00:30:15"]),
        ("0,45 30 2 * * *", "2026-10-25", ["00:30:00", "00:30:45"]),
        ("15 30 2 * * *", "2026-07-01", ["00:30:15"]),
        ("15 30 * * * *", "2026-10-25", ["00:30:15", "01:30:15", "02:30:15"]),
    ],
)
def test_six_fields_follow_the_same_rule_when_clocks_change(times: str, day: str, expected: list[str]) -> None:
    table = cron_schedule({SCHEDULE: times, ZONE: "Europe/Berlin"})
    assert table is not None
    time, end = at(f"{day}T00:00"), at(f"{day}T03:00")
    for text in expected:
        earlier, time = table.latest(time), table.next(time)
        assert time == at(f"{day}T{text}") == table.latest(time) == table.next(time - NS)
        assert table.latest(time - NS) == earlier
    assert table.latest(end) == time
    assert table.next(time) > end


def test_labels_of_swarm_cronjob_are_understood() -> None:
    labels = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "*/5 * * * *"}
    late = CronSchedule("*/5 * * * *", overlap="replace", replicas=1, delay=10 * NS)
    assert cron_schedule(labels) == late
    more = {"swarm.cronjob.skip-running": "true", "swarm.cronjob.replicas": "3"}
    assert cron_schedule(labels | more) == CronSchedule("*/5 * * * *", overlap="skip", replicas=3, delay=10 * NS)
    assert cron_schedule(labels | {"swarm.cronjob.enable": "false"}) is None


def cronjob(text: str) -> dict[str, str]:
    return {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": text}


@pytest.mark.parametrize(
    ("text", "following"),
    [
        ("CRON_TZ=Asia/Tokyo 0 3 * * *", "2026-12-20T18:00"),
        ("TZ=Asia/Tokyo @daily", "2026-12-20T15:00"),
        ("@every 30s", "2026-12-20T03:00:30"),
        ("@every 1h30m", "2026-12-20T04:30"),
        ("0 * * * * ?", "2026-12-20T03:01"),
        ("0 4 ? * *", "2026-12-20T04:00"),
    ],
)
def test_all_forms_of_swarm_cronjob_name_their_times(text: str, following: str) -> None:
    table = cron_schedule(cronjob(text))
    assert table is not None
    assert table.next(at("2026-12-20T03:00")) == at(following)
    assert table.latest(at(following) + NS) == table.latest(at(following)) == at(following)


@pytest.mark.parametrize("text", ["", "@every", "@every 0s", "@every soon", "CRON_TZ=Nowhere/Land * * * * *", "TZ="])
def test_a_schedule_of_swarm_cronjob_that_names_no_time_is_reported(text: str) -> None:
    assert error_of(cronjob(text)).startswith("label swarm.cronjob.schedule: ")


@pytest.mark.parametrize(("times", "step_min"), [("*/15 * * * *", 15), ("@hourly", 60)])
def test_frequent_times_go_on_in_the_hour_that_repeats(times: str, step_min: int) -> None:
    table = cron_schedule({SCHEDULE: times, ZONE: "Europe/Berlin"})
    assert table is not None
    start, step = at("2026-10-24T23:00"), step_min * 60 * NS
    for time in range(start, start + 4 * 3600 * NS, step):
        assert (table.latest(time), table.latest(time + step - NS), table.next(time)) == (time, time, time + step)


def test_a_fixed_time_in_the_hour_that_repeats_is_due_once() -> None:
    table = cron_schedule({SCHEDULE: "30 2 * * *", ZONE: "Europe/Berlin"})
    assert table is not None
    first = at("2026-10-25T00:30")
    for now in range(first, first + 3 * 3600 * NS, 600 * NS):
        assert (table.latest(now), table.next(now)) == (first, at("2026-10-26T01:30"))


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
            return next(service for service in store.view().all(Service) if service.spec.name == "nightly")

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
