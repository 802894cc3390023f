"""The managers' side of the options of HTTP routes: labels, secrets, and what nodes get."""

import msgspec
import pytest
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument
from api.rules.labels import httplabels, httppolicy
from api.types.httpproxy import HttpBackend, RateLimit
from api.types.objects import NodeDescription, Service
from api.types.secret import DependencySpec, Kind, Secret
from api.types.swarm import ServiceSpec
from manager import operations as ops
from manager.controlapi.secrets import DependencyMutations
from manager.dispatcher.networks import NetworkState
from manager.httpproxy import dnssettings
from manager.httpproxy.report import proxy_problems, route_report
from manager.httpproxy.routes import route_of
from manager.labels import names
from manager.store.store import Store
from tests.support import manager_networks as nets
from tests.support.controlapi import api, spec
from tests.support.manager_store import new_store
from tests.support.users import BCRYPT, SHA512


def routed(options: dict[str, str], name: str = "web") -> ServiceSpec:
    given = {"host": "shop.test", "port": "80", "tls": "off"} | options
    return replace(spec(name), labels={httplabels.PREFIX + key: value for key, value in given.items()})


async def create(store: Store, kind: Kind, name: str, text: str) -> None:
    operation = ops.CreateDependency(kind=kind, spec=DependencySpec(name=name, data=text.encode()))
    await DependencyMutations(store).create(operation)


def test_a_further_route_has_the_options_of_the_main_one_unless_it_sets_them() -> None:
    main = {"allow": "10.0.0.1/8, ::1", "basic-auth": "secret:users", "rate-limit": "5/m", "header.X-A": "1"}
    api = {"path": "/api", "port": "81", "basic-auth": "off", "header.x-a": "2", "body-limit": "1M"}
    service = routed(main | {f"route.api.{key}": value for key, value in api.items()})
    first, second = httplabels.routes(service.labels)
    assert (first.name, first.policy.users_secret, first.policy.headers) == ("", "users", (("x-a", "1"),))
    assert (second.name, second.hosts, second.backend.port) == ("api", ("shop.test",), 81)
    assert (second.policy.users_secret, second.policy.headers, second.policy.body_limit) == ("", (("x-a", "2"),), 2**20)
    assert second.policy.allow == ("10.0.0.0/8", "::1/128")
    assert second.policy.rate_limit == RateLimit(requests=5, period_s=60)
    assert not names.find_warnings(service)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        *(
            ({"allow": value}, "expected an address")
            for value in ("", "a", "10.0.0.0/8,", "::1%a b", "1.1.1.1 || TRUE")
        ),
        *(({"basic-auth": value}, "expected secret:NAME") for value in ("", "users", "secret:", "false")),
        *(
            ({"forward-auth": value}, "expected service:NAME/PATH")
            for value in ("", "http://auth/", "service:auth", "service:a b/", "service:auth/a b", "service:auth/\n")
        ),
        ({"forward-auth-headers": "Remote-User, Host"}, "expected up to 20 header names"),
        *(({f"header.{value}": "1"}, "expected a header name") for value in ("", "a b", "a:b", "Content-Length")),
        *(({"header.X-A": value}, "one line of ASCII") for value in ("a\r\nb: c", "ü")),
        ({"header.X-A": "a" * 2000, "header.X-B": "b" * 2000}, "limited to 4 kB"),
        *(({"redirect": value}, "expected a host name") for value in ("https://a.test", "*.a.test", "a.test/b")),
        *(({name: "off"}, "expected true or false") for name in ("compress", "strip-prefix", "maintenance", "log")),
        ({"maintenance-page": "secret:a"}, "expected config:NAME"),
        *(({"rate-limit": value}, "per second, minute or hour") for value in ("10", "0/s", "1/d")),
        *(({"body-limit": value}, "expected a size") for value in ("0", "-1", "much")),
        ({"tls": "dns:"}, "expected acme"),
        ({"route.a.port": "0", "route.a.path": "/a"}, r"invalid label shoal\.http\.route\.a\.port"),
        ({"route.a.port": "81"}, r"has the route shop\.test twice"),
        *(({label: "/a"}, "a route's name") for label in ("route.A.path", "route..path")),
        *(
            ({label: "1"}, "unknown label")
            for label in ("basicauth", "route.a.basicauth", "route.a", "route.a.route.b")
        ),
        ({"tls": "acme", "route.a.path": "/a", "route.a.tls": "internal"}, "has one certificate"),
        ({f"route.r{n}.path": f"/{n}" for n in range(10)}, "the limit is 10"),
        ({f"route.{r}.host": ",".join(f"{r}{n}.test" for n in range(25)) for r in "ab"}, "the limit is 50"),
    ],
)
def test_invalid_options_are_refused(options: dict[str, str], reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason):
        httplabels.check(routed(options))


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "has 0 users"),
        *((value, "line 1 is not USER:HASH") for value in ("ann:secret", "ann:", f"{BCRYPT} groups a")),
        (f"a b{BCRYPT}", "line 1 has an invalid user name"),
        ("ann:$apr1$secret$" + "a" * 22, "htpasswd -nB"),
        (BCRYPT.replace("$05$", "$14$"), "cost above 10"),
        (f"{BCRYPT}\n{SHA512.replace('bob', 'ann')}", "line 2 repeats a user"),
    ],
)
def test_invalid_users_are_refused_without_quoting_them(text: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason) as raised:
        httppolicy.read_users(text.encode())
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize(
    "line",
    [
        *("DNS_PROVIDER=exec", "DNS_PROVIDER=manual", "DNS_PROVIDER=--help", "DNS_PROVIDER=", "DNS_RESOLVERS=-a"),
        *("LD_PRELOAD=hidden", "PATH=hidden", "CF_API_TOKEN_FILE=hidden", "hidden", "DNS_PROPAGATION_CHECK=no"),
    ],
)
def test_dns_credentials_cannot_run_programs_or_read_files(line: str) -> None:
    valid = "# comment\r\nDNS_PROVIDER=hetzner\r\nexport HETZNER_API_KEY='hidden'\r\n"
    assert dnssettings.read(valid.encode()).variables == {"HETZNER_API_KEY": "hidden"}
    with pytest.raises(ValueError, match=r"line|DNS_") as raised:
        dnssettings.read((valid + line).encode())
    assert "hidden" not in f"{raised.value} {dnssettings.read(valid.encode())}"


