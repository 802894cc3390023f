"""The check of a page follows redirects over real connections, and never leaves the stack."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from api.rules.rollout.addresses import judge_url
from api.types.httpproxy import HttpListeners
from api.types.labels import STACK_LABEL
from api.types.readiness import UrlResponse
from daemon.features.deploychecks import pages, responses
from tests.unit.manager import make
from tests.unit.manager.test_local_restarts import view_of


def routed(stack, path, **options):
    route = {"host": "shop.test", "port": "80", "tls": "off", "path": path} | options
    labels = {STACK_LABEL: stack} | {f"shoal.http.{name}": value for name, value in route.items()}
    service = make.service()
    return replace(service, id=path, spec=replace(service.spec, name=f"{stack}_web{path[1:]}", labels=labels))


SERVICES = [
    routed("shop", "/"),
    routed("blog", "/blog"),
    routed("shop", "/office", allow="192.0.2.0/24"),
    routed("shop", "/closed", maintenance="true"),
]


def redirect(location):
    return f"302 Found\r\nLocation: {location}"


@pytest.fixture
def visit(monkeypatch):
    async def visit(*heads):
        """Returns the verdict on a page that has worked, and the requests."""
        requests = []

        async def respond(reader, writer):
            requests.append((await reader.readuntil(b"\r\n\r\n")).decode())
            writer.write(f"HTTP/1.1 {heads[len(requests) - 1]}\r\n\r\n".encode())
            writer.close()

        async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
            listeners = HttpListeners(http_port=server.sockets[0].getsockname()[1])
            monkeypatch.setattr(pages, "config_of", lambda view: SimpleNamespace(listeners=listeners))
            response = UrlResponse(url=listeners.origin("shop.test", tls=False), host="shop.test")
            await pages.PageCheck(view_of(services=SERVICES), SERVICES[0], "127.0.0.1", response).run()
        uncompared = judge_url(response, "web", was_page=False)
        assert uncompared.works or uncompared.has_server_error, "only a page that has worked can break by a 4xx"
        return judge_url(response, "web", was_page=True), requests

    return visit


@pytest.mark.parametrize(
    ("heads", "works"),
    [
        (["400"], False),
        (["401"], True),
        (["429"], True),
        (["103 Early Hints\r\n\r\nHTTP/1.1 404"], False),
        ([redirect("/a")] * 5 + ["200"], True),
        ([redirect("/a")] * 6, False),
        ([redirect("login"), "500"], False),
        ([redirect("login"), "no status"], False),
        ([redirect("/blogger"), "403"], False),
        ([redirect("/office"), "403"], True),
        ([redirect("/office"), "404"], False),
        ([redirect("/closed"), "503"], True),
    ],
)
async def test_the_end_of_the_redirects_decides(visit, heads, works):
    address, requests = await visit(*heads)
    assert (address.works, len(requests)) == (works, len(heads))


@pytest.mark.parametrize(
    "location",
    [
        "",
        "//other.test/",
        "http://shop.test:1/",
        "http://shop.test@other.test/",
        "http://[",
        "file:///a",
        "https://shop.test/",
        "/blog",
        "/a/../blog/b",
        "/.//blog?a",
    ],
)
async def test_a_redirect_out_of_the_stack_is_not_followed(visit, location):
    address, requests = await visit(redirect(location))
    assert (address.works, len(requests)) == (True, 1)


async def test_a_location_and_its_cookies_stay_data(visit):
    cookies = ["a=1; Path=/; SameSite=Lax; Secure", "gone=1; Max-Age=0", "b=\rX: 1", "c=3; Path=/other"]
    head = redirect("/é b\rX: 1?next=%2F#top") + "".join(f"\r\nSet-Cookie: {cookie}" for cookie in cookies)
    _, (_, request) = await visit(head, "200")
    assert request.startswith("GET /%C3%A9%20b%0DX:%201?next=%2F HTTP/1.1\r\n")
    assert "\r\nCookie: a=1\r\n" in request


async def test_an_error_after_a_redirect_belongs_to_the_service_that_gives_it(visit):
    address, _ = await visit(redirect("/office"), "500")
    assert (address.service, address.redirected_by) == ("shop_weboffice", "web")


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("::", "::1"),
        ("192.0.2.7,0.0.0.0", "127.0.0.1"),
        ("192.0.2.8,192.0.2.7", "192.0.2.7"),
        pytest.param("192.0.2.8", "", id="no node is known to have it"),
    ],
)
def test_a_port_is_tried_only_at_an_address_of_the_swarm(value, expected):
    assert responses.choose_address(value, {"192.0.2.7"}) == expected
