"""A new version gets no traffic until it responds as the old one does: the scheduler's choice, and the node's wait."""

import asyncio

import pytest
from msgspec.structs import replace

from api.types.labels import DEPLOYED_BY, PORT_CHECK, STACK_LABEL
from api.types.objects import NetworkAttachment, SwarmNetwork, Task, TaskState, TaskStatus
from api.types.readiness import (
    DATA_QUIET_S,
    NO_RESPONSE,
    NO_SERVER_ERROR,
    ClosedPort,
    ComparedPage,
    Listener,
    PageRequest,
    PortCheck,
    ResponseCheck,
    StartChecks,
)
from api.types.stacks import StackRevision
from api.types.swarm import NetworkSpec
from base.clock import NS
from manager.startup.pages import list_stack_hosts, with_old_status
from manager.startup.responses import choose_response_check
from tests.unit.manager import make
from tests.unit.manager.test_site import view_of
from worker.exec.pagecomparison import PageComparison
from worker.exec.portcomparison import PortComparison
from worker.exec.responses import PageError, is_error, status_while_held
from worker.exec.step import HEALTHY, STARTING, Observation, Phase, needs_pages, needs_ports, next_step

ROUTE = {"host": "shop.test", "port": "80"}
INGRESS = SwarmNetwork(id="ingress", spec=NetworkSpec(name="ingress", ingress=True))
REQUEST = PageRequest(url="https://shop.test/", port=80)
PAGE = ComparedPage(new=REQUEST, old=REQUEST)
CHECK = ResponseCheck(address="new", old_address="old", pages=[PAGE])
ALONE = replace(CHECK, is_alone=True)


def labels_of(route):
    return {DEPLOYED_BY: "shoal", STACK_LABEL: "shop"} | {f"shoal.http.{name}": value for name, value in route.items()}


def choose(old_route=ROUTE, new_route=ROUTE, *, labels=None, old_image="old", old_state=TaskState.RUNNING, **changes):
    service = make.service(2)
    service = replace(service, spec=replace(service.spec, labels=labels or labels_of(new_route)))
    old = make.task(service, 1, state=old_state, version=0, spec=make.template(old_image) if old_image else None)
    old = replace(old, labels=labels_of(old_route), networks=[on_ingress("10.0.0.5/24")])
    new = make.task(service, 1, state=TaskState.ASSIGNED)
    new = replace(new, id="new", labels=service.spec.labels, networks=[on_ingress("10.0.0.6/24")], **changes)
    return choose_response_check(view_of(service, old, new, INGRESS), service, new, 0)


def on_ingress(address):
    return NetworkAttachment(network_id=INGRESS.id, addresses=[address])


def test_both_versions_get_the_request_that_the_proxy_would_send_them():
    old = ROUTE | {"path": "/api", "strip-prefix": "true"}
    check = choose(old, ROUTE | {"path": "/api", "port": "8000", "protocol": "h2c", "tls": "off"})
    assert (check.address, check.old_address) == ("10.0.0.6", "10.0.0.5")
    (page,) = check.pages
    assert page.old == PageRequest(url="https://shop.test/api/", prefix="/api", port=80, paths=["/api/"])
    assert page.new == PageRequest(url="http://shop.test/api/", port=8000, h2c=True, paths=["/api/"])


def test_a_renamed_host_is_compared_with_the_name_that_it_replaces():
    (page,) = choose(ROUTE, ROUTE | {"host": "other.test"}).pages
    assert (page.old.url, page.new.url) == ("https://shop.test/", "https://other.test/")


def test_no_redirect_is_followed_to_another_route():
    route = ROUTE | {"route.debug.path": "/debug", "route.debug.port": "9229"}
    request = choose(route, route).pages[0].new
    assert (request.paths, request.other_paths) == (["/"], ["/debug/"])
    assert choose(ROUTE, ROUTE | {"allow": "10.0.0.0/8"}).pages[0].new.paths == ["/"]


@pytest.mark.parametrize(
    ("route", "urls"),
    [
        ({"host": "www.shop.test,shop.test", "redirect": "shop.test"}, ["https://shop.test/"]),
        ({"host": "*.shop.test,shop.test", "tls": "internal"}, ["https://shop.test/"]),
        ({"route.api.path": "/api,/v1"}, ["https://shop.test/", "https://shop.test/api/"]),
        ({"allow": "10.0.0.0/8"}, ["https://shop.test/"]),
        ({"route.admin.path": "/admin", "route.admin.allow": "10.0.0.0/8"}, ["https://shop.test/"]),
        ({"path": "/admin", "allow": "10.0.0.0/8"}, ["https://shop.test/"]),
        ({"maintenance": "true"}, []),
        ({"redirect": "other.test"}, []),
        ({"host": "*.shop.test", "tls": "internal"}, []),
    ],
)
def test_each_route_that_reaches_the_task_is_asked_once(route, urls):
    check = choose(ROUTE | route, ROUTE | route)
    assert [page.new.url for page in (check.pages if check else [])] == urls


