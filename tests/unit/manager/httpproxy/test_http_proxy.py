"""The managers' side of the HTTP proxy: labels, refusals, settings, and what nodes get."""

import time
from typing import Any

import pytest
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument
from api.rules.labels import httplabels
from api.types.httpproxy import CONFIG_ID, HttpBackend, HttpCertificate, HttpConfig, HttpSettingsChange
from api.types.objects import Endpoint, NodeDescription, Service
from api.types.secret import DependencySpec
from api.types.swarm import (
    EndpointSpec,
    NetworkAttachmentConfig,
    NodeSpec,
    PortConfig,
    ReplicatedService,
    ServiceMode,
    ServiceSpec,
)
from api.types.usage import HeldRequests, NodeUsage, ProxyUsage
from daemon.metrics.httpproxy import http_proxy_metrics
from manager import operations as ops
from manager.controlapi.secrets import DependencyMutations
from manager.dispatcher.networks import NetworkState
from manager.httpproxy import settings, x509
from manager.httpproxy.report import proxy_problems, route_report
from manager.httpproxy.routes import route_of
from manager.labels.validate import find_warnings
from manager.orchestrator.slots import is_dirty
from tests.support import manager_networks as nets
from tests.support.certificates import self_signed
from tests.support.controlapi import api, spec
from tests.support.manager_store import new_store

CA = x509.new_ca("test", time.time_ns())


def routed(name: str = "web", **labels: str) -> ServiceSpec:
    given = {"host": "shop.test", "port": "80"} | labels
    return replace(spec(name), labels={httplabels.PREFIX + key: value for key, value in given.items()})


def publishing(service: ServiceSpec, port: int, mode: str = "ingress") -> ServiceSpec:
    ports = [PortConfig(protocol="tcp", target_port=80, published_port=port, publish_mode=mode)]
    return replace(service, endpoint_spec=EndpointSpec(ports=ports))


def test_route_hosts_and_paths_are_normalized() -> None:
    labels = httplabels.parse_main_route(
        routed(host="Shop.test, *.b.test,shop.test", path="/api, /a/b/", tls="off").labels
    )
    assert (labels.hosts, labels.paths) == (("shop.test", "*.b.test"), ("/api/", "/a/b/"))


@pytest.mark.parametrize(
    ("labels", "reason"),
    [
        *(
            ({"host": host}, "is not a host name")
            for host in (
                "",
                "a.test,",
                "https://a.test",
                "a.test:80",
                "a.test/x",
                "a b",
                "a.test\nb",
                "a..test",
                "-a.test",
            )
        ),
        *(
            ({"host": host}, "is not a host name")
            for host in ("10.0.0.1", "*", "a.*.test", "ü.test", "\u212a.test", "a" * 64)
        ),
        ({"host": ",".join(f"h{n}.test" for n in range(51))}, "the limit is 50"),
        ({"host": "*.shop.test"}, "cannot validate the wildcard"),
        *(({"port": port}, "expected a port") for port in ("", "0", "65536", "http", "80 proto h2", "-1")),
        *(
            ({"path": path}, "is not a path prefix")
            for path in ("", "api", "/a b", "/a/../b", "//", "/a|b", "/a;b", "/a\nb")
        ),
        ({"path": "/.well-known/acme-challenge"}, "is reserved"),
        ({"tls": "secret:"}, "expected acme"),
        ({"protocol": "grpc"}, "h2c for gRPC"),
        *(({"priority": value}, "expected a number") for value in ("", "-1", "high", "9" * 30)),
        ({"sticky": "yes"}, "expected true or false"),
    ],
)
def test_invalid_labels_are_refused_and_give_no_route(labels: dict[str, str], reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason):
        httplabels.check(routed(**labels))
    assert httplabels.parse_main_route(routed(**labels).labels) is None


