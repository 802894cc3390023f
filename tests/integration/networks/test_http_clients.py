"""What curl, Chromium and gRPC clients see of the HTTP proxy, with the HAProxy of Debian 12 and of Debian 13."""

import asyncio
import ssl
import struct
import sys
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest

from api.types.httpproxy import HttpBackend
from lab.paths import HTTP_TOOLS, NEWER_HTTP_TOOLS
from tests.support.proxynode import CA, PORT, Node, Run, certificate, runner, service

pytestmark = pytest.mark.root
GRPC = """
import grpc, socket, sys, threading
from concurrent.futures import ThreadPoolExecutor

def fail(request, context):
    context.abort(grpc.StatusCode.NOT_FOUND, "no such row")

def refuse(requests, context):
    next(requests)
    context.abort(grpc.StatusCode.PERMISSION_DENIED, "not you")

def watch(request, context):
    context.add_callback(cancelled.set)
    yield b"first"
    cancelled.wait()

def crash(request, context):
    crashes.append(request)
    for each in open_sockets:
        each.shutdown(socket.SHUT_RDWR)
    open_sockets.clear()
    return b""

def copy(source, target):
    try:
        while data := source.recv(65536):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
    except OSError:
        pass

def relay(listener):
    while True:
        near, far = listener.accept()[0], socket.create_connection(("127.0.0.9", 8001))
        open_sockets[:] = [near]
        for ends in ((near, far), (far, near)):
            threading.Thread(target=copy, args=ends, daemon=True).start()

def outcome(call):
    try:
        return call()
    except grpc.RpcError as error:
        return error.code().name, error.details()

def conversation():
    for word in (b"a", b"b"):
        yield word
        answered.acquire()

cancelled, answered, crashes, open_sockets = threading.Event(), threading.Semaphore(0), [], []
methods = {
    "Echo": grpc.stream_stream_rpc_method_handler(lambda requests, _: (each.upper() for each in requests)),
    "Fail": grpc.unary_unary_rpc_method_handler(fail),
    "Refuse": grpc.stream_unary_rpc_method_handler(refuse),
    "Watch": grpc.unary_stream_rpc_method_handler(watch),
    "Crash": grpc.unary_unary_rpc_method_handler(crash),
}
server = grpc.server(ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("test", methods)])
server.add_insecure_port("127.0.0.9:8001")
server.start()
threading.Thread(target=relay, args=(socket.create_server(("127.0.0.9", 8000)),), daemon=True).start()
options = [("grpc.ssl_target_name_override", "grpc.test"), ("grpc.default_authority", "grpc.test")]
with grpc.secure_channel("127.0.0.1:443", grpc.ssl_channel_credentials(sys.argv[1].encode()), options) as channel:
    print([answered.release() or each for each in channel.stream_stream("/test/Echo")(conversation(), timeout=20)])
    print(outcome(lambda: channel.unary_unary("/test/Fail")(b"", timeout=20)))
    if sys.argv[2] == "True":
        print(outcome(lambda: channel.stream_unary("/test/Refuse")(conversation(), timeout=20)))
        call = channel.unary_stream("/test/Watch")(b"", timeout=40)
        print(next(call), call.cancel(), cancelled.wait(20))
        cancelled.set()
    print(outcome(lambda: channel.unary_unary("/test/Crash")(b"", timeout=20))[0], len(crashes))
"""
PROTOCOLS = ("--http1.1", "--http2")