@pytest.mark.parametrize(
    "arguments",
    [
        pytest.param({"new_route": ROUTE | {"path": "/other"}}, id="no route that both have"),
        pytest.param({"old_image": ""}, id="the same version"),
        pytest.param({"old_state": TaskState.FAILED}, id="nothing serves"),
        pytest.param({"stop_first": True}, id="the only old task stops first, and no deployment has tried it"),
        pytest.param({"labels": labels_of(ROUTE) | {PORT_CHECK: "false"}}, id="turned off"),
        pytest.param({"labels": {"shoal.http.host": "shop.test", "shoal.http.port": "80"}}, id="a plain service"),
    ],
)
def test_a_task_is_not_held(arguments):
    assert choose() is not None
    assert choose(**arguments) is None


@pytest.mark.parametrize(
    ("old", "new", "is_protected", "expected"),
    [
        (200, 500, False, True),
        (302, 404, False, True),
        (200, NO_RESPONSE, False, True),
        (404, 502, False, True),
        (200, 500, True, True),
        (200, 302, False, False),
        (200, 401, False, False),
        (200, 429, False, False),
        (404, 404, False, False),
        (200, 403, True, False),
        (500, 500, False, False),
        (NO_RESPONSE, 500, False, False),
    ],
)
def test_only_a_worse_response_is_an_error(old, new, is_protected, expected):
    assert is_error(replace(PAGE, is_protected=is_protected), new, old) == expected


def play(status_at, *, awaits_until=0, start_period=0, check=CHECK):
    """Returns how the wait ends, and in which second. `status_at` gives the response in each second."""
    status = TaskStatus(state=TaskState.STARTING)
    for second in range(1, 300):
        code = status_at(second)
        error = PageError("https://shop.test", code, 200) if code != 200 else None
        check = replace(check, awaited_service="shop_api" if second < awaits_until else "")
        status = status_while_held(check, status, error, second * NS, start_period * NS)
        if status is None:
            return "runs", second
        if status.port_check is PortCheck.FAILED:
            return "fails", second
    return None


@pytest.mark.parametrize(
    ("status_at", "options", "expected"),
    [
        (lambda second: 200, {"awaits_until": 100}, ("runs", 1)),
        (lambda second: 500, {}, ("fails", 21)),
        (lambda second: 502, {}, ("fails", 61)),
        (lambda second: 503, {}, ("fails", 61)),
        (lambda second: NO_RESPONSE, {}, ("fails", 61)),
        pytest.param(lambda second: 503 if second < 41 else 200, {}, ("runs", 41), id="a warm-up"),
        pytest.param(lambda second: 503 if second < 41 else 500, {}, ("fails", 61), id="an error after a warm-up"),
        (lambda second: 500, {"start_period": 50}, ("fails", 70)),
        (lambda second: 500, {"awaits_until": 100}, ("fails", 120)),
        (lambda second: 500, {"check": replace(CHECK, grace_s=65)}, ("fails", 86)),
        pytest.param(lambda second: (500, 503)[second % 2], {}, ("fails", 22), id="503 does not restart the time"),
        pytest.param(lambda second: 503 if second == 90 else 500, {"awaits_until": 100}, ("fails", 120), id="one 503"),
        pytest.param(lambda second: 500 if second < 9 else 200, {}, ("runs", 9), id="a short warm-up"),
        pytest.param(
            lambda second: 500 if second < 30 and second % 2 else 200,
            {"awaits_until": 100},
            ("runs", 35),
            id="two versions of a backend",
        ),
        (lambda second: 500, {"check": ALONE}, ("fails", 21)),
        (lambda second: 503 if second < 41 else 200, {"check": ALONE}, ("runs", 41)),
        pytest.param(lambda second: 503, {"check": ALONE}, ("fails", 46), id="both stops fit into the hold"),
        (lambda second: 503 if second < 70 else 200, {"check": ALONE, "start_period": 30}, ("runs", 70)),
        (lambda second: 500, {"check": ALONE, "start_period": 30}, ("fails", 50)),
        pytest.param(lambda second: NO_RESPONSE, {"check": ALONE}, ("runs", 11), id="it may call its own URL"),
        pytest.param(lambda second: NO_RESPONSE if second < 9 else 500, {"check": ALONE}, ("fails", 29), id="loading"),
        pytest.param(lambda second: 500, {"check": ALONE, "awaits_until": 100}, ("runs", 21), id="a slow update"),
        pytest.param(lambda second: 500, {"check": ALONE, "awaits_until": 4}, ("fails", 24), id="a quick update"),
        pytest.param(lambda second: 500, {"check": replace(ALONE, grace_s=65)}, ("runs", 21), id="a new password"),
    ],
)
def test_the_end_of_the_wait(status_at, options, expected):
    assert play(status_at, **options) == expected


