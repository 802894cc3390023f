"""Another manager delivers what the leader cannot."""

from contextvars import ContextVar

import pytest
from msgspec.structs import replace

from api.errors import Forbidden
from api.rpc.client import call
from api.rpc.swarm_methods import ALERTS_DELIVER
from api.types.alerts import AlertReceiver, DeliverRequest, ReceiverBody, SettingsBody
from manager.alerts import relay, senders
from manager.manager import Manager
from tests.unit.manager.alerts.test_alert_delivery import MESSAGE, alerts, break_service, hook
from tests.unit.manager.swarm import Swarm, free_addr

pytestmark = pytest.mark.virtual_time

__all__ = ["hook"]

SENDER = ContextVar("sender", default="m1")


@pytest.fixture
def cut_off(monkeypatch):
    """The managers whose requests find a closed port. m1 leads, and m2 lacks the method, like release 0.3.1."""
    names, request, handlers = set(), senders.request, Manager._handlers

    async def routed_request(destination, method, content):
        if SENDER.get() in names:
            destination = replace(destination, url=f"http://{free_addr()}/")
        return await request(destination, method, content)

    def named_handlers(manager, parts):
        table, name = handlers(manager, parts), manager._config.state_dir.name
        roles, serve = table.pop(ALERTS_DELIVER)

        async def serve_as_named(message, peer):
            SENDER.set(name)
            return await serve(message, peer)

        return table if name == "m2" else table | {ALERTS_DELIVER: (roles, serve_as_named)}

    monkeypatch.setattr(senders, "request", routed_request)
    monkeypatch.setattr(Manager, "_handlers", named_handlers)
    return names


async def test_another_manager_delivers_when_the_leader_fails(tmp_path, hook, cut_off):
    async with Swarm(tmp_path) as swarm:
        await swarm.add_manager("m2")
        await swarm.add_manager("m3")
        api = alerts(swarm.first)

        async def wait_for_error(error):
            async def is_recorded():
                return (await api.report()).receivers[0].error == error

            await swarm.until(is_recorded)

        hook.statuses["ops"] = 503
        await api.add("ops", ReceiverBody(url=hook.url("ops")))
        await api.update(SettingsBody(delay_seconds=1))
        await break_service(swarm.first)
        await wait_for_error("the server responded with status 503 (tried from m1, m3)")
        cut_off.update(["m1", "m3"])
        await wait_for_error("cannot reach the server: connection refused (tried from m1, m3)")
        cut_off.remove("m3")
        await wait_for_error(
            "cannot reach the server: connection refused (tried from m1); "
            "the server responded with status 503 (tried from m3)"
        )
        del hook.statuses["ops"]
        await wait_for_error("")
        assert hook.got("ops", "missing-tasks") == ["firing"]


async def test_the_manager_whose_address_is_accepted_sends_the_next_message_at_once(tmp_path, cut_off, monkeypatch):
    attempts = []

    async def forbid_the_leader(destination, method, content):
        attempts.append(SENDER.get())
        return 403 if SENDER.get() == "m1" else 204

    monkeypatch.setattr(senders, "request", forbid_the_leader)
    async with Swarm(tmp_path) as swarm:
        await swarm.add_manager("m3")
        await alerts(swarm.first).add("ops", ReceiverBody(url="http://127.0.0.1:1/"))
        leader = swarm.first.manager
        receiver = leader.store.view().get(AlertReceiver, "ops")
        sender = relay.Relay(leader.store, leader._identity.node_id, leader._open_channel)
        await sender.deliver(receiver, MESSAGE)
        assert attempts == ["m1", "m1", "m1", "m3"]
        await sender.deliver(receiver, MESSAGE)
        assert attempts[4:] == ["m3"]


async def test_a_worker_cannot_have_a_message_delivered(tmp_path, hook):
    async with Swarm(tmp_path) as swarm:
        await alerts(swarm.first).add("ops", ReceiverBody(url=hook.url("ops")))
        worker = await swarm.add_worker("w1")
        async with worker._connect(swarm.first.addr) as channel:
            with pytest.raises(Forbidden):
                await call(channel, ALERTS_DELIVER, DeliverRequest(receiver="ops", message=MESSAGE), timeout=10)
        assert hook.requests == []
