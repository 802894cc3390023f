"""What a rollback of a stack keeps, and what its plan says about other stacks' host names."""

import pytest
from msgspec.structs import replace

from api.rules.labels import httplabels
from api.rules.stacks import rollbacks
from api.types.swarm import ContainerSpec, Mount, ServiceSpec, TaskSpec
from cli.swarm.deploy.plan import safeguards, sharedhosts, withdrawals

DATA = Mount(type="volume", source="data", target="/data")
UPLOADS = Mount(type="bind", source="/srv/uploads", target="/uploads")
LOGIN = {"forward-auth": "service:login/verify"}


def web(name="web", **options):
    labels = {f"shoal.http.{option}": value for option, value in ({"host": "a.test", "port": "80"} | options).items()}
    return ServiceSpec(name=name, labels=labels)


def database(labels, *mounts):
    labels = {f"shoal.backup.{name}".rstrip("."): value for name, value in labels.items()}
    return ServiceSpec(name="db", labels=labels, task_template=TaskSpec(container_spec=ContainerSpec(mounts=[*mounts])))


def roll_back(earlier, present):
    return safeguards.with_present_safeguards(earlier, {spec.name: spec for spec in present})


def test_a_login_stays_unless_its_own_service_goes():
    login, other = web("login", host="login.test"), ServiceSpec(name="other")
    assert roll_back([web(), login], [web(**LOGIN), login, other]) == [web(**LOGIN), login]
    present = [web(**LOGIN), login]
    assert roll_back([web()], present) == [web()]
    without_route = [web(), ServiceSpec(name="login")]
    assert roll_back(without_route, present) == without_route
    lost = safeguards.list_lost_protections([web()], {spec.name: spec for spec in present})
    assert lost == ["the forward-auth access rule of a.test"]


def test_a_protection_follows_its_route_and_no_other():
    allow = {"allow": "10.0.0.0/8"}
    hooks = web("hooks", path="/hooks")
    assert roll_back([web(), hooks], [web("renamed", **allow)]) == [web(**allow), hooks]


def test_a_protection_that_the_revision_has_returns():
    assert roll_back([web(allow="10.0.0.0/8")], [web()]) == [web(allow="10.0.0.0/8")]


def test_keeping_a_route_with_several_paths_is_no_change():
    present = web(**{"route.admin.path": "/admin,/private", "route.admin.allow": "10.0.0.0/8"})
    assert roll_back([web()], [present]) == [present]


@pytest.mark.parametrize(
    ("earlier", "present", "kept"),
    [
        (database({}, DATA), database({"": "@daily"}, DATA), {"": "@daily"}),
        (database({"": "@daily"}, DATA), database({}, DATA), {"": "@daily"}),
        (database({}), database({"": "@daily"}, DATA), {}),
        (database({}, DATA), database({"": "@daily", "binds": "/uploads"}, DATA, UPLOADS), {"": "@daily"}),
        (
            database({"": "@daily", "keep": "last=1", "command": "old", "binds": "/uploads"}, DATA, UPLOADS),
            database({"": "@hourly", "keep": "daily=30", "command": "new"}, DATA),
            {"": "@hourly", "keep": "daily=30", "command": "old", "binds": "/uploads"},
        ),
    ],
    ids=["added", "removed", "no data then", "no directory then", "changed"],
)
def test_backups_stay_as_far_as_the_earlier_spec_has_data(earlier, present, kept):
    assert roll_back([earlier], [present])[0].labels == database(kept).labels


@pytest.mark.parametrize(
    ("other", "own_hosts", "taken"),
    [
        (web(), [], {"a.test"}),
        (web(), ["a.test"], set()),
        (web(priority="5"), [], set()),
        (web(path="/api"), [], set()),
    ],
)
def test_a_host_name_is_taken_only_if_its_return_would_take_requests(other, own_hosts, taken):
    assert rollbacks.find_taken_hosts(web(), own_hosts, httplabels.routes(other.labels)) == taken


@pytest.mark.parametrize(
    ("earlier", "present", "expected"),
    [
        (web(host="a.test,b.test", redirect="b.test"), None, web()),
        (web(**{"route.b.host": "b.test", "route.b.allow": "10.0.0.0/8"}), None, web()),
        (web(**{"route.www.host": "www.test", "route.www.redirect": "b.test", "host": "a.test,b.test"}), None, web()),
        (web(host="b.test"), web(host="c.test", port="81"), web(host="c.test", protocol="http")),
        (web(host="b.test"), None, ServiceSpec(name="web")),
    ],
)
def test_a_spec_without_a_taken_name_has_valid_routes(earlier, present, expected):
    assert rollbacks.without_hosts(earlier, {"b.test"}, present) == expected