@pytest.mark.parametrize(
    ("writes_until", "expected"),
    [(-DATA_QUIET_S, (PortCheck.FAILED, 21)), (1, (PortCheck.FAILED, 61)), (1000, (TaskState.RUNNING, 66))],
)
def test_a_task_that_stops_first_fails_once_its_data_is_quiet_and_runs_if_it_keeps_writing(writes_until, expected):
    task, status = Task(id="t1", response_check=ALONE), TaskStatus(state=TaskState.STARTING)
    seen = Observation(Phase.RUNNING, "c1", page_error=PageError("https://shop.test", 500, 200))
    for second in range(1, 100):
        changes_data = second > 20 and second < writes_until + DATA_QUIET_S
        status = next_step(task, status, replace(seen, changes_data=changes_data), second * NS).status or status
        if status.port_check is PortCheck.FAILED or status.state is TaskState.RUNNING:
            break
    assert (status.port_check or status.state, second) == expected


def play_before_healthy(status_at, *, check=ALONE, healthy_at=300, start_period=0, writes_until=0):
    """As `play`, for a task with a health check. The status None stands for a program on another port."""
    task = Task(
        id="t1",
        labels=labels_of(ROUTE),
        response_check=check,
        start_checks=StartChecks.ONCE_LISTENING,
        requires_ports=True,
        stop_first=True,
        replaces_running=True,
    )
    status = TaskStatus(state=TaskState.STARTING)
    for second in range(1, 200):
        code, health = status_at(second), HEALTHY if second >= healthy_at else STARTING
        seen = Observation(Phase.RUNNING, "c1", health=health, listens=True, start_period_end_ns=start_period * NS)
        if needs_ports(task, status, seen) and code is None:
            seen = replace(seen, closed=(ClosedPort(80, [Listener(protocol="tcp", address="0.0.0.0", port=81)]),))
        if needs_pages(task, status, seen, second * NS) and code != 200:
            seen = replace(seen, page_error=PageError("https://shop.test", code, 200))
        seen = replace(seen, changes_data=20 < second < writes_until)
        status = next_step(task, status, seen, second * NS).status or status
        if status.port_check is PortCheck.FAILED or status.state is TaskState.RUNNING:
            return "fails" if status.port_check else "runs", second
    return None


@pytest.mark.parametrize(
    ("status_at", "options", "expected"),
    [
        (lambda second: 500, {}, ("fails", 22)),
        pytest.param(lambda second: None, {}, ("fails", 32), id="a wrong port"),
        (lambda second: 500, {"start_period": 50}, ("fails", 70)),
        (lambda second: None, {"start_period": 50}, ("fails", 80)),
        pytest.param(lambda second: 500, {"writes_until": 150}, ("fails", 150), id="a migration"),
        pytest.param(lambda second: 200, {"healthy_at": 80}, ("runs", 80), id="only the health check lets it run"),
        (lambda second: 500 if second < 15 else 200, {"healthy_at": 80}, ("runs", 80)),
        (lambda second: None if second < 25 else 200, {"healthy_at": 80}, ("runs", 80)),
        pytest.param(lambda second: 503 if second < 80 else 200, {"healthy_at": 80}, ("runs", 80), id="not ready"),
        (lambda second: NO_RESPONSE if second < 80 else 200, {"healthy_at": 80}, ("runs", 80)),
        pytest.param(lambda second: 500, {"check": CHECK}, None, id="the old task serves"),
    ],
)
def test_while_requests_wait_the_probe_does_not_wait_for_a_health_check(status_at, options, expected):
    assert play_before_healthy(status_at, **options) == expected