def test_incomplete_and_unknown_labels_are_refused() -> None:
    on_host = replace(spec().task_template, networks=[NetworkAttachmentConfig(target="host")])
    for service, reason in (
        (replace(spec(), labels={httplabels.HOST: "a.test"}), "needs the label shoal.http.port"),
        (replace(spec(), labels={httplabels.PORT: "80"}), "needs the label shoal.http.host"),
        (routed(hosts="a.test"), "unknown label"),
        (replace(routed(), task_template=on_host), "network host"),
    ):
        with pytest.raises(InvalidArgument, match=reason):
            httplabels.check(service)


async def test_a_route_has_one_service_also_after_a_rollback() -> None:
    store, writes, _ = await api()

    async def update(service: ServiceSpec, **more: Any) -> None:
        version = store.view().service_named(service.name).meta.version
        await writes.update_service(ops.UpdateService(ref=service.name, spec=service, version=version, **more))

    await writes.create_service(ops.CreateService(spec=routed()))
    await update(routed(port="81"))
    with pytest.raises(Conflict, match=r"route shop\.test is already in use by service 'web'"):
        await writes.create_service(ops.CreateService(spec=routed("other", host="b.test,SHOP.test")))
    await writes.create_service(ops.CreateService(spec=routed("api", path="/api")))
    await update(routed(host="moved.test"))
    await update(routed("api"))
    with pytest.raises(Conflict, match="service 'api'"):
        await update(routed(), roll_back=True)


async def test_services_share_a_route_if_their_priorities_differ() -> None:
    store, writes, _ = await api()
    await writes.create_service(ops.CreateService(spec=routed()))
    green = ops.CreateService(spec=routed("green", priority="1"))
    await writes.create_service(green)
    with pytest.raises(Conflict, match=r"service 'green'.*a higher shoal\.http\.priority"):
        await writes.create_service(ops.CreateService(spec=routed("third", priority="1")))
    assert route_of(store.view(), store.view().service_named("green"), []).priority == 1


async def test_labels_on_containers_are_reported() -> None:
    store, writes, _ = await api()
    task = spec().task_template
    misplaced = replace(
        spec(), task_template=replace(task, container_spec=replace(task.container_spec, labels=routed().labels))
    )
    await writes.create_service(ops.CreateService(spec=misplaced))
    (problem,), (warning,) = proxy_problems(store.view(), {}), find_warnings(misplaced)
    assert "under deploy" in problem.hint
    assert "under deploy" in warning
    assert not find_warnings(replace(misplaced, labels=routed().labels))


async def test_the_proxy_and_a_service_do_not_share_a_port() -> None:
    store, writes, _ = await api()
    change = settings.HttpSettings(store).update
    await writes.create_service(ops.CreateService(spec=publishing(spec("nginx"), 443)))
    with pytest.raises(InvalidArgument, match="needs port 443, which service 'nginx' publishes"):
        await writes.create_service(ops.CreateService(spec=routed()))
    await change(ops.UpdateHttpSettings(change=HttpSettingsChange(https_port=8443)))
    with pytest.raises(InvalidArgument, match="'80' is already in use by the HTTP proxy"):
        await writes.create_service(ops.CreateService(spec=publishing(routed(), 80)))
    await writes.create_service(ops.CreateService(spec=routed()))
    with pytest.raises(InvalidArgument, match="needs port 443"):
        await change(ops.UpdateHttpSettings(change=HttpSettingsChange(https_port=443)))
    with pytest.raises(InvalidArgument, match="by the HTTP proxy, for service 'web'"):
        await writes.create_service(ops.CreateService(spec=publishing(spec("late"), 80, "host")))
    await change(ops.UpdateHttpSettings(change=HttpSettingsChange(constraints=["node.role==manager"])))
    await writes.create_service(ops.CreateService(spec=publishing(spec("late"), 80, "host")))


