"""Warnings and errors name the cause, and a way on that lasts."""

import socket
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from api.client.client import Client, Unreachable
from api.client.target import resolve
from api.errors import Conflict, Forbidden, NotFound
from api.rules.access.grants import Need, Scope
from api.rules.labels import httplabels
from api.rules.wording import hints
from api.types.access import ClientView
from api.types.httpproxy import RouteReport
from api.types.labels import DEPLOYED_BY, SCHEDULE, STACK_LABEL
from api.types.overview import Problem
from api.types.readiness import UrlResponse
from api.types.swarm import ServiceSpec, TaskSpec
from cli.host import cleanup, install
from cli.swarm import status
from cli.swarm.access.command import list_issued_since
from cli.swarm.deploy.apply.summary import describe_response
from cli.swarm.deploy.checks.grants import warn_of_new_hosts
from cli.swarm.deploy.plan import sharedhosts
from manager.stacks.history import changed_service_names
from manager.volumes.targets import choose_active_node
from tests.unit.manager import make
from tests.unit.manager.problems.test_problems import view


def routed(name, host, **options):
    labels = {f"shoal.http.{key}": value for key, value in ({"host": host, "port": "80"} | options).items()}
    return ServiceSpec(name=name, labels=labels)


@pytest.mark.parametrize(
    ("host", "served", "warns"),
    [
        ("staging.test", "shop.test", True),
        ("staging.test", "blog.test", False),
        ("www.test,shop.test", "shop.test", False),
    ],
)
def test_a_service_that_only_redirects_to_another_stack_gets_a_warning(host, served, warns):
    changed = [routed("staging_web", host, redirect="shop.test")]
    found = list(sharedhosts.describe_redirects(changed, [routed("shop_web", served)]))
    assert ["to shop.test, which is served by shop_web" in text for text in found] == [True] * warns
    assert sharedhosts.may_be_shared([], changed) or not warns


@pytest.mark.parametrize(("host", "text"), [("www.test", " to shop.test"), ("shop.test", "")])
def test_the_summary_names_the_target_of_a_routes_redirect(host, text):
    routes = httplabels.routes(routed("web", "www.test,shop.test", redirect="shop.test").labels)
    report = RouteReport(service="web", urls=[], port=80, tls="", certificates=[], requests=0, errors=0)
    response = UrlResponse(url=f"https://{host}", host=host, status=308)
    assert describe_response(response, report, routes) == f"308 Permanent Redirect{text}"


@pytest.mark.parametrize(("options", "is_named"), [({"allow": "10.0.0.0/8"}, True), ({}, False)])
def test_the_summary_says_that_a_protection_hides_the_page(options, is_named):
    routes = httplabels.routes(routed("web", "shop.test", **options).labels)
    report = RouteReport(service="web", urls=[], port=80, tls="", certificates=[], requests=0, errors=0)
    response = UrlResponse(url="https://shop.test", host="shop.test", status=403)
    assert ("open the page yourself" in describe_response(response, report, routes)) == is_named


@pytest.mark.parametrize("status", [200, 503])
def test_the_summary_names_maintenance_also_before_the_proxy_has_applied_it(status):
    report = RouteReport(service="web", urls=[], port=80, tls="", certificates=[], requests=0, errors=0)
    response = UrlResponse(url="https://shop.test", host="shop.test", status=status, is_maintenance=True)
    assert "the maintenance page is" in describe_response(response, report)
    assert "200 OK" not in describe_response(response, report)


def test_a_service_of_a_file_is_changed_in_its_file():
    plain = ServiceSpec(name="shop_db", labels={STACK_LABEL: "shop"})
    deployed = ServiceSpec(name="shop_db", labels={STACK_LABEL: "shop", DEPLOYED_BY: "shoal"})
    assert hints.advise_label(plain, "a", "b") == "run docker service update --label-add a=b shop_db"
    assert hints.advise_label(deployed, "a", "b") == 'give shop_db the label a: "b" in its Compose file, and deploy'
    assert hints.rollback_command(plain) == "docker service rollback shop_db"
    assert hints.rollback_command(deployed) == (
        "shoal rollback shop (or docker service rollback shop_db, if no deployment began the update)"
    )


