"""The reads that travel with the request for a stack's lock."""

import asyncio
from functools import partial

import pytest

from api.client.client import Client
from api.client.target import Target
from api.errors import Conflict
from api.server.app import App
from api.server.http import Route, reply
from cli.swarm.deploy import lock


@pytest.mark.parametrize("conflicts", [0, 2])
async def test_no_response_is_older_than_the_lock(tmp_path, monkeypatch, conflicts):
    monkeypatch.setattr(lock, "POLL_S", 0)
    attempts = []

    async def take(request):
        attempts.append(await request.read())
        if len(attempts) <= conflicts:
            raise Conflict("another deployment has the lock")
        return reply(request, "")

    async def count(request):
        return reply(request, len(attempts))

    def run():
        with Client(Target(f"unix://{tmp_path}/s")) as client:
            read = partial(client.get, "/attempts", int)
            with lock.hold_lock(client, "shop", timeout_s=60, dry_run=False, reads=[read]):
                return read()

    path = "/swarm/stacks/shop/lock"
    routes = [Route("POST", path, take), Route("DELETE", path, count), Route("GET", "/attempts", count)]
    app = App(routes, server_name="test")
    app.add_listener(await asyncio.get_running_loop().create_unix_server(app.protocol_factory(), tmp_path / "s"))
    monkeypatch.setattr(lock.signal, "signal", lambda number, handler: None)  # only the main thread may set one
    try:
        assert await asyncio.to_thread(run) == conflicts + 1
    finally:
        await app.close()
