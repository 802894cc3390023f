"""What counts as data, and the problem about data that has no backup on another disk."""

import pytest
from msgspec.structs import replace

from api.rules.labels import backuplabels
from api.rules.volumes.datamounts import is_data
from api.rules.volumes.volumenames import bind_name
from api.types.levels import OLDEST_LEVEL
from api.types.objects import Cluster, Meta
from api.types.overview import FAULT, WARNING
from api.types.swarm import Driver, GlobalService, Mount, ServiceMode, VolumeOptions
from api.types.volumeorders import VolumeReport
from ca import fingerprints, sealing
from daemon.features.volumes import listing
from manager.site import unprotected
from manager.site.report import report
from manager.volumes import backups, siterequests
from tests.unit.manager.test_default_backups import (
    DATA,
    HOUR,
    NIGHT,
    OWN,
    SITE,
    UPLOADS,
    WAITING,
    deployed,
    node,
    order_of,
    planned,
    reported,
)
from tests.unit.manager.test_site import named, view_of

MEDIA = Mount(type="bind", source="/srv/media", target="/media")


def with_options(**options):
    return replace(DATA, volume_options=VolumeOptions(driver_config=Driver(name="local", options=options)))


def bind(source):
    return replace(MEDIA, source=source)


@pytest.mark.parametrize(
    "mount",
    [DATA, with_options(o="bind", device="/srv/x"), *map(bind, ("/etc/letsencrypt", "/tmp/db", "/home/db", "/p/a.db"))],
)
def test_what_a_service_writes_to_its_nodes_disk_is_data(mount):
    assert is_data(mount)
    assert not is_data(replace(mount, read_only=True))


@pytest.mark.parametrize(
    "mount",
    [
        Mount(type="tmpfs", target="/tmp"),
        with_options(type="tmpfs", device="tmpfs"),
        with_options(type="nfs", o="addr=10.0.0.1", device=":/x"),
        *map(
            bind, ("/", "/etc/", "/etc/localtime", "/root", "/home/ann/.ssh/id_rsa", "/var/log/app", "/var/run/d.sock")
        ),
    ],
)
def test_memory_shared_storage_and_the_hosts_own_files_are_no_data(mount):
    assert not is_data(mount)


def problems_of(*objects, age=24 * HOUR, cluster=None):
    old = [replace(one, meta=Meta(created_at=NIGHT - age)) for one in objects]
    return list(unprotected.find_problems(view_of(cluster or Cluster(id="swarm"), node(), *old), NIGHT))


def on_each_node(service):
    return replace(service, spec=replace(service.spec, mode=ServiceMode(global_=GlobalService())), slots={})


def test_data_without_a_repository_is_one_fault_after_a_day():
    services = [deployed(), deployed("web", mounts=[MEDIA])]
    assert [problem.severity for problem in problems_of(*services, age=23 * HOUR)] == [WARNING]
    assert [(problem.severity, problem.what) for problem in problems_of(*services)] == [
        (FAULT, "The data of db, web has no backup on another disk")
    ]
    assert not problems_of(*services, SITE)
    assert not problems_of(*services, cluster=Cluster(id="swarm", declines_backups=True))


def test_only_data_that_must_not_be_lost_needs_a_repository():
    harmless = [
        deployed("cache", {"shoal.disposable": "true"}),
        deployed("agent", mounts=[bind("/var/run/docker.sock"), bind("/etc/localtime")]),
        named("plain", mounts=[MEDIA]),
        deployed("own", OWN, mounts=[replace(DATA, source="own")]),
    ]
    assert not problems_of(*harmless)


def test_data_that_no_backup_can_have_is_a_problem():
    agent = on_each_node(deployed("agent"))
    assert [problem.why for problem in problems_of(agent, SITE)] == ["Shoal cannot back it up"]
    assert not problems_of(agent, deployed(), SITE), "the other service's backups have that volume"