@pytest.fixture(params=[HTTP_TOOLS, NEWER_HTTP_TOOLS], ids=["debian12", "debian13"])
def run(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    return runner(request.param, tmp_path, monkeypatch)


async def shop(node: Node, **route: Any) -> None:
    assert not await node.apply(service("shop", "shop.test", 2, 3, 4, certificates=[certificate("shop.test")], **route))


def test_a_request_that_is_not_safe_to_repeat_is_delivered_once(run: Run) -> None:
    async def test(node: Node) -> None:
        await shop(node)
        for protocol in PROTOCOLS:
            for method, target in (("POST", "/crash"), ("POST", "/crash?reset"), ("DELETE", "/crash")):
                await node.curl("https://shop.test/[1-6]", protocol)  # leaves idle connections to the tasks
                node.received.clear()
                earlier = ("-X", method, "-d", "a=1", "https://shop.test/[1-3]")
                assert await node.status(f"https://shop.test{target}", protocol, *earlier) == 502
                assert node.received[3:] == [f"{method} {target}"]

    run(test)


def test_chromium_sends_a_post_once(run: Run) -> None:
    script = "fetch('/').then(() => fetch('/crash', {method: 'POST', body: 'a'})).then(r => fetch('/got' + r.status))"
    page = f"<script>{script}.catch(() => fetch('/got-nothing'))</script>"

    async def test(node: Node) -> None:
        await shop(node)
        await node.chromium(f"https://shop.test/page?{urlencode({'html': page})}")
        assert [request for request in node.received if request.startswith(("POST", "GET /got"))] == [
            "POST /crash",
            "GET /got502",
        ]

    run(test)


def test_grpc_calls_stream_fail_and_are_delivered_once(run: Run, request: pytest.FixtureRequest) -> None:
    newer = "debian13" in request.node.name  # HAProxy 2.6 loses cancellations, and errors during a client's stream

    async def test(node: Node) -> None:
        route = {"backend": HttpBackend(port=PORT, h2c=True), "certificates": [certificate("grpc.test")]}
        await node.apply(service("other", "other.test", 4))
        await node.apply(service("grpc", "grpc.test", 9, **route))
        argv = (sys.executable, "-I", "-c", GRPC, CA.decode(), str(newer))
        process = await asyncio.create_subprocess_exec(*argv, stdout=asyncio.subprocess.PIPE, env={})
        assert (await process.communicate())[0].decode().splitlines() == [
            "[b'A', b'B']",
            "('NOT_FOUND', 'no such row')",
            *["('PERMISSION_DENIED', 'not you')", "b'first' True True"] * newer,
            "UNAVAILABLE 1",
        ]

    run(test)


def test_a_prefix_confines_requests_and_paths_pass_unchanged(run: Run) -> None:
    outside = [
        *(
            f"/public/{segment}/admin"
            for segment in ("..", "%2e%2E", ".%2e", "%252e%252e", "..;a", "a/../..", "./..", "..%00")
        ),
        *(
            f"/public/{segment}admin"
            for segment in ("..%2f", "..\\", "..%5C", "a%2F..%2F..%2F", "a\\..\\..\\", "..%252f")
        ),
        *("/public/..", "/public/..?a", "/public/..#a", "//public/../admin", "/admin/../public", "/public%2f../admin"),
        *("/public../admin", "admin/public/", "admin?/public/", "http://shop.test/public/../admin"),
        *("http://shop.test?/public/", "/public/.\t./admin"),
    ]
    keys = ["/public/a%2Fb", "/public//a//b/", "/public/./a", "/public/a..b/..c/.../d..", "/public/a%20b+%25?x=/../"]

    async def test(node: Node) -> None:
        bucket = service("s3", "s3.test", 3)
        pem = certificate("shop.test")
        await node.apply(service("shop", "shop.test", 2, paths=["/public/"], certificates=[pem]), bucket)
        for protocol in PROTOCOLS:
            for target in outside:
                await node.curl("https://shop.test/", protocol, "--request-target", target)
            assert node.received == []
            for method in ("GET", "PUT"):
                for target in (*keys, "//public//a?b", "/./public/a?b"):
                    await node.curl("https://shop.test/", protocol, "-X", method, "--request-target", target)
                assert node.received == [f"{method} {path}" for path in (*keys, "/public/a?b", "/public/a?b")]
                node.received.clear()
        await node.curl("http://s3.test/", "-X", "PUT", "--request-target", "//bucket/../a%2F..%2Fb")
        assert node.received == ["PUT //bucket/../a%2F..%2Fb"]

    run(test)


def test_headers_of_64_kb_pass_in_both_directions(run: Run) -> None:
    async def test(node: Node) -> None:
        await shop(node)
        for options in ((protocol, "-X", method) for protocol in PROTOCOLS for method in ("GET", "POST")):
            for count, size in ((1, 60_000), (15, 4000), (400, 10)):  # curl sends at most 64 KB over HTTP/2
                headers = [f"-Hc{n}:{'x' * size}" for n in range(count)]
                assert (await node.curl("https://shop.test/", *options, *headers)).count("x" * size) == count
            for count, size in ((16, 4090), (400, 10)):
                output = await node.curl(f"https://shop.test/cookies?count={count}&size={size}", "-i", *options)
                assert output.count("x" * size) == count
        assert await node.status("https://shop.test/", "--http1.1", f"-Hc:{'x' * 65536}") == 200
        assert await node.status("https://shop.test/", "--http1.1", f"-Hc:{'x' * 80_000}") in (400, 431)

    run(test)


def test_an_http2_client_may_send_a_megabyte_without_waiting(run: Run, tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        await shop(node)
        context = ssl.create_default_context(cadata=CA.decode())
        context.set_alpn_protocols(["h2"])
        reader, writer = await asyncio.open_connection("127.0.0.1", 443, ssl=context, server_hostname="shop.test")
        writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\x04\0\0\0\0\0")  # and an empty SETTINGS frame
        length = int.from_bytes((await reader.readexactly(9))[:3])
        settings = dict(struct.iter_unpack("!HI", await reader.readexactly(length)))
        writer.transport.abort()
        assert settings.get(4, 65535) >= 1 << 20, "SETTINGS_INITIAL_WINDOW_SIZE"
        (tmp_path / "upload").write_bytes(bytes(10_000_000))
        for protocol in PROTOCOLS:
            assert await node.curl("https://shop.test/size", protocol, "-T", "upload") == "10000000 200"

    run(test)