@pytest.mark.parametrize(
    ("kind", "option", "value", "good", "bad"),
    [
        ("secret", "basic-auth", "secret:", f"# users\r\n{BCRYPT}\r\n\r\n", "ann:secret"),
        ("secret", "tls", "dns:", "DNS_PROVIDER=hetzner", "hetzner"),
        ("config", "maintenance-page", "config:", "<p>", "a" * 40_000),
    ],
    ids=["users", "dns", "page"],
)
async def test_secrets_and_configs_of_a_route_must_be_valid_and_cannot_be_removed(
    kind: Kind, option: str, value: str, good: str, bad: str
) -> None:
    store, writes, _ = await api()
    await create(store, kind, "good", good)
    await create(store, kind, "bad", bad)

    async def use(name: str) -> None:
        options = {"route.a.host": "a.test", f"route.a.{option}": value + name}
        await writes.create_service(ops.CreateService(spec=routed(options)))

    for name, reason in (("absent", "not found"), ("bad", "cannot use")):
        with pytest.raises(InvalidArgument, match=reason):
            await use(name)
    await use("good")
    with pytest.raises(InvalidArgument, match="in use by the following service: web"):
        await DependencyMutations(store).remove(ops.RemoveDependency(kind=kind, ref="good"))
    with pytest.raises(Conflict, match=r"route a\.test is already in use"):
        await writes.create_service(ops.CreateService(spec=routed({"host": "a.test"}, "other")))


async def test_nodes_get_the_hashes_once_the_secret_exists_and_do_not_store_them() -> None:
    store, _ = new_store()
    node = replace(nets.node("n1", "192.168.0.1"), description=NodeDescription())
    service = nets.service(**routed({"basic-auth": "secret:users", "forward-auth": "service:auth/"}).labels)
    await nets.fill(store, nets.network(ingress=True), node, service)
    state = NetworkState()
    state.refresh(store.view(), None)
    assert next(iter(nets.desired_networks(state, store, "n1").services.values())).http.routes[0].users is None
    assert "secret 'users' not found" in next(proxy_problems(store.view(), {})).why
    async with store.watch(("secrets",)) as watch:
        await nets.fill(store, Secret(id="s1", spec=DependencySpec(name="users", data=BCRYPT.encode())))
        state.refresh(store.view(), (await watch.next()).changes)
    (entry,) = nets.desired_networks(state, store, "n1").services.values()
    assert entry.http.routes[0].users.lines == BCRYPT
    assert BCRYPT not in repr(entry) + msgspec.json.encode(entry.without_keys).decode()
    assert "there is no service auth with a route" in next(proxy_problems(store.view(), {})).why
    assert route_report(store.view(), service, {}, 0).options == ["basic-auth", "forward-auth"]


def test_only_another_port_replaces_the_tasks_and_each_keeps_its_own_until_then() -> None:
    same, other = {"route.a.path": "/a"}, {"route.a.path": "/a", "route.a.port": "81"}
    for before, after, replaced, ports in (
        ({}, same | {"allow": "::1"}, False, [80, 80]),
        (other, {}, False, [80]),
        ({}, other, True, [80, 81]),
        (other, other | {"route.a.port": "82"}, True, [80, 81]),
        (other, other | {"port": "81", "route.a.port": "80"}, True, [80, 81]),
        ({}, same | {"port": "90"}, True, [80, 80]),
    ):
        own, wanted = routed(before).labels, routed(after)
        assert httplabels.replaces_task(own, wanted) == replaced
        route = route_of(new_store()[0].view(), Service(id="svc", spec=wanted), [nets.task("t", "::", labels=own)])
        backends = [HttpBackend(port=port) for port in ports]
        assert [
            served_route.outdated_backends.get("t", served_route.backend) for served_route in route.served
        ] == backends
        assert [route.backend for route in httplabels.routes(httplabels.with_backends(wanted.labels, own))] == backends


def test_a_route_with_its_own_host_inherits_no_redirect() -> None:
    labels = routed({"redirect": "shop.test", "route.a.path": "/a", "route.b.host": "b.test"}).labels
    assert [route.policy.redirect for route in httplabels.routes(labels)] == ["shop.test", "shop.test", ""]