def test_a_site_that_has_moved_keeps_its_names_and_gets_its_earlier_protection():
    further = {"route.www.host": "www.test", "route.www.redirect": "b.test"}
    admin = {"route.admin.host": "b.test", "route.admin.path": "/admin", "route.admin.basic-auth": "secret:users"}
    earlier = web(host="b.test", tls="secret:b", **further, **admin)
    routes = httplabels.routes(rollbacks.without_hosts(earlier, {"b.test"}, web(host="www.test")).labels)
    assert {(route.hosts, route.tls) for route in routes} == {(("www.test",), "acme")}
    assert [httplabels.match(routes, "www.test", path).policy.users_secret for path in ("/", "/admin/")] == [
        "",
        "users",
    ]


@pytest.mark.parametrize("hosts", ["a.test,b.test", "b.test"])
def test_a_host_name_that_returns_is_no_way_around_a_protection(hosts):
    present = web(**{"route.admin.path": "/admin", "route.admin.basic-auth": "secret:users"})
    (spec,) = roll_back([web(host=hosts, **{"route.api.host": "api.test"})], [present])
    routes = httplabels.routes(spec.labels)
    addresses = [("b.test", "/"), ("b.test", "/admin/"), ("api.test", "/admin/")]
    assert [httplabels.match(routes, *address).policy.users_secret for address in addresses] == ["", "users", ""]


OFFICE = {"allow": "10.0.0.0/8"}


@pytest.mark.parametrize(
    "earlier",
    [
        web(**{"route.admin.host": "admin.test", "route.api.path": "/api", "route.api.port": "81"}),
        web(host="a.test,admin.test", **{"route.api.path": "/api", "route.api.port": "81"}),
    ],
)
@pytest.mark.parametrize(
    "present",
    [
        [web(), web("admin", host="admin.test", **OFFICE)],
        [web("front"), web(host="admin.test", **OFFICE)],
        [web(**{"route.admin.host": "admin.test", "route.admin.allow": "10.0.0.0/8"})],
    ],
)
def test_a_public_host_name_gets_no_protection_from_another(earlier, present):
    routes = httplabels.routes(roll_back([earlier], present)[0].labels)
    for path in ("/", "/api/"):
        found = [httplabels.match(routes, host, path) for host in ("a.test", "admin.test")]
        assert [route.policy.allow for route in found] == [(), ("10.0.0.0/8",)]
        before = [httplabels.match(httplabels.routes(earlier.labels), host, path) for host in ("a.test", "admin.test")]
        assert [route.backend for route in found] == [route.backend for route in before]


def test_a_route_that_cannot_be_split_is_protected_as_a_whole():
    further = {f"route.r{number}.host": f"r{number}.test" for number in range(1, httplabels.ROUTES_MAX)}
    present = web(**{"route.admin.host": "admin.test", "route.admin.allow": "10.0.0.0/8"})
    (spec,) = roll_back([web(host="a.test,admin.test", **further)], [present])
    assert httplabels.match(httplabels.routes(spec.labels), "admin.test", "/").policy.allow == ("10.0.0.0/8",)


def test_a_protection_that_follows_a_renamed_site_is_named():
    kept = safeguards.list_kept([web()], {"web": web(host="staging.test", **OFFICE)})
    assert kept == ["the allow access rule of a.test"]


def test_a_login_returns_to_its_earlier_path_only_with_its_service():
    login = web("login", host="login.test")
    old, new = (replace(login, task_template=TaskSpec(container_spec=ContainerSpec(image=image))) for image in "ab")
    present = web(**{"forward-auth": "service:login/v2"})
    assert roll_back([web(**LOGIN), old], [present, new]) == [web(**LOGIN), old]
    assert roll_back([web(**LOGIN), new], [present, new]) == [present, new]
    assert roll_back([web(), old], [present, new]) == [present, old]


def test_a_plan_names_the_service_that_keeps_serving_a_withdrawn_name():
    (withdrawal,) = withdrawals.find({"web": web(host="a.test,b.test")}, [web()], [])
    assert sharedhosts.with_server(withdrawal, [web("api", host="b.test", path="/api")]) == withdrawal
    named = sharedhosts.with_server(withdrawal, [web("low", host="b.test"), web("high", host="b.test", priority="2")])
    assert named.plan_line == "b.test will no longer be served by this stack, but by high"


def test_a_plan_names_the_paths_that_a_priority_does_not_take():
    old = web("old", **{"route.admin.path": "/admin"})
    (note,) = sharedhosts.describe_remaining_paths([web(priority="1")], [old])
    assert note.startswith("old: still serves a.test/admin")
    assert not list(sharedhosts.describe_remaining_paths([web(path="/api", priority="1")], [old]))
