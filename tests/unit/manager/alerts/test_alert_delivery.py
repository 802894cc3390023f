"""Deliveries from in-process managers to receivers on loopback."""

import asyncio
import base64
import json
import ssl
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
from aiohttp import web
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, NotFound
from api.types.alerts import TEST, Destination, ReceiverBody, SettingsBody, SilenceBody
from api.types.swarm import Placement
from base.supervise import run_alongside
from manager.alerts import decide, loop, senders
from manager.alerts.api import AlertsApi
from manager.problems import starttimes
from manager.problems.contacts import ask_managers
from manager.problems.leaderless import Contacts
from manager.spec.checks import CHECKS, swarm_problem
from manager.store.tables import ALERT_RECEIVERS, ALERT_SETTINGS
from tests.unit.authority import Authority
from tests.unit.manager.swarm import Host, Swarm, free_addr, service_spec

pytestmark = pytest.mark.virtual_time

MESSAGE = decide.new_message(TEST, [], decide.Origin("prod", "m1"), 10**18)


class Hook:
    def __init__(self) -> None:
        self.addr = free_addr()
        self.statuses: dict[str, int] = {}
        self.logins = []
        self.refused = b"nothing"
        self.requests: list[tuple[str, int, Any]] = []

    def url(self, name: str) -> str:
        return f"http://{self.addr}/{name}?token=hidden"

    async def handle(self, request: web.Request) -> web.Response:
        name, body = request.match_info["name"], await request.read()
        status = 400 if self.refused in body else self.statuses.get(name, 200)
        self.logins.append(request.headers.get("Authorization"))
        self.requests.append((name, status, json.loads(body) if body else None))
        return web.Response(status=status, text="hidden", headers={"Location": "/elsewhere"})

    def got(self, name: str, check: str = "") -> list[str]:
        bodies = [body for to, status, body in self.requests if (to, status) == (name, 200)]
        return [
            body["Status"] for body in bodies if any(problem["Key"].startswith(check) for problem in body["Problems"])
        ]


@pytest.fixture
async def hook(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Hook]:
    monkeypatch.setattr(starttimes, "UNSEEN_NS", 0)
    monkeypatch.setattr(starttimes, "CHECKS", CHECKS | {"no-leader": CHECKS["no-leader"]._replace(grace_s=0)})
    found, app = Hook(), web.Application()
    app.router.add_route("*", "/{name}", found.handle)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", int(found.addr.rpartition(":")[2])).start()
    yield found
    await runner.cleanup()


def alerts(host: Host) -> AlertsApi:
    assert host.manager is not None
    return host.manager.alerts


async def break_service(host: Host) -> None:
    spec = service_spec()
    template = replace(spec.task_template, placement=Placement(constraints=["node.id==none"]))
    await host.control().create_service(replace(spec, task_template=template))


async def test_a_failed_delivery_is_reported_and_retried_by_the_next_leader(tmp_path: Path, hook: Hook) -> None:
    async with Swarm(tmp_path) as swarm:
        second = await swarm.add_manager("m2")
        hook.statuses["broken"] = 302
        for name in ("good", "broken"):
            await alerts(second).add(name, ReceiverBody(url=hook.url(name)))
        await alerts(second).update(SettingsBody(delay_seconds=1))
        await break_service(second)

        async def is_recorded() -> bool:
            good, broken = (await alerts(second).report()).receivers
            return bool(good.last_delivery and broken.error)

        await swarm.until(is_recorded)
        before = await second.control().problems()
        assert ("Alerts do not reach broken", "the server responded with status 302 (tried from m1, m2)") in [
            (x.what, x.why) for x in before
        ]
        assert b"hidden" not in msgspec.json.encode([before, await alerts(second).report()])

        assert swarm.first.manager is not None
        await swarm.first.manager.resign()
        await swarm.until(lambda: second.control_raft().status().is_leader)
        del hook.statuses["broken"]
        await swarm.until(lambda: hook.got("broken", "missing-tasks"))
        (after,) = [problem for problem in await second.control().problems() if problem.name == "web"]
        assert (after.key, after.since) in [(problem.key, problem.since) for problem in before]
        await second.control().remove_service("web")
        await swarm.until(lambda: all("resolved" in hook.got(name, "missing-tasks") for name in ("good", "broken")))
        assert hook.got("good", "missing-tasks") == hook.got("broken", "missing-tasks") == ["firing", "resolved"]
        assert "elsewhere" not in [name for name, _, _ in hook.requests]