async def test_a_secret_must_hold_a_certificate_for_the_hosts_and_stays_while_in_use() -> None:
    store, writes, _ = await api()
    secrets = DependencyMutations(store)
    good = x509.issue("*.shop.test", *CA, time.time_ns()).pem
    for name, data in {"good": good, "text": b"hello", "keyless": CA[0], "mixed": CA[0] + x509.new_key()}.items():
        await secrets.create(ops.CreateDependency(kind="secret", spec=DependencySpec(name=name, data=data)))
    for name, reason in {
        "absent": "not found",
        "text": "no readable certificate",
        "keyless": "no private key",
        "mixed": "does not belong",
        "good": r"not valid for shop\.test, only for \*\.shop\.test",
    }.items():
        with pytest.raises(InvalidArgument, match=reason):
            await writes.create_service(ops.CreateService(spec=routed(tls=f"secret:{name}")))
    await writes.create_service(ops.CreateService(spec=routed(host="a.shop.test,*.shop.test", tls="secret:good")))
    with pytest.raises(InvalidArgument, match="in use by the following service: web"):
        await secrets.remove(ops.RemoveDependency(kind="secret", ref="good"))


async def test_an_expired_certificate_is_refused_unless_the_service_has_it_already() -> None:
    store, writes, _ = await api()
    expired = DependencySpec(name="old", data=self_signed("shop.test", 1960, 1961))
    await DependencyMutations(store).create(ops.CreateDependency(kind="secret", spec=expired))
    await writes.create_service(ops.CreateService(spec=routed(tls="internal")))

    async def update(**labels: str) -> None:
        version = store.view().service_named("web").meta.version
        await writes.update_service(ops.UpdateService(ref="web", spec=routed(**labels), version=version))

    with pytest.raises(InvalidArgument, match="cannot use secret old: its certificate expired"):
        await update(tls="secret:old")
    await nets.fill(store, replace(store.view().service_named("web"), spec=routed(tls="secret:old")))
    await update(tls="secret:old", sticky="true")


@pytest.mark.parametrize(
    "change",
    [
        {"http_port": 0},
        {"http_port": 443},
        {"constraints": ["edge"]},
        {"trusted_proxies": ["10.0.0.0/8 || always_true"]},
        {"trusted_proxies": ["fe80::1%a b"]},
        {"proxy_protocol": ["10.0.0.0/8 } || { always_true"]},
        {"acme_directory": "http://ca.test/directory"},
        {"acme_directory": "https://user:password@ca.test/"},
        {"acme_directory": "https://ca.test:port/"},
        {"acme_accept_terms": True},
        {"acme_email": "nobody"},
        {"acme_ca_certificate": "text"},
    ],
)
def test_invalid_settings_are_refused(change: dict[str, Any]) -> None:
    with pytest.raises(InvalidArgument):
        settings.apply_change(HttpConfig(id=CONFIG_ID), HttpSettingsChange(**change))


async def test_the_proxy_protocol_is_refused_from_the_addresses_of_nodes() -> None:
    async def update(**change: Any) -> list[str]:
        store, _ = new_store()
        await nets.fill(store, nets.node("w1", "192.168.0.1"))
        await settings.HttpSettings(store).update(ops.UpdateHttpSettings(change=HttpSettingsChange(**change)))
        return store.view().get(HttpConfig, CONFIG_ID).listeners.proxy_protocol

    assert await update(proxy_protocol=["192.0.2.1"]) == ["192.0.2.1/32"]
    assert await update(proxy_protocol=[], http_port=81) == []
    for subnet in ("192.168.0.0/24", "127.0.0.0/8", "::/0"):
        with pytest.raises(InvalidArgument, match="a node's address"):
            await update(proxy_protocol=[subnet])


def test_accepted_terms_do_not_carry_over_to_another_ca() -> None:
    first = HttpSettingsChange(acme_directory="https://a.test/", acme_accept_terms=True)
    config = settings.apply_change(HttpConfig(id=CONFIG_ID), first)
    assert settings.apply_change(config, HttpSettingsChange(acme_email="ops@a.test")).acme.terms_accepted
    assert not settings.apply_change(config, HttpSettingsChange(acme_directory="https://b.test/")).acme.terms_accepted


