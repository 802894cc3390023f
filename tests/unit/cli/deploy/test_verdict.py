"""What a deployment takes away, and which services return after it has broken an address."""

import io

import pytest

from api.rules.rollout.addresses import Address
from api.rules.rollout.returning import choose_returning
from cli.progress import Progress
from cli.swarm.deploy.apply.terms import Evidence, Scope
from cli.swarm.deploy.model import IMAGE_ID
from cli.swarm.deploy.plan import withdrawals
from cli.swarm.deploy.plan.plan import Plan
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
        (BACKUP, DATA, "s_a will no longer be backed up by its label"),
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


OLD, NEW = ({"image": f"app@sha256:{digit * 64}"} for digit in "12")
JOB = {"deploy": {"mode": "replicated-job"}}


def terms_of(before, after, evidence=None):
    """All services of `after` have changed."""
    earlier, changed = specs_of(before), frozenset(specs_of(after))
    plan = Plan(
        stack=stack_of(after)[0],
        current={name: Deployed(name, 1, spec) for name, spec in earlier.items()},
        removed_last=sorted(earlier.keys() - changed),
        changed=changed,
        replaced=changed,
    )
    return Scope(plan, list(earlier.values())).list_terms(600, evidence)


def returning(before, after, owners=("s_web",)):
    terms = terms_of(before, after)
    return choose_returning(terms, {*terms.services, *terms.removed}, owners)


def redirected(hosts, target):
    return {"labels": routed(hosts)["labels"] | {"shoal.http.redirect": target}}


@pytest.mark.parametrize(
    ("after", "renamed"),
    [
        (routed("b.test"), {"http://b.test"}),
        (routed("b.test,c.test"), {"http://b.test", "http://c.test"}),
        (redirected("a.test,b.test", "b.test"), {"http://b.test"}),
        (redirected("b.test,www.b.test", "b.test"), {"http://b.test"}),
        (routed("a.test,b.test"), set()),
        (PORT, set()),
    ],
)
def test_a_host_name_is_compared_with_the_one_that_it_replaces(after, renamed):
    evidence = Evidence(worked={"http://a.test": "s_web"}, statuses={"http://a.test": 200})
    terms = terms_of({"web": routed("a.test")}, {"web": after}, evidence)
    assert terms.renamed == renamed
    assert renamed <= terms.worked.keys() & terms.pages


def test_a_recorded_address_that_is_no_url_stops_no_deployment():
    evidence = Evidence(worked={"http://[": "s_web", "http://a.test": "s_web"})
    assert terms_of({"web": routed("a.test")}, {"web": routed("b.test")}, evidence).renamed == {"http://b.test"}


RESERVES = {"deploy": {"resources": {"reservations": {"memory": "1073741824"}}}}


@pytest.mark.parametrize(
    ("front", "backend", "order"),
    [
        (routed("a.test"), {}, "start-first"),
        ({"deploy": routed("a.test")}, {}, "start-first"),
        ({}, {}, "stop-first"),
        (routed("a.test"), DATA, "stop-first"),
        (routed("a.test"), RESERVES, "stop-first"),
        (routed("a.test"), {"network_mode": "host"}, "stop-first"),
        (routed("a.test"), {"labels": {"shoal.exclusive": "true"}}, "stop-first"),
        (routed("a.test"), {"deploy": {"update_config": {"order": "stop-first"}}}, "stop-first"),
    ],
)
def test_the_backend_of_a_routed_service_starts_first_unless_it_has_a_conflict(front, backend, order):
    depends = {"depends_on": {"app": {"condition": "service_started"}}}
    specs = specs_of({"nginx": front | depends, "app": backend, "scheduler": {}})
    assert (specs["s_app"].update_config.order or "stop-first") == order
    assert specs["s_scheduler"].update_config.order != "start-first"


def test_every_changed_service_returns_but_no_migration():
    services = {"web": PORT, "api": {}, "blog": routed("blog.test"), "migrate": JOB}
    assert returning(services, services) == {"s_web", "s_api", "s_blog"}