def test_the_hint_says_how_a_tracked_file_of_an_earlier_deployment_stops_being_data():
    (of_project,), (other,) = problems_of(deployed(mounts=[UPLOADS])), problems_of(deployed(mounts=[DATA, MEDIA]))
    assert "deploy its stack once" in of_project.hint
    assert "deploy its stack once" not in other.hint


def test_a_repository_on_the_disk_of_the_data_does_not_count():
    service = reported(
        planned(deployed()), "a", VolumeReport(id="run", done=True, snapshot="s", shares_disk=True), NIGHT
    )
    assert [problem.why for problem in problems_of(service, SITE)] == ["the repository is on the same disk"]


def backed_up(mounts, host=None, **result):
    running = planned(deployed(mounts=mounts))
    return reported(running, "a", VolumeReport(id="run", **result), NIGHT, host)


def test_a_backup_that_lacks_data_fails_its_command_until_the_data_is_disposable():
    name = bind_name("/media")
    service = backed_up([DATA, MEDIA], done=True, snapshot="s", left_out=[name], lacking={name: "it is too large"})
    assert siterequests.find_failures(view_of(SITE, service)) == {"db.1": "it is too large"}
    assert problems_of(service, SITE)
    labels = service.spec.labels | {"shoal.disposable": "/media"}
    assert not siterequests.find_failures(view_of(SITE, replace(service, spec=replace(service.spec, labels=labels))))


def test_a_path_in_which_the_node_finds_no_data_is_only_listed():
    service = backed_up([MEDIA], done=True, left_out=[bind_name("/media")])
    summary = report(view_of(SITE, node(), service), NIGHT)
    assert (summary.data_error, [row.state for row in summary.missing_data]) == ("", ["no data"])
    assert not problems_of(service, SITE)


@pytest.mark.parametrize(
    ("mounts", "result"), [([DATA, MEDIA], {"done": True, "snapshot": "s"}), ([MEDIA], {"error": "no volume"})]
)
def test_a_node_of_the_last_release_cannot_leave_a_path_out_silently(mounts, result):
    service = backed_up(mounts, node(OLDEST_LEVEL), **result)
    assert siterequests.find_failures(view_of(SITE, service)) == {"db.1": "upgrade node a to back up /srv/media"}


def test_the_label_is_accepted_for_a_deployed_service_with_only_a_path():
    backuplabels.check_mounts(deployed(labels={"shoal.backup": "@hourly"}, mounts=[MEDIA]).spec)


def test_an_order_names_the_sites_key_without_revealing_it():
    secrets = order_of(deployed()).secrets
    for content in (SITE.settings.key, SITE.settings.credentials):
        assert any(fingerprints.matches(secret, content + b"\r\n") for secret in secrets)
    assert not any(fingerprints.matches(secret, SITE.settings.key[::-1] + b"x") for secret in secrets)


def test_the_credentials_of_many_running_backups_are_digested_once(monkeypatch):
    digested = []
    monkeypatch.setattr(sealing, "derived_key", lambda content, _: digested.append(content) or bytes(32))
    contents = [b"RESTIC_PASSWORD=one of many %d" % number for number in range(20)]
    for content in contents * 2:
        backups.list_secret_files(None, content)
    fingerprints.fingerprint_of.cache_clear()
    assert digested == contents


def test_a_listing_has_one_row_for_each_path():
    services = [
        deployed("blog", mounts=[bind("/srv/blog/data")], status=WAITING),
        deployed("shop", mounts=[bind("/srv/shop/data")]),
        deployed("jobs", mounts=[replace(bind("/srv/shop/data"), target="/other")]),
    ]
    rows = listing.list_volumes(view_of(node(), *services), {"a": []})
    assert sorted((row.path, sorted(row.slots)) for row in rows) == [
        ("/srv/blog/data", ["blog.1"]),
        ("/srv/shop/data", ["jobs.1", "shop.1"]),
    ]
