"""What a deployment takes away, and which services return after it has broken an address."""

from __future__ import annotations

import io

import pytest

from cli.progress import Progress
from cli.swarm.deploy.apply import verdict
from cli.swarm.deploy.apply.verdict import Address
from cli.swarm.deploy.plan import withdrawals
from cli.swarm.deploy.swarm import Deployed
from tests.unit.cli.deploy.test_translation import stack_of

DATA = {"volumes": [{"type": "bind", "source": "/srv/data", "target": "/data"}]}
PORT = {"ports": [{"target": 80, "published": "8080"}]}
BACKUP = DATA | {
    "labels": {
        "shoal.backup": "@daily",
        "shoal.backup.binds": "/data",
        "shoal.backup.repository": "/backups",
        "shoal.backup.secret": "backup",
    }
}


def routed(host):
    return {"labels": {"shoal.http.host": host, "shoal.http.port": "80", "shoal.http.tls": "off"}}


def specs_of(services):
    return {service.spec.name: service.spec for service in stack_of(services)[0].services}


def taken_away(before, after):
    present, planned = specs_of(before), specs_of(after)
    found = withdrawals.find(present, planned.values(), present.keys() - planned.keys())
    return [withdrawal.plan_line for withdrawal in found]


@pytest.mark.parametrize(
    ("before", "after", "line"),
    [
        (routed("a.test,b.test"), routed("b.test"), "a.test will no longer be served"),
        (PORT, {}, "port 8080/tcp will no longer be published"),
        (BACKUP, DATA, "s_a will no longer be backed up"),
    ],
)
def test_dropped_hosts_ports_and_backups_are_reported_unless_another_service_takes_them(before, after, line):
    assert taken_away({"a": before}, {"a": after}) == [line]
    assert taken_away({"a": before}, {"renamed": before}) == []
    assert taken_away({"a": after}, {"a": before}) == []


def below(path):
    return {"labels": routed("a.test")["labels"] | {"shoal.http.path": path}}


@pytest.mark.parametrize(
    ("before", "after", "lines"),
    [
        ({"a": routed("a.test")}, {"a": below("/api")}, ["a.test/ will no longer be served"]),
        ({"a": below("/apiary")}, {"a": below("/api")}, ["a.test/apiary will no longer be served"]),
        ({"a": routed("a.test")}, {"a": below("/api"), "b": routed("a.test")}, []),
        ({"a": below("/api/v1")}, {"a": below("/api")}, []),
        ({"a": below("/api")}, {"a": routed("a.test")}, []),
    ],
)
def test_a_path_that_no_route_covers_any_more_is_named(before, after, lines):
    assert taken_away(before, after) == lines


def test_a_host_name_that_a_wildcard_covers_stays():
    assert taken_away({"a": routed("a.shop.test")}, {"a": routed("*.shop.test")}) == []


def test_only_the_removal_of_a_working_address_asks_for_confirmation():
    (withdrawal,) = withdrawals.find(specs_of({"a": routed("a.test")}), specs_of({"a": {}}).values(), [])
    assert withdrawal.is_working([Address(name="https://a.test/shop", host="a.test", service="s_a", works=True)])
    assert not withdrawal.is_working([Address(name="https://b.test", host="b.test", service="s_a", works=True)])


def returning(services, changed, removed=()):
    stack, _ = stack_of(services)
    specs = specs_of(services)
    current = {name: Deployed("id", 1, spec) for name, spec in specs.items()}
    suspects = verdict.find_suspects([specs[name] for name in changed], current, changed)
    return verdict.choose_returning({"s_web"}, suspects, stack, current, removed)


def test_the_site_and_its_dependencies_are_rolled_back_but_no_database_or_other_site():
    needs = {"depends_on": {name: {"condition": "service_started"} for name in ("api", "db")}}
    services = {"web": PORT | needs, "api": {}, "db": DATA, "blog": routed("blog.test")}
    assert returning(services, ["s_web", "s_api", "s_db", "s_blog"]) == {"s_web", "s_api"}
    assert returning(services, ["s_db"]) == set()


def test_a_removed_service_returns_with_the_site_but_no_database_does():
    services = {"web": PORT, "api": {}, "db": DATA}
    assert returning(services, ["s_web", "s_api", "s_db"], ["s_old"]) == {"s_web", "s_api", "s_old"}


@pytest.mark.parametrize(
    ("order", "shares", "expected"),
    [("start-first", "true", {"s_api"}), ("start-first", "false", set()), ("stop-first", "true", set())],
)
def test_a_service_with_data_returns_only_if_both_versions_may_write_at_once(order, shares, expected):
    deploy = {"update_config": {"order": order}, "labels": {"shoal.share-volumes": shares}}
    assert returning({"web": PORT, "api": DATA | {"deploy": deploy}}, ["s_api"]) == expected


def test_without_a_declared_dependency_each_changed_service_may_be_the_cause():
    assert returning({"web": PORT, "api": {}}, ["s_api"]) == {"s_api"}


def test_a_service_that_asks_for_no_rollback_gets_none():
    pauses = {"deploy": {"update_config": {"failure_action": "pause"}}}
    assert returning({"web": PORT | pauses}, ["s_web"]) == set()


def test_a_log_gets_no_line_for_the_passing_of_time():
    stream = io.StringIO()
    with Progress(stream) as progress:
        for line in ("2 times in 36 s", "2 times in 37 s", "3 times in 38 s"):
            progress.show(line)
    assert stream.getvalue().splitlines() == ["2 times in 36 s", "3 times in 38 s"]