async def test_only_nodes_with_a_proxy_get_routes_and_keys() -> None:
    store, _ = new_store()
    edge = NodeSpec(labels={"edge": "true"})
    nodes = {"edge": edge, "inner": NodeSpec()}
    await nets.fill(
        store,
        nets.network(ingress=True),
        *(
            replace(nets.node(name, f"192.168.0.{n}"), spec=node_spec, description=NodeDescription())
            for n, (name, node_spec) in enumerate(nodes.items(), 1)
        ),
        nets.service(**routed().labels),
        HttpConfig(id=CONFIG_ID, constraints=["node.labels.edge==true"]),
        HttpCertificate(id="shop.test", pem=b"KEY"),
    )
    store._memory.rows["tasks"].put(nets.task("t1", "10.1.0.3", "inner", labels=routed(port="8000").labels))
    state = NetworkState()
    state.refresh(store.view(), None)
    (service,) = nets.desired_networks(state, store, "edge").services.values()
    assert [certificate.pem for certificate in service.http.certificates] == [b"KEY"]
    assert service.http.outdated_backends == {"t1": HttpBackend(port=8000)}
    assert "KEY" not in repr(service)
    (service,) = nets.desired_networks(state, store, "inner").services.values()
    assert (service.http, service.isolated) == (None, True)


@pytest.mark.parametrize("options", [{}, {"compress": "true"}])
def test_requests_may_wait_unless_the_user_wants_no_task(options: dict[str, str]) -> None:
    def expects_tasks(replicas: int, stopped_at: int = 0) -> bool:
        scaled = replace(routed(**options), mode=ServiceMode(replicated=ReplicatedService(replicas=replicas)))
        return route_of(new_store()[0].view(), Service(id="svc", spec=scaled, stopped_at=stopped_at), []).expects_tasks

    assert (expects_tasks(1), expects_tasks(0), expects_tasks(1, stopped_at=1)) == (True, False, False)


async def test_the_waits_and_errors_of_all_proxies_are_reported() -> None:
    store, _ = new_store()
    service = nets.service(**routed().labels)
    nodes = [replace(nets.node(f"n{n}", f"192.168.0.{n}"), description=NodeDescription()) for n in (1, 2)]
    await nets.fill(store, nets.network(ingress=True), service, *nodes)
    store._memory.rows["tasks"].put(nets.task("t1", "10.1.0.3"))
    held = HeldRequests(by_wait={1: 2, 2: 0, 5: 1}, total_ms=4500)
    proxy = ProxyUsage(held={service.id: held}, task_errors={"t1": 2, "of-another-service": 1})
    usages = {node.id: NodeUsage(http_proxy=proxy) for node in nodes}
    assert route_report(store.view(), service, usages, 0).task_errors == {"t1": 4}
    assert not route_report(store.view(), service, usages, 0).holds_requests
    holding = {"n1": NodeUsage(http_proxy=ProxyUsage(holding=[service.id]))}
    assert route_report(store.view(), service, holding, 0).holds_requests
    (waits,) = [found for found in http_proxy_metrics(store.view(), usages) if found.name == "shoal_proxy_wait_seconds"]
    samples = [(sample.labels.get("le"), sample.value) for sample in waits.samples if sample.labels["node_id"] == "n1"]
    assert samples == [("1.0", 2), ("2.0", 2), ("5.0", 3), ("+Inf", 3), (None, 3), (None, 4.5)]


def test_a_first_route_and_another_port_replace_the_tasks() -> None:
    def replaced(before: ServiceSpec, after: ServiceSpec) -> bool:
        task = nets.task("t1", "10.1.0.3", spec=before.task_template, labels=before.labels, endpoint=Endpoint())
        return is_dirty(task, Service(id="svc", spec=after))

    assert replaced(spec(), routed())
    assert replaced(routed(), routed(port="81"))
    assert replaced(routed(), routed(protocol="h2c"))
    assert not replaced(publishing(spec(), 8080), publishing(routed(), 8080))
    assert not replaced(routed(), routed(host="b.test", tls="off", path="/a", sticky="true"))
    assert not replaced(routed(), spec())