@pytest.mark.parametrize(("labels", "changed"), [({SCHEDULE: "@daily"}, []), ({}, ["report"])])
def test_a_scheduled_run_is_no_change_in_the_history(labels, changed):
    old, new = (ServiceSpec(name="report", labels=labels, task_template=TaskSpec(force_update=run)) for run in (6, 7))
    assert changed_service_names([old], [new]) == changed


def test_a_revocation_names_the_certificates_that_the_client_may_have_issued():
    views = [
        ClientView(
            name=name, role="admin", address="", created_at=f"2026-01-0{day}T00:00:00Z", expires_at="", expired=False
        )
        for day, name in enumerate(("ann", "bob", "ci"), 1)
    ]
    assert list_issued_since(views, "bob") == ["ci"]


def test_a_refused_command_explains_why_it_needs_a_host_name():
    with pytest.raises(Forbidden, match=r"another client has added.*shoal access allow dev host:shop.test"):
        Scope("dev", "shop").require("service shop_web", [Need("host:shop.test", is_running=True)])


def test_a_port_that_drops_packets_is_named(monkeypatch):
    def drop(address, timeout):
        raise TimeoutError

    monkeypatch.setattr(socket, "create_connection", drop)
    with Client(resolve("tcp://127.0.0.1:2378")) as client, pytest.raises(Unreachable) as raised:
        client.request("GET", "/info")
    assert "no connection within 30 s. Is the host up, and its TCP port 2378 open?" in raised.value.message


def test_the_dry_run_of_a_purge_is_refused_in_a_swarm(monkeypatch):
    daemon = SimpleNamespace(get=lambda *_: SimpleNamespace(swarm=SimpleNamespace(local_node_state="active")))
    monkeypatch.setattr(install, "_need_systemd", lambda: None)
    monkeypatch.setattr(cleanup, "load_settings", lambda: SimpleNamespace(data_root="/data"))
    monkeypatch.setattr(cleanup, "Client", lambda *_, **__: nullcontext(daemon))
    with pytest.raises(Conflict, match="node of a swarm"):
        install.uninstall(["--purge", "--dry-run"])


def test_a_new_host_name_names_the_certificates_that_lack_its_grant():
    times = {"address": "", "created_at": "", "expires_at": "", "expired": False}
    views = [
        ClientView(name=name, role="stack", stack=stack, grants=grants, **times)
        for name, stack, grants in (("dev", "shop*", []), ("ci", "shop", ["host:new.test"]), ("blog", "blog", []))
    ]
    client, info = SimpleNamespace(get=lambda *_: views), SimpleNamespace(labels=[])
    service = SimpleNamespace(spec=routed("shop_web", "old.test,new.test"))
    stack = SimpleNamespace(name="shop", services=[service])
    (text,) = warn_of_new_hosts(client, info, stack, {"shop_web": SimpleNamespace(spec=routed("shop_web", "old.test"))})
    assert text.endswith("shoal access allow dev host:new.test")
    assert not warn_of_new_hosts(client, info, stack, {"shop_web": service})


@pytest.mark.parametrize(("availability", "chosen"), [("active", "n2"), ("pause", "n1"), ("drain", "n1")])
def test_a_restore_without_a_service_chooses_an_active_node(availability, chosen):
    assert choose_active_node(view(make.node("n1"), make.node("n2", availability=availability)), "n2") == chosen


def test_status_names_a_failed_deployment_that_has_left_no_service(monkeypatch, capsys):
    def request(*_, **__):
        raise NotFound("service shop not found")

    problem = Problem(key="deployment-failed/shop", about="updates", what="The deployment of shop failed")
    client = SimpleNamespace(get=lambda *_: [problem], request=request)
    monkeypatch.setattr(status, "connect", lambda *_, **__: nullcontext(client))
    monkeypatch.setattr(status, "services_of_stack", lambda *_: [])
    with pytest.raises(NotFound):
        status.main(["shop"])
    assert "The deployment of shop failed" in capsys.readouterr().err
