"""A task is not served without the protection that it was deployed behind."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.labels import accesscontrol, httplabels, httppolicy
from api.types.objects import Endpoint, Service, Task, TaskState, UpdateStatus, VirtualIP
from api.types.secret import DependencySpec, Secret
from api.types.swarm import EndpointSpec, PortConfig, ServiceSpec, UpdateConfig
from manager import operations as ops
from manager.controlapi.secrets import DependencyMutations
from manager.dispatcher.networks import entries_of
from manager.httpproxy import checks, renewal, x509
from manager.httpproxy.retained import routes_in_force
from manager.spec import protection
from tests.support import manager_networks as nets
from tests.support.controlapi import api, spec
from tests.support.users import BCRYPT
from tests.unit.manager import make
from tests.unit.manager.httpproxy.test_http_options import create, routed

ADMIN = {"route.admin.path": "/admin", "route.admin.basic-auth": "secret:users"}
LOGIN = {"basic-auth": "secret:users"}


def release(version: str, options: dict[str, str], **labels: str) -> ServiceSpec:
    return replace(spec(args=[version]), labels=routed(options).labels | labels)


class Site:
    """A service whose tasks start and end when the test says so."""

    async def create(self, first: ServiceSpec) -> Site:
        self.store, self.writes, _ = await api()
        for name in ("users", "others"):
            await create(self.store, "secret", name, BCRYPT)
        await self.writes.create_service(ops.CreateService(spec=first))
        self.task = self.start()
        return self

    @property
    def service(self) -> Service:
        return self.store.view().service_named("web")

    def put(self, task: Task) -> Task:
        self.store._memory.rows["tasks"].put(task)  # the store lets tasks in only as new ones
        return task

    def start(self) -> Task:
        task = make.task(self.service)
        return self.put(replace(task, labels=self.service.spec.labels, spec_version=self.service.spec_version))

    def stop(self, task: Task) -> None:
        self.put(replace(task, desired_state=TaskState.SHUTDOWN))

    async def update(self, new: ServiceSpec, **more: bool) -> None:
        await self.writes.update_service(
            ops.UpdateService(ref="web", spec=new, version=self.service.meta.version, **more)
        )

    async def remove_secret(self, name: str) -> None:
        await DependencyMutations(self.store).remove(ops.RemoveDependency(kind="secret", ref=name))

    def policy(self, path: str = "/", host: str = "shop.test"):
        routes = routes_in_force(self.service, self.store.view().tasks_of_service(self.service.id))
        matching = [(own, route) for route in routes if host in route.hosts for own in route.paths]
        return max((pair for pair in matching if path.startswith(pair[0])), key=lambda pair: len(pair[0]))[1].policy


async def test_a_rollback_keeps_the_protection_until_the_last_task_is_gone() -> None:
    site = await Site().create(release("1", {}))
    await site.update(release("2", ADMIN))
    assert site.policy("/admin/").users_secret == "users"
    site.stop(site.task)
    second = site.start()
    await site.update(release("1", {}), roll_back=True)
    assert (site.policy("/admin/a").users_secret, site.policy("/").users_secret) == ("users", "")
    with pytest.raises(InvalidArgument, match="in use"):
        await site.remove_secret("users")
    site.stop(second)
    assert site.policy("/admin/").users_secret == ""
    await site.remove_secret("users")


async def test_a_canary_keeps_the_protection_also_for_tasks_that_start_meanwhile() -> None:
    site = await Site().create(release("1", LOGIN, **{"shoal.canary": "1"}))
    await site.update(release("2", {}, **{"shoal.canary": "1"}))
    site.stop(site.task)
    restarted = site.put(replace(site.task, id="again", labels=site.service.spec.labels))
    assert site.policy().users_secret == "users"
    await site.writes.promote_service(ops.PromoteService(ref="web"))
    assert site.policy().users_secret == "users"
    site.stop(restarted)
    assert site.policy().users_secret == ""


async def test_a_protection_that_was_added_by_a_label_counts() -> None:
    site = await Site().create(release("1", {}))
    await site.update(release("1", LOGIN))
    await site.update(release("2", {}))
    await site.update(release("3", {}))
    assert site.policy().users_secret == "users"


async def test_a_protection_that_was_removed_by_a_label_ends_at_once_and_does_not_return() -> None:
    site = await Site().create(release("1", LOGIN))
    await site.update(release("1", {}))
    assert site.policy().users_secret == ""
    await site.update(release("2", {}))
    assert site.policy().users_secret == ""


async def test_new_host_names_and_paths_do_not_bypass_a_protection() -> None:
    site = await Site().create(release("1", LOGIN | {"route.pub.path": "/pub", "route.pub.basic-auth": "off"}))
    await site.update(release("2", {"host": "new.test, shop.test", "route.api.path": "/api"}))
    for host in ("new.test", "shop.test"):
        assert [site.policy(path, host).users_secret for path in ("/", "/api/", "/pub/")] == ["users", "users", ""]


async def test_protection_changes_apply_at_once_unless_they_only_admit_more() -> None:
    site = await Site().create(release("1", LOGIN | {"allow": "10.0.0.0/24"}))
    await site.update(release("2", {"basic-auth": "secret:others", "allow": "10.0.0.0/8, ::/0"}))
    assert (site.policy().users_secret, site.policy().allow) == ("others", ("10.0.0.0/24",))
    await site.update(release("2", {"allow": "192.0.2.0/24"}))
    assert site.policy().allow == ("192.0.2.0/24",)


async def test_a_private_address_stays_while_an_old_task_serves() -> None:
    ports = EndpointSpec(ports=[PortConfig(target_port=80, published_port=8080)])
    site = await Site().create(
        replace(spec(args=["1"]), endpoint_spec=ports, labels={"shoal.publish.8080": "127.0.0.1"})
    )
    await site.update(replace(spec(args=["2"]), endpoint_spec=ports))
    assert protection.published_addresses(site.service, [site.task]) == {8080: "127.0.0.1"}
    assert protection.published_addresses(site.service, [site.start()]) == {}


def test_a_private_port_stays_private_under_another_number() -> None:
    def endpoint(*numbers: tuple[int, int]) -> Endpoint:
        return Endpoint(
            ports=[PortConfig(published_port=published, target_port=target) for published, target in numbers]
        )

    old = make.task(make.service(task=make.template("old")))
    old = replace(old, labels={"shoal.publish.9000": "127.0.0.1"}, endpoint=endpoint((80, 80), (9000, 9000)))
    found = protection.published_addresses(make.service(version=2, endpoint=endpoint((80, 80), (9001, 9000))), [old])
    assert (found.get(9001), found.get(80)) == ("127.0.0.1", None)


@pytest.mark.parametrize(("address", "isolated"), [("127.0.0.1,::1", True), ("10.0.0.5", False), ("", False)])
async def test_other_stacks_cannot_reach_a_service_on_loopback(address: str, isolated: bool) -> None:
    store, _ = await nets.make_network_state(net=nets.network(ingress=True))
    endpoint = Endpoint(
        virtual_ips=[VirtualIP(network_id="net", addr="10.1.0.2/29")],
        ports=[PortConfig(target_port=80, published_port=8080)],
    )
    labels = {"shoal.publish.8080": address} if address else {}
    await nets.fill(store, Service(id="db", spec=ServiceSpec(name="db", labels=labels), endpoint=endpoint))
    assert [entry.isolated for entry in entries_of(store.view(), "db").values()] == [isolated]


async def test_a_secret_stays_while_an_update_can_roll_back_to_it() -> None:
    rules = UpdateConfig(failure_action="rollback")
    site = await Site().create(replace(release("1", LOGIN), update_config=rules))
    await site.update(replace(release("2", {"basic-auth": "secret:others"}), update_config=rules))
    with pytest.raises(InvalidArgument, match="in use"):
        await site.remove_secret("users")
    site.stop(site.task)
    await nets.fill(site.store, replace(site.service, update_status=UpdateStatus(state="updating")))
    with pytest.raises(InvalidArgument, match="in use"):
        await site.remove_secret("users")
    await nets.fill(site.store, replace(site.service, update_status=UpdateStatus(state="completed")))
    await site.remove_secret("users")


async def test_services_on_one_host_name_change_their_certificate_one_after_the_other() -> None:
    store, writes, _ = await api()
    now = store.clock.now_ns()
    ca = x509.new_ca("swarm", now - 10**16)
    for name, issued in (("older", now - 10**15), ("newer", now)):
        data = x509.issue("shop.test", *ca, issued).pem
        await nets.fill(store, Secret(id=name, spec=DependencySpec(name=name, data=data)))
    for name, tls in (("a", "secret:older"), ("b", "secret:newer"), ("c", "secret:older"), ("d", "internal")):
        await writes.create_service(ops.CreateService(spec=routed({"path": f"/{name}", "tls": tls}, name)))
    assert renewal.tls_sources_by_host(store.view()) == {"shop.test": "secret:newer"}


@pytest.mark.parametrize(
    "name", ["shoal.https.allow", "shoal.htp.route.a.allow", "Shoal.http.basic-auth", "shoal.allow"]
)
async def test_a_misspelled_protection_is_refused(name: str) -> None:
    _, writes, _ = await api()
    with pytest.raises(InvalidArgument, match="would leave the route open"):
        await writes.create_service(ops.CreateService(spec=release("1", {}, **{name: "10.0.0.0/8"})))
    on_container = replace(spec(labels={"shoal.http.allow": "10.0.0.0/8"}), labels=routed({}).labels)
    with pytest.raises(InvalidArgument, match="container label"):
        await writes.create_service(ops.CreateService(spec=on_container))


def test_ways_around_the_protection_get_a_warning() -> None:
    migrated = release("1", {}, **{"traefik.http.middlewares.a.ipallowlist.sourcerange": "10.0.0.0/8"})
    published = replace(release("1", LOGIN), endpoint_spec=EndpointSpec(ports=[PortConfig(target_port=80)]))
    assert "Traefik" in next(checks.find_warnings(migrated))
    assert "bypass" in next(checks.find_warnings(published))
    assert not list(checks.find_warnings(release("1", LOGIN)))


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (BCRYPT.replace("$", "$$"), "single"),
        (BCRYPT.replace("ann", "jürgen"), "user name"),
        (f"{BCRYPT}:staff", "third field"),
        ("ann:$5$rounds=10000$salt$" + "a" * 43, "rounds"),
    ],
)
def test_each_fault_of_a_password_file_has_its_own_message(line: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        httppolicy.read_users(line.encode())


GIT = {"path": "/git", "route.admin.path": "/git/admin", "route.admin.basic-auth": "secret:users"}
CODE = {"path": "/code", "strip-prefix": "true"}


@pytest.mark.parametrize(
    ("before", "after", "protected", "public"),
    [
        (GIT | {"strip-prefix": "/git"}, CODE, "/code/admin/", "/code/"),
        (GIT | {"strip-prefix": "true"}, CODE, "/code/admin/", None),
        (GIT | {"strip-prefix": "/git"}, {}, "/admin/", "/"),
        (ADMIN, CODE, "/code/admin/", "/code/"),
        (ADMIN | CODE | {"route.admin.strip-prefix": "false"}, CODE, "/code/admin/", "/code/"),
    ],
)
async def test_the_protection_follows_the_path_that_a_task_receives(before, after, protected, public) -> None:
    site = await Site().create(release("1", before))
    await site.update(release("2", after))
    assert site.policy(protected).users_secret == "users"
    assert public is None or not site.policy(public).controls_access
    site.stop(site.task)
    assert not site.policy(protected).controls_access


async def test_a_route_with_a_new_name_and_host_keeps_its_protection() -> None:
    site = await Site().create(release("1", {"route.ui.host": "ui.test", "route.ui.basic-auth": "secret:users"}))
    await site.update(release("2", {"host": "www.test, shop.test", "route.console.host": "console.test"}))
    found = [site.policy("/", host).users_secret for host in ("console.test", "www.test", "shop.test")]
    assert found == ["users", "", ""]


@pytest.mark.parametrize(
    ("before", "after", "allowed"),
    [
        ("10.0.0.0/24, fd00::/8", "0.0.0.0/0", ("10.0.0.0/24",)),
        ("10.0.0.0/24, 192.0.2.7/32", "10.0.0.0/8", ("10.0.0.0/24",)),
        ("10.0.0.0/24, 192.0.2.7/32", "10.0.0.0/25, 192.0.2.9/32", ("10.0.0.0/25", "192.0.2.9/32")),
        ("192.0.2.7/32", "192.0.2.7/32, 192.0.2.9/32", ("192.0.2.7/32",)),
        ("fd00::/8", "0.0.0.0/0", ("0.0.0.0/32",)),
    ],
)
async def test_an_address_may_be_replaced_at_once_but_no_list_grows(before, after, allowed) -> None:
    site = await Site().create(release("1", {"allow": before}))
    await site.update(release("2", {"allow": after}))
    assert site.policy().allow == allowed


async def test_only_a_named_prefix_is_stripped_in_place_of_the_own() -> None:
    assert [route.policy.stripped for route in httplabels.routes(routed(GIT | {"strip-prefix": "true"}).labels)] == [
        (),
        (),
    ]
    _, writes, _ = await api()
    with pytest.raises(InvalidArgument, match="the path /code/ does not begin with it"):
        await writes.create_service(ops.CreateService(spec=routed(CODE | {"strip-prefix": "/git"})))
    named = routed(CODE | {"strip-prefix": "/code"})
    await writes.create_service(ops.CreateService(spec=named))


@pytest.mark.parametrize("name", ["shoal.env.ALLOW", "shoal.ssh.allow", "shoal.smtp.basic-auth"])
async def test_unrelated_labels_are_not_taken_for_misspelled_protection_labels(name: str) -> None:
    site = await Site().create(release("1", {}, **{name: "users"}))
    assert site.service.spec.labels[name] == "users"


async def test_a_stored_misspelling_does_not_block_updates() -> None:
    site, labels = await Site().create(release("1", {})), {"shoal.https.allow": "10.0.0.0/8"}
    await nets.fill(site.store, replace(site.service, spec=release("1", {}, **labels)))
    await site.update(release("2", {}, **labels))
    assert site.service.spec.task_template.container_spec.args == ["2"]


async def test_a_service_without_a_virtual_ip_keeps_its_route_without_tasks() -> None:
    store, _ = await nets.make_network_state(net=nets.network(ingress=True))
    await nets.fill(store, Service(id="site", spec=replace(routed({}), name="site"), endpoint=Endpoint()))
    assert [entry.http is not None for entry in entries_of(store.view(), "site").values()] == [True]


async def test_routes_that_fit_into_no_message_are_not_sent(monkeypatch) -> None:
    store, _ = await nets.make_network_state(net=nets.network(ingress=True))
    await nets.fill(store, Service(id="site", spec=replace(routed({}), name="site"), endpoint=Endpoint()))
    monkeypatch.setattr("manager.dispatcher.networks.ROUTES_BYTES_MAX", 10)
    with pytest.raises(InvalidArgument, match="too large"):
        entries_of(store.view(), "site")


def test_at_the_limit_of_routes_a_rollback_protects_the_whole_route_in_one_step(monkeypatch) -> None:
    earlier = release("1", {f"route.r{number}.path": f"/r{number}" for number in range(httplabels.ROUTES_MAX - 1)})
    present = release("2", {"path": "/a,/b,/c", "allow": "10.0.0.0/24"})
    monkeypatch.setattr(accesscontrol, "find_losses", Mock(wraps=accesscontrol.find_losses))
    kept = accesscontrol.with_protection(earlier, present)
    assert kept.labels == earlier.labels | {"shoal.http.allow": "10.0.0.0/24"}
    assert accesscontrol.find_losses.call_count == 2