async def test_a_manager_without_a_quorum_says_so_and_its_heartbeat_stops(tmp_path: Path, hook: Hook) -> None:
    def of_first() -> list[str]:
        bodies = [body for name, _, body in hook.requests if name == "ops" and body["Problems"]]
        ours = [body for body in bodies if body["Manager"] == bodies[0]["Manager"]]
        return [body["Status"] for body in ours if any(problem["Key"] == "no-leader" for problem in body["Problems"])]

    async with Swarm(tmp_path) as swarm:
        second = await swarm.add_manager("m2")
        await alerts(swarm.first).add("ops", ReceiverBody(url=hook.url("ops")))
        await alerts(swarm.first).update(
            SettingsBody(delay_seconds=1, heartbeat_url=hook.url("beat"), heartbeat_seconds=2)
        )
        await swarm.until(lambda: ("beat", 200, None) in hook.requests)
        await second.stop_manager()
        await swarm.until(lambda: hook.got("ops", f"node-down/{second.identity.node_id}"))
        assert "m1 has no leader, and cannot reach m2" in hook.requests[-1][2]["Title"]
        beats = hook.requests.count(("beat", 200, None))
        (record,) = tmp_path.rglob(loop.QUORUM_ALERTS)
        await swarm.until(lambda: "delivered_at" in record.read_text())
        await swarm.first.stop_manager()
        await swarm.first.start_manager()
        assert [result.error for result in await alerts(swarm.first).test("ops")] == [""]
        assert hook.requests.count(("beat", 200, None)) == beats
        await second.start_manager()
        await swarm.until(lambda: "resolved" in of_first())
        # The lost manager may be found after the first message.
        assert of_first() in (["firing", "resolved"], ["firing", "firing", "resolved"])


@pytest.mark.parametrize(
    ("refused", "title"),
    [
        (b"Began", "[shoal] Fault: web is missing 1 task, and is down"),
        (b"is missing", "A message was refused: shoal alerts lists the problems"),
    ],
)
async def test_a_refused_message_does_not_block_the_queue(
    tmp_path: Path, hook: Hook, refused: bytes, title: str
) -> None:
    async with Swarm(tmp_path) as swarm:
        api, hook.refused = alerts(swarm.first), refused
        await api.add("ops", ReceiverBody(url=hook.url("ops")))
        await api.update(SettingsBody(delay_seconds=1))
        await break_service(swarm.first)

        async def is_delivered() -> bool:
            (receiver,) = (await api.report()).receivers
            return bool(receiver.last_delivery) and (receiver.queued, receiver.error) == (0, "")

        await swarm.until(is_delivered)
        assert [body["Title"] for _, status, body in hook.requests if status == 200] == [title]


async def test_the_test_fails_while_the_queue_is_stuck_and_the_message_is_kept(tmp_path: Path, hook: Hook) -> None:
    async with Swarm(tmp_path) as swarm:
        api, hook.refused = alerts(swarm.first), b"firing"
        await api.add("ops", ReceiverBody(url=hook.url("ops")))
        await api.update(SettingsBody(delay_seconds=1))
        await break_service(swarm.first)

        async def is_stuck() -> bool:
            return bool((await api.report()).receivers[0].error)

        await swarm.until(is_stuck)
        (result,) = await api.test("ops")
        assert result.error.endswith(
            "the queue is stuck with 1 waiting: the server responded with status 400 (tried from m1)"
        )
        await api.add("ops", ReceiverBody(url=hook.url("new"), replace=True))
        hook.refused = b"nothing"
        await swarm.until(lambda: hook.got("new", "missing-tasks"))