@pytest.mark.parametrize(
    ("before", "after", "returns"),
    [
        (OLD, OLD, True),
        (OLD, {"image": OLD["image"].replace("app", "app:2")}, True),
        (OLD, NEW, False),
        ({"image": "app:1"}, {"image": "app:1"}, False),
        ({"labels": {IMAGE_ID: "sha256:1"}}, {"labels": {IMAGE_ID: "sha256:1"}}, True),
        ({"labels": {IMAGE_ID: "sha256:1"}}, {"labels": {IMAGE_ID: "sha256:2"}}, False),
    ],
)
def test_a_service_with_data_returns_with_the_same_image_or_for_its_own_address(before, after, returns):
    services = {"db": DATA | before}, {"db": DATA | after}
    assert returning(*services) == ({"s_db"} if returns else set())
    assert returning(*services, owners=["s_db"]) == {"s_db"}


def test_a_renamed_database_stays_with_another_image():
    old, new = ({"image": f"postgres@sha256:{digit * 64}"} for digit in "12")
    before = {"db": DATA | old, "web": OLD, "cache": OLD}
    renamed, upgraded = ({"pg": DATA | image, "web": NEW} for image in (old, new))
    everything = {"s_db", "s_pg", "s_web", "s_cache"}
    assert returning(before, upgraded) == {"s_web", "s_cache"}
    assert returning(before, upgraded, owners=["s_pg"]) == returning(before, renamed) == everything


def test_an_app_that_was_split_returns_as_a_whole():
    assert returning({"app": DATA | OLD}, {"web": DATA | NEW, "jobs": DATA | NEW}) == {"s_app", "s_web", "s_jobs"}


def test_a_service_with_data_stays_if_any_version_to_which_it_may_return_has_another_image():
    (old,), (new,) = (specs_of({"db": DATA | image}).values() for image in (OLD, NEW))
    plan = Plan(stack=stack_of({"db": DATA | NEW})[0], current={"s_db": Deployed("db", 1, new)})
    assert Scope(plan, [new, old]).list_terms(600, None).services["s_db"].may_upgrade_files
    assert not Scope(plan, [new]).list_terms(600, None).services["s_db"].may_upgrade_files


@pytest.mark.parametrize(("image", "is_database"), [("redis:7", True), ("app:7", False)])
def test_the_terms_tell_a_databases_image(image, is_database):
    plan = Plan(stack=stack_of({"db": DATA | {"image": image}})[0], current={})
    assert Scope(plan, []).list_terms(600, None).services["s_db"].has_database_image is is_database


@pytest.mark.parametrize(
    ("order", "shares", "expected"),
    [("start-first", "true", {"s_api"}), ("start-first", "false", set()), ("stop-first", "true", set())],
)
def test_another_image_returns_only_if_both_versions_may_write_at_once(order, shares, expected):
    api = DATA | {"deploy": {"update_config": {"order": order}, "labels": {"shoal.share-volumes": shares}}}
    assert returning({"api": api | OLD}, {"api": api | NEW}) == expected


def test_a_removed_service_returns_also_beside_a_database_that_stays():
    assert returning({"old": {}, "db": DATA | OLD}, {"db": DATA | NEW}) == {"s_old"}


def test_a_new_service_goes_only_for_its_own_address_or_with_a_removal():
    assert returning({"api": {}}, {"api": {}, "web": PORT, "cache": {}}) == {"s_api", "s_web"}
    assert returning({"api": {}}, {"backend": {}}) == {"s_api", "s_backend"}


def test_a_service_that_asks_for_no_rollback_gets_none():
    web = PORT | {"deploy": {"update_config": {"failure_action": "pause"}}}
    assert returning({"web": web}, {"web": web}) == set()
    assert returning({"web": web, "old": {}}, {"web": web}) == set()


def test_a_log_gets_no_line_for_the_passing_of_time():
    stream = io.StringIO()
    with Progress(stream) as progress:
        for line in ("2 times in 36 s", "2 times in 37 s", "3 times in 38 s"):
            progress.show(line)
    assert stream.getvalue().splitlines() == ["2 times in 36 s", "3 times in 38 s"]
