"""A rollback opens no address that is protected now. A small model of the proxy judges generated pairs of labels."""

import random
from collections import defaultdict

import pytest

from api.rules.labels import accesscontrol, httplabels
from api.types.swarm import ServiceSpec

WIDE_SUBNET, NARROW_SUBNET = "10.0.0.0/8", "10.1.0.0/16"
PROTECTIONS = {
    "allow": [WIDE_SUBNET, NARROW_SUBNET],
    "basic-auth": ["secret:one", "secret:two"],
    "forward-auth": ["service:login/verify"],
}
HOSTS = ["a.shop.test", "b.shop.test", "c.shop.test", "*.shop.test"]
PATHS = ["/", "/admin", "/admin/public", "/api"]
REQUESTS = [(host.replace("*", "d"), f"{path.rstrip('/')}/page") for host in HOSTS for path in PATHS]


def make_spec(options):
    options = {"port": "80", "tls": "internal"} | options
    return ServiceSpec(labels={httplabels.PREFIX + name: value for name, value in options.items()})


def find_protections(spec, host, path):
    """Returns the names of the options that a request must pass, or None if it has no route."""
    values = find_values(spec, host, path)
    return None if values is None else set(values)


def find_values(spec, host, path):
    """Returns the options that a request must pass with their values, or None if it has no route."""
    own = defaultdict(dict)
    for label, value in spec.labels.items():
        route, _, option = label.removeprefix(httplabels.PREFIX).rpartition(".")
        own[route][option] = value
    routes = [own[""] | options for options in own.values()]
    for name in (host, "*." + host.partition(".")[2]):
        matches = [
            (prefix, route)
            for route in routes
            for prefix in route.get("path", "/").split(",")
            if name in route["host"].split(",") and path.startswith(prefix.rstrip("/") + "/")
        ]
        if matches:
            _, route = max(matches, key=lambda match: len(match[0]))
            return {option: route[option] for option in PROTECTIONS if route.get(option, "off") != "off"}
    return None


def draw_routes(draw, *, is_at_limit=False):
    """Returns the prefixes of the routes' labels, and the labels without protections."""
    while True:
        prefixes, options = ["", *(f"route.{name}." for name in draw.sample("xyz", draw.randrange(3)))], {}
        for prefix in prefixes:
            options[f"{prefix}port"] = "80"  # a route exists only if it has a label
            if not prefix or draw.random() < 0.5:
                options[f"{prefix}host"] = ",".join(draw.sample(HOSTS, draw.choice([1, 1, 2])))
            if draw.random() < (0.7 if prefix else 0.1):
                options[f"{prefix}path"] = ",".join(draw.sample(PATHS, draw.choice([1, 1, 2])))
            if draw.random() < 0.1:
                options[f"{prefix}strip-prefix"] = "true"
        if is_at_limit:
            for number in range(httplabels.ROUTES_MAX - len(prefixes)):
                options[f"route.other{number}.host"] = f"other{number}.test"
        if httplabels.routes(make_spec(options).labels):
            return prefixes, options


def draw_spec(draw, routes):
    prefixes, options = routes
    drawn = {}
    for prefix in prefixes:
        for option, values in PROTECTIONS.items():
            if draw.random() < 0.25:
                drawn[prefix + option] = draw.choice([*values, "off"])
    return make_spec(options | drawn)


@pytest.mark.parametrize(("is_at_limit", "pairs"), [(False, 500), (True, 100)])
def test_no_protected_address_becomes_open(is_at_limit, pairs):
    for seed in range(pairs):
        draw = random.Random(seed)
        earlier, present = (draw_spec(draw, draw_routes(draw, is_at_limit=is_at_limit)) for _ in range(2))
        result = accesscontrol.with_protection(earlier, present)
        httplabels.check(result)
        for request in REQUESTS:
            before, now, after = (find_protections(spec, *request) for spec in (earlier, present, result))
            assert (before is None) == (after is None), (seed, request)
            assert after is None or (now or set()) <= after, (seed, request)


def test_with_the_same_routes_an_address_gets_the_protections_of_both_versions_and_no_others():
    for seed in range(1500):
        draw = random.Random(seed)
        routes = draw_routes(draw)
        earlier, present = draw_spec(draw, routes), draw_spec(draw, routes)
        result = accesscontrol.with_protection(earlier, present)
        for request in REQUESTS:
            before, now, after = (find_values(spec, *request) for spec in (earlier, present, result))
            expected = None if before is None else before | now
            if before and before.get("allow") == NARROW_SUBNET:  # an earlier restriction returns
                expected["allow"] = NARROW_SUBNET
            assert after == expected, (seed, request)


def test_a_further_route_keeps_its_wider_list_of_clients():
    routes = {"host": "a.shop.test", "route.api.path": "/api"}
    earlier = make_spec(routes | {"allow": WIDE_SUBNET})
    present = make_spec(routes | {"allow": NARROW_SUBNET, "route.api.allow": WIDE_SUBNET})
    result = accesscontrol.with_protection(earlier, present)
    assert find_values(result, "a.shop.test", "/page") == {"allow": NARROW_SUBNET}
    assert find_values(result, "a.shop.test", "/api/page") == {"allow": WIDE_SUBNET}


def test_a_further_route_that_returns_inherits_the_protection():
    earlier = make_spec({"host": "a.shop.test", "route.old.host": "b.shop.test"})
    present = make_spec({"host": "a.shop.test", "basic-auth": "secret:one"})
    assert find_protections(accesscontrol.with_protection(earlier, present), "b.shop.test", "/") == {"basic-auth"}


def test_a_name_that_returns_to_a_route_with_another_password_file_is_protected():
    earlier = make_spec({"host": "a.shop.test", "route.x.host": "b.shop.test,c.shop.test"})
    further = {"route.x.host": "b.shop.test", "route.x.basic-auth": "secret:two"}
    result = accesscontrol.with_protection(
        earlier, make_spec({"host": "a.shop.test", "basic-auth": "secret:one"} | further)
    )
    assert [find_protections(result, f"{name}.shop.test", "/") for name in "abc"] == [{"basic-auth"}] * 3


def test_a_name_that_a_wildcard_serves_again_stays_protected():
    earlier = make_spec({"host": "*.shop.test,a.shop.test"})
    protected = {"route.x.host": "b.shop.test,a.shop.test", "route.x.basic-auth": "secret:one"}
    result = accesscontrol.with_protection(earlier, make_spec({"host": "*.shop.test"} | protected))
    found = [find_protections(result, f"{name}.shop.test", "/") for name in "abc"]
    assert found == [{"basic-auth"}, {"basic-auth"}, set()]