@pytest.mark.parametrize(
    ("worked", "status", "is_protected", "expected"),
    [
        ({"https://shop.test": "web"}, 200, False, 200),
        pytest.param({"https://shop.test": "web"}, 0, False, NO_SERVER_ERROR, id="an API without a first page"),
        pytest.param({}, 0, False, 0, id="an outage"),
        pytest.param({"https://shop.test": "blog"}, 200, False, 0, id="another service had the route"),
        pytest.param({"https://shop.test": "web"}, 0, True, 0, id="only the proxy has responded"),
        ({"https://shop.test/admin (behind its access rule)": "web"}, 0, True, NO_SERVER_ERROR),
    ],
)
def test_the_deployment_has_the_responses_of_a_version_that_stops_first(worked, status, is_protected, expected):
    service, statuses = make.service(1), dict.fromkeys(worked, status) if status else {}
    service = replace(service, spec=replace(service.spec, name="web"))
    revision = StackRevision(id="shop/2", stack="shop", number=2, worked=worked, statuses=statuses)
    assert with_old_status(replace(PAGE, is_protected=is_protected), service, revision).old_status == expected


@pytest.mark.virtual_time
async def test_a_hanging_old_version_delays_no_fix():
    requests = []

    async def request_status(address, request):
        requests.append(address)
        if address == "old":
            await asyncio.sleep(5)
        return NO_RESPONSE if address == "old" else 200

    pages, loop = PageComparison(CHECK, request_status), asyncio.get_running_loop()
    began_s = loop.time()
    async with asyncio.TaskGroup() as group:
        group.create_task(pages.ask_old_version())
        assert await pages.find_error([]) is None
        assert loop.time() - began_s < 1
    assert await pages.find_error([]) is None
    assert requests.count("old") == 3


@pytest.mark.virtual_time
@pytest.mark.parametrize(("bad_responses", "is_held"), [(1, True), (4, True), (100, False)])
async def test_a_few_bad_responses_of_the_old_version_do_not_end_the_hold(bad_responses, is_held):
    old = iter([500] * bad_responses)

    async def request_status(address, request):
        return next(old, 200) if address == "old" else 500

    pages = PageComparison(CHECK, request_status)
    await pages.ask_old_version()
    assert (await pages.find_error([]) is not None) == is_held


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("old", "new", "is_held", "requests"),
    [
        (200, 500, True, ["new", "old", "new"]),
        (404, 502, True, ["new", "old", "new"]),
        (200, 404, False, ["new"]),
        pytest.param(NO_RESPONSE, NO_RESPONSE, False, ["new"], id="another protocol"),
        pytest.param(500, 500, False, ["new", "old", "old", "old"], id="a fix during an outage"),
        pytest.param(502, 502, False, ["new", "old", "old", "old"], id="a port on loopback in both"),
    ],
)
async def test_only_a_new_5xx_holds_a_task_without_a_route(old, new, is_held, requests):
    sent, listeners = [], [Listener(protocol="tcp", address=address, port=8000) for address in ("0.0.0.0", "::")]

    async def request_port(container_id, address, port, host):
        assert not host
        sent.append(address)
        return old if address == "old" else new

    ports = PortComparison(replace(CHECK, pages=[], hosts=["shop.test"]), request_port)
    errors = [await ports.find_error("c1", listeners) for _ in range(2)]
    assert errors == [PageError("port 8000", new, old) if is_held else None] * 2
    assert sent == requests


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("old", "new", "is_held"), [(200, 500, True), (200, 200, False), (500, 500, False), (400, 400, False)]
)
async def test_a_program_that_refuses_a_request_without_a_host_name_gets_one(old, new, is_held):
    async def request_port(container_id, address, port, host):
        return 400 if host != "shop.test" else old if address == "old" else new

    ports = PortComparison(replace(CHECK, pages=[], hosts=["admin.test", "shop.test", "www.test"]), request_port)
    error = await ports.find_error("c1", [Listener(protocol="tcp", address="0.0.0.0", port=8000)])
    assert error == (PageError("port 8000", new, old) if is_held else None)


def test_only_host_names_that_reach_tasks_of_the_same_stack_are_tried():
    def service_with(name, labels):
        service = make.service(1)
        return replace(service, id=name, spec=replace(service.spec, name=name, labels=labels))

    app = service_with("app", labels_of({}))
    front = service_with("front", labels_of(ROUTE | {"host": "www.shop.test,shop.test", "redirect": "shop.test"}))
    blog = service_with("blog", labels_of(ROUTE | {"host": "blog.test"}) | {STACK_LABEL: "blog"})
    assert list_stack_hosts(view_of(app, front, blog), app) == ["shop.test"]
