"""Labels without an effect get a warning, and both spellings of a time zone work."""

from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.secret import DependencySpec, Secret
from api.types.swarm import Mount, Placement, VolumeOptions
from base.clock import NS
from manager.cron import schedule as cron
from manager.labels import names, volumelabels
from manager.problems.ignoredlabels import label_problems
from tests.support.manager_networks import fill, node, service
from tests.support.manager_store import new_store
from tests.unit.manager.swarm import Swarm, service_spec

pytestmark = pytest.mark.virtual_time

NOT_LABELS = {"shoal.images", "shoal.slice", "shoal.sock"}
BACKUP = {"shoal.backup.repository": "/srv", "shoal.backup.secret": "key"}


@pytest.mark.parametrize(
    ("wrong", "right"),
    [
        ("shoal.backups", "shoal.backup"),
        ("shoal.volume", "shoal.volumes"),
        ("shoal.exclusiv", "shoal.exclusive"),
        ("shoal.min_available", "shoal.min-available"),
        ("Shoal.Canary", "shoal.canary"),
        ("shoal.schedule.tzone", "shoal.schedule.zone"),
        ("shoal.https.host", "shoal.http.host"),
    ],
)
def test_a_misspelled_label_gets_the_nearest_name(wrong: str, right: str) -> None:
    spec = replace(service_spec(), labels={wrong: "x", "shoal.mesh": "local", "shoaling": "x"})
    assert names.find_warnings(spec) == [f"unknown label '{wrong}' has no effect: did you mean {right}?"]


def test_a_service_label_on_the_container_gets_a_warning_unless_the_service_has_it_too() -> None:
    spec = service_spec(labels={"shoal.volumes": "move"})
    (warning,) = names.find_warnings(spec)
    assert "shoal.volumes" in warning
    assert "deploy.labels" in warning
    assert not names.find_warnings(replace(spec, labels={"shoal.volumes": "move"}))


def test_a_service_label_on_a_mounted_volume_gets_a_warning() -> None:
    options = VolumeOptions(labels={"shoal.backup": "@daily"})
    spec = service_spec(mounts=[Mount(type="volume", source="data", target="/data", volume_options=options)])
    assert names.find_warnings(spec) == ["label shoal.backup has no effect on a volume: it is a label of services"]


async def test_labels_of_secrets_and_nodes_are_problems_unless_something_reads_them() -> None:
    store, _ = new_store()
    worker, web = node("w1", "w1"), service()
    worker = replace(worker, spec=replace(worker.spec, labels={"shoal.rack": "1", "shoal.rebalance": "on"}))
    template = replace(web.spec.task_template, placement=Placement(constraints=["node.labels.shoal.rack==1"]))
    secrets = [
        Secret(id=name, spec=DependencySpec(name=name, data=b"x", labels={label: "true"}))
        for name, label in (("good", "shoal.follow"), ("typo", "shoal.folow"))
    ]
    await fill(store, worker, replace(web, spec=replace(web.spec, task_template=template)), *secrets)
    assert [f"{problem.what}: {problem.why}" for problem in label_problems(store.view())] == [
        "Secret typo has a label without effect: unknown label 'shoal.folow' has no effect: did you mean shoal.follow?",
        "Node w1 has a label without effect: label shoal.rebalance has no effect on a node: it is a label of services",
    ]


def test_every_label_in_the_source_is_known() -> None:
    """A new service label belongs in `names.NAMES`; a label that Shoal sets in `names.SET_BY_SHOAL`."""
    lines = (Path(__file__).parents[3] / "wirenames/pinned.txt").read_text().splitlines()
    pinned = {line.split()[1] for line in lines if line.startswith("name shoal.") and not line.endswith(".")}
    assert {name for name in pinned if not names.is_service_label(name)} == {
        "shoal.py",  # a file
        "shoal.follow",
        "shoal.step",  # a key in the history of an image
        *names.SET_BY_SHOAL,
        *NOT_LABELS,
    }


async def test_the_service_is_accepted_and_the_warning_is_a_problem(tmp_path: Path) -> None:
    spec = replace(service_spec(), labels={"shoal.backups": "@daily"})
    async with Swarm(tmp_path) as swarm:
        control = swarm.first.control()
        await control.create_service(spec)
        (warning,) = control.warnings(spec)
        await swarm.until_running("web", 1)
        assert swarm.first.manager is not None
        assert [(problem.about, problem.why) for problem in swarm.first.manager.problems()] == [("labels", warning)]


@pytest.mark.parametrize("word", ["zone", "timezone"])
def test_schedules_and_backups_take_both_spellings(word: str) -> None:
    table = cron.cron_schedule({"shoal.schedule": "@daily", f"shoal.schedule.{word}": "Asia/Tokyo"})
    policy = volumelabels.backup_policy({"shoal.backup": "@daily", f"shoal.backup.{word}": "Asia/Tokyo", **BACKUP})
    assert table is not None
    assert policy is not None
    assert table.zone == policy.schedule.zone == ZoneInfo("Asia/Tokyo")


def test_a_schedule_takes_an_interval() -> None:
    table = cron.cron_schedule({"shoal.schedule": "@every 90s", "shoal.schedule.overlap": "queue"})
    assert table is not None
    assert (table.next(0), table.overlap) == (90 * NS, "queue")


def test_a_time_that_the_zone_always_skips_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="never occurs in Europe/Berlin"):
        cron.cron_schedule({"shoal.schedule": "*/10 2 * 3 0L", "shoal.schedule.zone": "Europe/Berlin"})