async def test_proxy_settings_are_read_as_for_pulls(hook: Hook, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HTTP_PROXY", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("http_proxy", f"http://{free_addr()}")
    monkeypatch.setenv("no_proxy", "127.0.0.0/8")
    await senders.send(Destination(url=hook.url("direct")), MESSAGE)
    monkeypatch.setenv("http_proxy", hook.addr)
    await senders.send(Destination(url="http://receiver.invalid/proxied"), MESSAGE)
    assert [name for name, _, _ in hook.requests] == ["direct", "proxied"]


async def test_a_login_in_the_url_is_sent_and_the_path_is_kept(hook: Hook) -> None:
    await senders.send(Destination(url=f"http://me:p%40ss@{hook.addr}/a%2Fb"), MESSAGE)
    assert (hook.logins, hook.requests[0][0]) == (["Basic " + base64.b64encode(b"me:p@ss").decode()], "a/b")


def test_a_private_ca_is_accepted_as_for_pulls(monkeypatch: pytest.MonkeyPatch) -> None:
    strict = ssl.create_default_context()
    strict.verify_flags |= ssl.VERIFY_X509_STRICT  # the default from Python 3.13 on
    monkeypatch.setattr(ssl, "create_default_context", lambda cadata: strict)
    assert not senders._make_tls_context(Destination(url="")).verify_flags & ssl.VERIFY_X509_STRICT


@pytest.mark.real_time
async def test_a_strict_mail_relay_gets_a_valid_greeting_and_the_title_of_a_refused_message(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    accepted = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            writer.write(b"220 ready\r\n")
            greeting = b""
            while line := (await reader.readline()).upper():
                reply = b"250 ok"
                if line.startswith(b"EHLO"):
                    greeting = line
                elif line.startswith(b"RCPT") and (b"." not in greeting or b"NOBODY" in line):
                    reply = b"504 5.5.2 rejected"
                elif line.startswith(b"DATA"):
                    writer.write(b"354 go on\r\n")
                    mail = await reader.readuntil(b"\r\n.\r\n")
                    if b"Began" in mail:
                        reply = b"554 5.7.1 spam"
                    else:
                        accepted.append(mail)
                writer.write(reply + b"\r\n")

    monkeypatch.setattr(senders.socket, "gethostname", lambda: "m1")
    message = replace(MESSAGE, status="firing", problems=[swarm_problem("proxy", "No proxy")])
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        url = f"smtp+plain://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        to = Destination(type="smtp", url=url, sender="a@example.com", recipients=["b@example.com"])
        await senders.deliver(to, message)
        with pytest.raises(senders.DeliveryError, match="refused all recipients with code 504"):
            await senders.deliver(replace(to, recipients=["nobody@example.com"]), message)
    (mail,) = accepted
    assert b"Subject: [prod] Fault: No proxy" in mail


@pytest.mark.real_time
@pytest.mark.parametrize("command", [b"MAIL", b"RCPT"])
async def test_a_mail_that_is_too_large_counts_as_refused(command: bytes) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            writer.write(b"220 ready\r\n")
            while line := (await reader.readline()).upper():
                writer.write(b"552 5.3.4 too large\r\n" if line.startswith(command) else b"250 ok\r\n")

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        url = f"smtp+plain://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        to = Destination(type="smtp", url=url, sender="a@example.com", recipients=["b@example.com"])
        with pytest.raises(senders.Refused, match="552"):
            await senders.send(to, MESSAGE)


@pytest.mark.real_time
async def test_silent_mail_servers_do_not_hold_up_other_blocking_work() -> None:
    writers = []
    async with await asyncio.start_server(lambda _, writer: writers.append(writer), "127.0.0.1", 0) as server:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        to = Destination(type="smtp", url=f"smtp+plain://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        async with run_alongside(senders.send(to, MESSAGE)) as sending:
            while not writers:
                await asyncio.sleep(0.01)
            await asyncio.to_thread(int)
            assert not sending.done()
        writers[0].close()


async def test_a_manager_learns_which_others_respond_and_have_a_leader(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        first, second, third = swarm.first, await swarm.add_manager("m2"), await swarm.add_manager("m3")
        one, two, three = (host.identity.node_id for host in (first, second, third))
        ask = partial(ask_managers, second.manager.store, two, second._connect)
        assert await ask() == Contacts(two, led=frozenset([one, three]))
        await first.kill()
        await second.kill()
        await swarm.until(lambda: not third.control_raft().status().leader_id)
        assert await ask() == Contacts(two, unreachable=frozenset([one]))


async def test_receivers_and_silences_are_checked_and_leave_no_trace(tmp_path: Path, hook: Hook) -> None:
    async with Swarm(tmp_path) as swarm:
        api = alerts(swarm.first)
        await api.add("ops", ReceiverBody(url=f"http://{free_addr()}/hidden"))
        assert [result.error for result in await api.test("")] == ["cannot reach the server: connection refused"]
        with pytest.raises(Conflict):
            await api.add("ops", ReceiverBody(url=hook.url("ops")))
        await api.add("ops", ReceiverBody(url=hook.url("ops"), replace=True))
        assert [result.error for result in await api.test("ops")] == [""]
        for body in (
            SilenceBody(target="typo", seconds=60),
            SilenceBody(target="all"),
            SilenceBody(target="node-down/typo", seconds=60),
        ):
            with pytest.raises(InvalidArgument):
                await api.silence(body)
        await api.silence(SilenceBody(target="all", seconds=60))
        assert [silence.target for silence in (await api.report()).silences] == ["all"]
        await api.unsilence("all")
        await api.remove("ops")
        with pytest.raises(NotFound):
            await api.remove("ops")
        assert all(map(swarm.control_store().view().is_empty, (ALERT_RECEIVERS, ALERT_SETTINGS)))


@pytest.mark.real_time
@pytest.mark.parametrize(
    ("scheme", "offers_tls", "trusted", "error"),
    [
        ("smtp", True, True, ""),
        ("smtps", True, True, ""),
        ("smtp", False, True, "does not offer STARTTLS"),
        ("smtp", True, False, "certificate is not trusted"),
    ],
)
async def test_mail_and_its_login_go_only_to_a_trusted_server(
    tmp_path: Path, scheme: str, offers_tls: bool, trusted: bool, error: str
) -> None:
    authority, tls, heard = Authority.make(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), list[bytes]()
    authority.issue("localhost", tmp_path / "cert", tmp_path / "key")
    (authority if trusted else Authority.make()).write(tmp_path / "ca")
    tls.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    replies = {
        b"EHLO": b"250-hi\r\n" + b"250-STARTTLS\r\n" * offers_tls + b"250 AUTH PLAIN",
        b"STAR": b"220 go on",
        b"AUTH": b"235 ok",
        b"DATA": b"354 go on",
    }

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            writer.write(b"220 ready\r\n")
            while line := await reader.readline():
                heard.append(line)
                writer.write(replies.get(line[:4].upper(), b"250 ok") + b"\r\n")
                if line.upper().startswith(b"STARTTLS"):
                    await writer.start_tls(tls)
                elif line.upper().startswith(b"DATA"):
                    heard.append(await reader.readuntil(b"\r\n.\r\n"))
                    writer.write(b"250 ok\r\n")

    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls if scheme == "smtps" else None) as server:
        to = Destination(
            type="smtp",
            url=f"{scheme}://me:p%40ss@localhost:{server.sockets[0].getsockname()[1]}",
            sender="a@example.com",
            recipients=["b@example.com"],
            ca_pem=(tmp_path / "ca").read_text(),
        )
        if error:
            with pytest.raises(senders.DeliveryError, match=error):
                await senders.send(to, MESSAGE)
        else:
            assert await senders.send(to, MESSAGE) == ""
    for expected in (base64.b64encode(b"\0me\0p@ss"), b"Subject: [prod] Test message"):
        assert (expected in b"".join(heard)) == (not error)


DISCORD = "https://discord.com/api/webhooks/1/KEY"


@pytest.mark.parametrize("type_", ["slack", "webhook"])
@pytest.mark.parametrize(
    ("url", "requested"),
    [
        (DISCORD, f"{DISCORD}/slack"),
        (f"{DISCORD}/slack", f"{DISCORD}/slack"),
        (f"{DISCORD}/?thread_id=2", f"{DISCORD}/slack?thread_id=2"),
        ("https://discordapp.com/api/v10/webhooks/1/KEY", "https://discordapp.com/api/v10/webhooks/1/KEY/slack"),
    ],
)
async def test_discord_gets_the_format_of_slack_at_its_address_for_that(monkeypatch, type_, url, requested):
    sent = []

    async def request(destination, method, content):
        sent.append((destination.url, "mrkdwn" in json.loads(content.body)))
        return 204

    monkeypatch.setattr(senders, "request", request)
    other = "https://discord.com.example.com/api/webhooks/1/KEY"
    for address in (url, other):
        await senders.deliver(Destination(type=type_, url=address), MESSAGE)
    assert sent == [(requested, True), (other, type_ == "slack")]
